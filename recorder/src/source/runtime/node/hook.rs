//! Puts `hook.js` into a temporary directory, and has each Node process of a program load it.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use crate::sys::{start_watcher, variable};

/// `preload/node.rs` recognizes the option by this name.
const NAME: &str = "afterimage-hook.cjs";

/// The directory of the hook. It is removed when this is dropped, or the process is killed.
#[derive(Debug)]
pub struct Hook {
    dir: PathBuf,
    /// A shell that removes the directory when its input ends.
    remover: Child,
}

impl Hook {
    pub fn new() -> io::Result<Hook> {
        let dir = tempfile::Builder::new().prefix("afterimage-").tempdir()?;
        let (script, buffers) = (dir.path().join(NAME), dir.path().join("buffers"));
        fs::write(&script, include_str!("hook.js"))?;
        fs::create_dir(&buffers)?;
        // The program may run as another user. Only names are read from `buffers`.
        for (path, mode) in [(dir.path(), 0o755), (&script, 0o644), (&buffers, 0o1777)] {
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        // Stack traces have the real path.
        let path = dir.path().canonicalize()?;
        let script = r#"read -r _; command -p rm -rf "$1""#;
        let remover = start_watcher(script, std::slice::from_ref(&path))?;
        let _ = dir.keep();
        Ok(Hook { dir: path, remover })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Adds the hook to `NODE_OPTIONS`, ahead of the user's options, whose code may use `fs`.
    pub fn add_to(&self, command: &mut Command) {
        // Node can't load a path that is not UTF-8, and would exit.
        let Some(dir) = self.dir.to_str() else {
            return;
        };
        let dir = dir.replace('\\', "\\\\").replace('"', "\\\"");
        let mut options = OsString::from(format!("--require \"{dir}/{NAME}\""));
        if let Some(own) = variable(command, "NODE_OPTIONS") {
            options.push(" ");
            options.push(own);
        }
        command.env("NODE_OPTIONS", options);
    }

    /// The living JavaScript threads of a process, with the addresses of their logs. The hook
    /// creates `buffers/PID/TID-0xADDRESS` for each.
    pub(super) fn buffers(&self, pid: u32) -> Vec<(u32, u64)> {
        let entries = fs::read_dir(self.dir.join(format!("buffers/{pid}")));
        let buffers = entries.into_iter().flatten().filter_map(|entry| {
            let name = entry.ok()?.file_name();
            let (tid, address) = name.to_str()?.split_once("-0x")?;
            Some((tid.parse().ok()?, u64::from_str_radix(address, 16).ok()?))
        });
        let lives = |tid| tid == pid || Path::new(&format!("/proc/{pid}/task/{tid}")).exists();
        buffers.filter(|(tid, _)| lives(*tid)).collect()
    }
}

impl Drop for Hook {
    fn drop(&mut self) {
        // A line, because a forked process may still have a copy of the pipe.
        if let Some(mut input) = self.remover.stdin.take() {
            let _ = io::Write::write_all(&mut input, b"\n");
        }
        let _ = self.remover.wait();
    }
}
