//! Converts between the in-memory `Tree` of a recorded directory and a list of `Existing` files,
//! the initial state of a recording. `from_existing` builds the tree; `restart` makes the list.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::sync::Arc;

use super::{ROOT, Result, Tree};
use crate::capture::content::{Bytes, Content, SPILL_STEP};
use crate::capture::log::Log;
use crate::capture::node::{Dir, File, Kind, Node};
use crate::recording::{Existing, FileId, Node as Listed, Op, Owner};

/// The list of files contradicts itself.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {why}")]
pub struct TreeError {
    path: String,
    why: &'static str,
}

const DIR_MODE: u32 = 0o755;

impl Tree {
    /// A directory must be listed before its entries. `data` has the bytes that the files' extents
    /// refer to. All files get the same owner.
    pub fn from_existing(
        existing: &[Existing],
        data: Arc<Vec<u8>>,
        owner: Owner,
    ) -> std::result::Result<Tree, TreeError> {
        let mut tree = Tree::new(owner);
        let mut files = BTreeMap::new();
        for Existing { path, mode, node } in existing {
            let fail = |why| TreeError {
                path: path.clone(),
                why,
            };
            let (dir, name) = path.rsplit_once('/').unwrap_or(("", path));
            let parent = tree
                .find(dir)
                .ok_or_else(|| fail("its directory is missing"))?;
            if name.is_empty() || tree.lookup(parent, OsStr::new(name)).is_ok() {
                return Err(fail("no new name"));
            }
            // Hard links are listed as several paths with the same file id.
            let linked = match node {
                Listed::File { file, .. } => files.get(file).copied(),
                _ => None,
            };
            let ino = if let Some(ino) = linked {
                ino
            } else {
                let kind = kind_of(node, *mode, data.len()).map_err(fail)?;
                tree.add(Node::new(kind, *mode, owner))
            };
            if let Listed::File { file, .. } = node {
                files.insert(*file, ino);
            }
            tree.link_node(ino, parent, name)
                .map_err(|_| fail("not in a directory"))?;
        }
        let next_file = files.keys().next_back().map_or(0, |FileId(last)| last + 1);
        tree.log = Log::new(data, next_file);
        Ok(tree)
    }

    pub(super) fn find(&self, path: &str) -> Option<u64> {
        let mut parts = path.split('/').filter(|part| !part.is_empty());
        parts.try_fold(ROOT, |at, part| self.lookup(at, OsStr::new(part)).ok())
    }

    /// Starts the recording anew, after a program's setup: drops the events so far, and returns the
    /// current files as the initial state.
    pub fn restart(&mut self) -> Result<Vec<Existing>> {
        let mut old = std::mem::take(&mut self.log);
        self.log.bytes.guard.clone_from(&old.bytes.guard);
        self.log.notes = old.notes; // warnings about the setup still reach the user
        self.nodes
            .retain(|&ino, node| ino == ROOT || !node.names.is_empty());
        let files = self.nodes.keys().filter_map(|ino| self.content(*ino).ok());
        let old_bytes = if old.bytes.keep_only(&Vec::from_iter(files)) {
            self.log.bytes = old.bytes;
            None
        } else {
            Some(&old.bytes)
        };
        let mut listed = Vec::new();
        let mut seen = BTreeSet::new();
        let mut dirs = vec![(ROOT, String::new())];
        while let Some((dir, prefix)) = dirs.pop() {
            let with_path = |(name, ino)| (format!("{prefix}{name}"), ino);
            let names: Vec<_> = self.dir(dir)?.iter().map(with_path).collect();
            for (path, ino) in names {
                let node = self.move_to_log(ino, old_bytes, seen.insert(ino))?;
                if node == Listed::Dir {
                    dirs.push((ino, format!("{path}/")));
                }
                self.record_owner(ino, &path)?; // `Existing` has no owner: the log keeps them
                let mode = self.node(ino)?.mode;
                listed.push(Existing { path, mode, node });
            }
        }
        self.record_owner(ROOT, "")?;
        self.changed_stats = self.nodes.keys().copied().collect();
        self.record_stats();
        let mode = self.node(ROOT)?.mode;
        // The list has no entry for the root, so a changed mode of it becomes the first event.
        if mode != DIR_MODE {
            self.log.push(Op::Mode {
                path: String::new(),
                mode,
            });
        }
        Ok(listed)
    }

    /// Moves a file's bytes to the new log, if they are in an `old` one, and describes the node.
    /// `is_first`: the file was not
    /// listed under another name yet. Further hard links have the same id, and no extents.
    fn move_to_log(&mut self, ino: u64, old: Option<&Bytes>, is_first: bool) -> Result<Listed> {
        let node = self.nodes.get_mut(&ino).ok_or(fuser::Errno::ENOENT)?;
        Ok(match &mut node.kind {
            Kind::File(file) => {
                let mut extents = Vec::new();
                if is_first {
                    file.id = self.log.new_file();
                    file.recorded_mode = node.mode;
                    let bytes = &mut self.log.bytes;
                    if let Some(old) = old {
                        file.content = copy_content(&file.content, old, bytes);
                    }
                    // In `Bytes`, pushed bytes do not begin at position 0. In the recording they do.
                    let parts = file.content.parts(0, file.content.len());
                    extents.extend(parts.map(|(at, range)| (at, bytes.written_range(range))));
                }
                let (file, len) = (file.id, file.content.len());
                Listed::File { file, len, extents }
            }
            Kind::Dir(_) => Listed::Dir,
            Kind::Symlink(target) => Listed::Symlink {
                target: target.clone(),
            },
            Kind::Fifo => Listed::Fifo,
            Kind::Socket => Listed::Socket,
        })
    }
}

fn kind_of(node: &Listed, mode: u32, data_len: usize) -> std::result::Result<Kind, &'static str> {
    Ok(match node {
        Listed::File { file, len, extents } => {
            let mut content = Content::default();
            for (offset, range) in extents {
                if range.start > range.end || range.end > data_len {
                    return Err("its bytes are missing");
                }
                content.write(*offset, range.len() as u64, range.start);
            }
            content.set_len(*len);
            Kind::File(File {
                id: *file,
                content,
                recorded_mode: mode,
            })
        }
        Listed::Dir => Kind::Dir(Dir::default()),
        Listed::Symlink { target } => Kind::Symlink(target.clone()),
        Listed::Fifo => Kind::Fifo,
        Listed::Socket => Kind::Socket,
    })
}

/// Copies the bytes that a file still uses from `old` to `new`. Adjacent extents become one.
fn copy_content(content: &Content, old: &Bytes, new: &mut Bytes) -> Content {
    let mut moved = Content::default();
    let pieces = content.parts(0, content.len()).flat_map(|(offset, range)| {
        let skipped = (0..range.len()).step_by(SPILL_STEP);
        skipped.map(move |skipped| (offset + skipped as u64, range.start + skipped..range.end))
    });
    let mut piece = Vec::new();
    for (offset, rest) in pieces {
        let len = rest.len().min(SPILL_STEP);
        piece.resize(len, 0);
        old.read(&mut piece, rest.start);
        let at = new.push(&piece);
        moved.write(offset, len as u64, at);
    }
    moved.set_len(content.len());
    moved
}
