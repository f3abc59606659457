//! The usual changes for a torn log and for a lock file. They change how the program reads its files,
//! which a recording can't show, so a report never calls them verified.

use crate::diagnostic::Diagnostic;

pub enum Remedy<'a> {
    TrimLog { path: &'a str },
    UseKernelLock { path: &'a str },
}

impl<'a> Remedy<'a> {
    /// `None` unless the path is named like a lock or a PID file.
    pub fn for_lock(path: &'a str) -> Option<Self> {
        let is_lock = is_named_like_a_lock(path) || has_word(path, &["pid", "pidfile"]);
        is_lock.then_some(Remedy::UseKernelLock { path })
    }

    pub fn for_torn_append(path: &'a str) -> Self {
        Remedy::for_lock(path).unwrap_or(Remedy::TrimLog { path })
    }

    pub fn add_to(&self, diagnostic: &mut Diagnostic) {
        let text = match self {
            Remedy::TrimLog { path } => format!(
                "give each record of {path} a checksum, and read up to the first bad one. Before the \
                 first append, truncate {path} to its last complete record, and fsync it"
            ),
            Remedy::UseKernelLock { path } => format!(
                "hold the lock with flock or fcntl, which ends with its process. Do not rely on \
                 whether {path} exists, or on what is in it"
            ),
        };
        diagnostic.note("unverified fix", text);
    }
}

pub fn is_named_like_a_lock(path: &str) -> bool {
    has_word(path, &["lock", "lockfile", "lockdir", "locked", "lck"])
}

fn has_word(path: &str, wanted: &[&str]) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path).to_ascii_lowercase();
    let mut words = name.split(|letter: char| !letter.is_ascii_alphabetic());
    words.any(|word| wanted.contains(&word))
}
