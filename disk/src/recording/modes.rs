//! Computes the permission bits of each path in a recording, for `Recording::rights`. These
//! final values serve only for a disk on which the recording was not played.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::names::Paths;
use super::{FileId, Node, Op, Recording};

/// The permission bits by path. If a path led to several files, the last one counts, with the bits
/// that it had in the end. Symbolic links have none.
pub(super) fn modes(recording: &Recording) -> BTreeMap<Arc<str>, u32> {
    let mut modes = Modes::default();
    for existing in &recording.before {
        let file = match existing.node {
            Node::File { file, .. } => Some(file),
            Node::Symlink { .. } => continue,
            Node::Dir | Node::Fifo | Node::Socket => None,
        };
        match file.and_then(|file| modes.files.get(&file).copied()) {
            Some(known) => modes.add_path(&existing.path, known),
            None => modes.create(&existing.path, file, existing.mode),
        }
    }
    for event in &recording.events {
        modes.follow(&event.op);
    }
    let by_path = modes.last.into_iter();
    by_path
        .map(|(path, inode)| (path, modes.inodes[inode]))
        .collect()
}

#[derive(Default)]
struct Modes {
    /// The permission bits of each file, directory, pipe or socket.
    inodes: Vec<u32>,
    /// The index of each file in `inodes`.
    files: BTreeMap<FileId, usize>,
    /// The paths that exist at this point of the recording, each with its index in `inodes`.
    current: Paths<usize>,
    /// Like `current`, but a path stays here after it was removed: a crash may bring it back.
    last: BTreeMap<Arc<str>, usize>,
}

impl Modes {
    fn add(&mut self, file: Option<FileId>, mode: u32) -> usize {
        let inode = self.inodes.len();
        self.inodes.push(mode);
        self.files.extend(file.map(|file| (file, inode)));
        inode
    }

    fn add_path(&mut self, path: &str, inode: usize) {
        let path: Arc<str> = path.into();
        self.current.insert(path.clone(), inode);
        self.last.insert(path, inode);
    }

    fn create(&mut self, path: &str, file: Option<FileId>, mode: u32) {
        let inode = self.add(file, mode);
        self.add_path(path, inode);
    }

    fn follow(&mut self, op: &Op) {
        match op {
            Op::Create { path, file, mode } => self.create(path, Some(*file), *mode),
            Op::CreateUnnamed { file, mode } => {
                self.add(Some(*file), *mode);
            }
            Op::CreateDir { path, mode } | Op::Fifo { path, mode } | Op::Socket { path, mode } => {
                self.create(path, None, *mode);
            }
            Op::Link { file, path } => {
                if let Some(inode) = self.files.get(file) {
                    self.add_path(path, *inode);
                }
            }
            Op::Mode { path, mode } => match self.current.get(path) {
                Some(inode) => self.inodes[inode] = *mode,
                // The recorded directory itself.
                None => self.create(path, None, *mode),
            },
            Op::Rename { from, to } => self.last.extend(self.current.rename(from, to)),
            Op::Exchange { a, b } => self.last.extend(self.current.exchange(a, b)),
            Op::Unlink { path } | Op::RemoveDir { path } => self.current.remove(path),
            _ => (),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::recording::{Event, Existing, FileId, Node, Op, Recording};

    /// Checks the modes after `ops`, in a recording that starts with `dir` and `dir/secret`.
    #[track_caller]
    fn check(ops: Vec<Op>, expected: &[(&str, u32)]) {
        let event = |op| Event {
            op,
            stack: None,
            process: None,
            continues: false,
        };
        let existing = |path: &str, mode, node| Existing {
            path: path.into(),
            mode,
            node,
        };
        let secret = Node::File {
            file: FileId(0),
            len: 0,
            extents: Vec::new(),
        };
        let recording = Recording {
            before: vec![
                existing("dir", 0o700, Node::Dir),
                existing("dir/secret", 0o600, secret),
            ],
            events: ops.into_iter().map(event).collect(),
            ..Recording::default()
        };
        let modes = recording.rights().modes;
        for (path, mode) in expected {
            assert_eq!(modes.get(*path), Some(mode), "{path}");
        }
    }

    fn create(path: &str, file: u64, mode: u32) -> Op {
        Op::Create {
            path: path.into(),
            file: FileId(file),
            mode,
        }
    }

    fn rename(from: &str, to: &str) -> Op {
        Op::Rename {
            from: from.into(),
            to: to.into(),
        }
    }

    fn link(file: u64, path: &str) -> Op {
        Op::Link {
            file: FileId(file),
            path: path.into(),
        }
    }

    #[test]
    fn files_keep_their_permissions_below_a_renamed_directory() {
        check(
            vec![rename("dir", "new")],
            &[
                ("dir", 0o700),
                ("dir/secret", 0o600),
                ("new", 0o700),
                ("new/secret", 0o600),
            ],
        );
    }

    #[test]
    fn all_names_of_a_file_have_its_permissions() {
        let mode = Op::Mode {
            path: "dir/secret".into(),
            mode: 0o640,
        };
        check(
            vec![link(0, "other"), mode],
            &[("dir/secret", 0o640), ("other", 0o640)],
        );
    }

    #[test]
    fn an_unnamed_file_has_its_permissions_when_it_gets_a_name() {
        let unnamed = Op::CreateUnnamed {
            file: FileId(1),
            mode: 0o600,
        };
        check(vec![unnamed, link(1, "new")], &[("new", 0o600)]);
    }

    #[test]
    fn permissions_go_with_an_exchange() {
        let exchange = Op::Exchange {
            a: "dir".into(),
            b: "file".into(),
        };
        check(
            vec![create("file", 1, 0o755), exchange],
            &[("dir", 0o755), ("file", 0o700), ("file/secret", 0o600)],
        );
    }

    /// The link replaces `file`. That path keeps its bits: a crash may bring the old file back.
    #[test]
    fn a_symbolic_link_changes_no_permissions() {
        let symlink = Op::Symlink {
            path: "link".into(),
            target: "dir".into(),
        };
        check(
            vec![
                create("file", 1, 0o600),
                symlink,
                rename("link", "file"),
                rename("file", "moved"),
                create("moved2", 2, 0o640),
            ],
            &[("file", 0o600), ("moved2", 0o640)],
        );
    }
}
