//! Small disks that can fill up or hang. Each is mounted in the namespace of a process of its own,
//! and so disappears with that process, however the test ends.

use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

use tempfile::TempDir;

/// Follows the command that mounts the disk. Each line of input is an option for `fsfreeze`.
const HOLD: &str = r#"
echo mounted
while read -r option; do fsfreeze "$option" disk; echo done; done
[ ! -e image ] || fsfreeze --unfreeze disk 2>/dev/null
"#;

pub struct Disk {
    holder: Child,
    answers: BufReader<ChildStdout>,
    dir: TempDir,
}

impl Disk {
    pub fn tmpfs(mib: u64) -> Result<Self, String> {
        let mount = format!("mount -t tmpfs -o size={mib}m tmpfs disk");
        Disk::mount(&["--map-root-user", "--mount"], &mount)
    }

    /// It can be frozen, and needs root.
    pub fn ext4(mib: u64) -> Result<Self, String> {
        let mount =
            format!("truncate -s {mib}M image; mkfs.ext4 -q image; mount -o loop image disk");
        Disk::mount(&["--mount"], &mount)
    }

    fn mount(namespaces: &[&str], mount: &str) -> Result<Self, String> {
        let dir = tempfile::tempdir().unwrap();
        let mut holder = Command::new("unshare")
            .args(namespaces)
            .args(["sh", "-ec", &format!("mkdir disk; {mount}{HOLD}")])
            .current_dir(&dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| format!("unshare: {error}"))?;
        let answers = BufReader::new(holder.stdout.take().unwrap());
        let mut disk = Disk {
            holder,
            answers,
            dir,
        };
        let is_mounted = disk.answer() == "mounted\n";
        let refusal = || format!("`{mount}` fails in a mount namespace");
        is_mounted.then_some(disk).ok_or_else(refusal)
    }

    fn answer(&mut self) -> String {
        let mut line = String::new();
        self.answers.read_line(&mut line).unwrap();
        line
    }

    /// The disk's root, as other processes reach it.
    pub fn path(&self) -> PathBuf {
        let (holder, dir) = (self.holder.id(), self.dir.path().display());
        format!("/proc/{holder}/root{dir}/disk").into()
    }

    /// Another program takes all free space.
    pub fn fill(&self) {
        let mut file = std::fs::File::create_new(self.path().join("other")).unwrap();
        let error = std::io::copy(&mut std::io::repeat(1), &mut file).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
    }

    /// While the disk is frozen, every write to it hangs.
    pub fn set_frozen(&mut self, is_frozen: bool) {
        let option = if is_frozen { "--freeze" } else { "--unfreeze" };
        writeln!(self.holder.stdin.as_mut().unwrap(), "{option}").unwrap();
        assert_eq!(self.answer(), "done\n");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // This closes its input first.
        self.holder.wait().unwrap();
    }
}
