//! Finds the addresses on which a check listens, by looking into `/proc` while it runs.
//!
//! If two checks run at once with the same address, the client of one may reach the server of the
//! other, and pass a state that it has never seen. A socket that lives very briefly is missed.

#![allow(clippy::disallowed_methods)] // About processes, not files of our own.

use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use rustix::process::Pid;

const INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Address {
    Tcp(u16),
    /// A Unix socket with an absolute path.
    Path(PathBuf),
    /// A Unix socket in the abstract namespace, which is part of the network's.
    Abstract(String),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Tcp(port) => write!(f, "port {port}"),
            Address::Path(path) => write!(f, "{}", path.display()),
            Address::Abstract(name) => f.write_str(name),
        }
    }
}

/// Calls `check`, and returns the addresses on which descendants of `ancestor` listened meanwhile.
pub(super) fn during<T>(ancestor: Pid, check: impl FnOnce() -> T) -> (T, BTreeSet<Address>) {
    let (running, ended) = channel::<()>();
    std::thread::scope(|scope| {
        let looking = scope.spawn(move || {
            let mut addresses = BTreeSet::new();
            loop {
                let has_ended = ended.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Timeout);
                // A `--server` check is still there after its answer.
                addresses.extend(of_descendants(ancestor));
                if has_ended {
                    return addresses;
                }
            }
        });
        let result = check();
        drop(running);
        (result, looking.join().expect("it does not panic"))
    })
}

/// Any process may end meanwhile, so what can't be read counts as empty.
fn of_descendants(ancestor: Pid) -> Vec<Address> {
    let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
    let list = |dir| fs::read_dir(dir).into_iter().flatten().flatten();
    let mut processes = vec![PathBuf::from(format!("/proc/{}", ancestor.as_raw_pid()))];
    let (mut sockets, mut network) = (BTreeSet::new(), None);
    while let Some(process) = processes.pop() {
        for thread in list(process.join("task")) {
            let children = read(thread.path().join("children"));
            let children = children.split_whitespace();
            processes.extend(children.map(|child| process.with_file_name(child)));
        }
        for file in list(process.join("fd")) {
            let target = fs::read_link(file.path()).unwrap_or_default();
            if let Some(inode) = target.to_string_lossy().strip_prefix("socket:[") {
                sockets.insert(inode.trim_end_matches(']').to_owned());
                network = Some(process.join("net"));
            }
        }
    }
    // The supervisor has a socket of its own.
    let Some(network) = network.filter(|_| sockets.len() > 1) else {
        return Vec::new();
    };
    let tables = ["tcp", "tcp6", "unix"].map(|table| read(network.join(table)));
    let all = tables.iter().flat_map(|table| table.lines());
    let ours = all.filter_map(listener).filter(|it| sockets.contains(it.0));
    ours.map(|(_, address)| address).collect()
}

/// The inode and the address in a line of `/proc/net/tcp` or `unix`, if that socket listens.
fn listener(line: &str) -> Option<(&str, Address)> {
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, _, "0A", _, _, _, _, _, inode, ..] => {
            let port = u16::from_str_radix(local.rsplit_once(':')?.1, 16).ok()?;
            Some((inode, Address::Tcp(port)))
        }
        [_, _, _, "00010000", _, _, inode, ref name @ ..] => match name.join(" ") {
            name if name.starts_with('/') => Some((inode, Address::Path(name.into()))),
            name if name.starts_with('@') => Some((inode, Address::Abstract(name))),
            _ => None,
        },
        _ => None,
    }
}
