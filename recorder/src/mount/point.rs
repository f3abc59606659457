//! Creates the temporary directory for the recorded ones, and removes it at the end.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Child;

use rustix::fs::{Access, StatVfsMountFlags, access, statvfs};

use super::codes::{NO_PATH, PATH_LEN};
use crate::sys::start_watcher;

/// The variable with which the user chooses where programs run.
const WORKDIR: &str = "AFTERIMAGE_WORKDIR";

/// What `build.rs` compiled from `preload/preload.rs`; empty if it could not.
pub const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/preload.so"));

/// A temporary directory with the mount point, `files/`, and the `LD_PRELOAD` library for recorded
/// programs. If this process is killed, the shell process `watcher` cleans up.
pub struct MountPoint {
    base: PathBuf,
    watcher: Child,
}

/// The watcher's script. `drop` sends it a line if it has cleaned up. If its input ends without a
/// line, it cleans up itself. `$1` is the mount point, `$2` the library, `$3` their directory.
const WATCH: &str = r#"
read -r _ && exit
umount -l "$1" || fusermount3 -u -z "$1" || fusermount -u -z "$1"
rm -f "$2"
rmdir "$1" "$3"
"#;

/// The same where nothing is mounted, and the files are real.
const WATCH_ORDINARY: &str = r#"
read -r _ && exit
chmod -R u+rwX "$3"
rm -rf "$3"
"#;

impl MountPoint {
    pub fn new() -> io::Result<MountPoint> {
        MountPoint::watched_by(WATCH)
    }

    /// For ptrace, which mounts nothing.
    pub fn ordinary() -> io::Result<MountPoint> {
        MountPoint::watched_by(WATCH_ORDINARY)
    }

    fn watched_by(script: &str) -> io::Result<MountPoint> {
        let dir = tempfile::Builder::new()
            .prefix("afterimage-")
            .permissions(crate::scratch::mode_for_copies())
            .tempdir_in(parent()?)?;
        let base = dir.path().to_owned();
        std::fs::create_dir(files(&base))?;
        let watcher = start_watcher(script, &[files(&base), library_path(&base), base.clone()])?;
        // From here on, the directory is removed by `drop` or by the shell.
        Ok(MountPoint {
            base: dir.keep(),
            watcher,
        })
    }

    pub fn path(&self) -> PathBuf {
        files(&self.base)
    }

    /// Writes the preload library, with the mount's path patched in over the placeholder `NO_PATH`.
    /// `None` if it could not be built for this target, or if that path is too long.
    #[allow(clippy::disallowed_methods)] // A temporary file of the recorder.
    pub fn library(&self) -> io::Result<Option<PathBuf>> {
        let mut library = LIBRARY.to_vec();
        let mut parts = library.windows(NO_PATH.len());
        let Some(at) = parts.position(|part| part == NO_PATH) else {
            return Ok(None);
        };
        let files = files(&self.base).into_os_string().into_encoded_bytes();
        if files.len() >= PATH_LEN {
            return Ok(None);
        }
        library[at..at + PATH_LEN].fill(0);
        library[at..at + files.len()].copy_from_slice(&files);
        let path = library_path(&self.base);
        std::fs::write(&path, library)?;
        Ok(Some(path))
    }
}

impl Drop for MountPoint {
    /// To be dropped only after the unmount.
    #[allow(clippy::disallowed_methods)] // A temporary file of the recorder.
    fn drop(&mut self) {
        // The library may not exist. A directory that can't be removed is empty, and in use by a
        // process that the recorder did not start.
        let _ = std::fs::remove_file(library_path(&self.base));
        let _ = std::fs::remove_dir(self.path()); // The session may have removed it.
        let removed = std::fs::remove_dir(&self.base);
        if let Some(mut input) = self.watcher.stdin.take()
            && removed.is_ok()
        {
            let _ = input.write_all(b"done\n");
        }
        let _ = self.watcher.wait();
    }
}

fn files(base: &Path) -> PathBuf {
    base.join("files")
}

fn library_path(base: &Path) -> PathBuf {
    base.join("preload.so")
}

/// Chooses the directory below which programs run. It is none that they take for temporary: there,
/// editors make no backup. The library must load from it, so it is not mounted `noexec`, and has no
/// space or colon, which separate the paths in `LD_PRELOAD`.
fn parent() -> io::Result<PathBuf> {
    let fits = |dir: &PathBuf| {
        let ends_path = |byte: &u8| matches!(byte, b' ' | b':');
        let unfit = StatVfsMountFlags::NOEXEC | StatVfsMountFlags::RDONLY;
        !dir.as_os_str().as_encoded_bytes().iter().any(ends_path)
            && statvfs(dir).is_ok_and(|fs| !fs.f_flag.intersects(unfit))
            && access(dir, Access::WRITE_OK).is_ok()
    };
    if let Some(chosen) = std::env::var_os(WORKDIR).filter(|it| !it.is_empty()) {
        let why = "must be a writable directory without a space, a colon or noexec";
        let chosen = Some(chosen.into()).filter(fits);
        return chosen.ok_or_else(|| io::Error::other(format!("{WORKDIR} {why}")));
    }
    let named = ["TMPDIR", "TMP", "TEMP"].map(std::env::var_os);
    let named = named.into_iter().flatten().filter(|it| !it.is_empty());
    let temporary = Vec::from_iter(named.map(PathBuf::from).chain(["/tmp".into()]));
    let plain = ["/var/tmp", "/dev/shm"].map(PathBuf::from).into_iter();
    let plain = plain.filter(|dir| !temporary.iter().any(|it| dir.starts_with(it)));
    let found = plain.chain(temporary.iter().cloned()).find(fits);
    Ok(found.unwrap_or_else(std::env::temp_dir))
}
