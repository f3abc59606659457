//! Tracks which path belongs to which file during a recording. Writes and syncs name their file
//! only by [`FileId`], so [`FileNames`] replays the creates, renames and unlinks to find its path.

use std::collections::BTreeMap;
use std::path::{Component, Path};
use std::sync::Arc;

use super::{FileId, Node, Op, Recording};

/// A note of a recording that has this and a path says that the program has locked that path.
pub const LOCKED: &str = "the program locks ";

/// A map from paths to `T`, in which renaming a directory moves all paths below it.
#[derive(Debug)]
pub(crate) struct Paths<T>(BTreeMap<Arc<str>, T>);

impl<T> Default for Paths<T> {
    fn default() -> Self {
        Paths(BTreeMap::new())
    }
}

impl<T: Copy + PartialEq> Paths<T> {
    pub fn get(&self, path: &str) -> Option<T> {
        self.0.get(path).copied()
    }

    pub fn insert(&mut self, path: Arc<str>, to: T) {
        self.0.insert(path, to);
    }

    pub fn remove(&mut self, path: &str) {
        self.0.remove(path);
    }

    /// `top` and all that is below it.
    pub fn within(&self, top: &str) -> impl Iterator<Item = (&Arc<str>, T)> {
        // `0` follows `/`.
        let below = self
            .0
            .range(Arc::<str>::from(format!("{top}/"))..format!("{top}0").into());
        let all = self.0.get_key_value(top).into_iter().chain(below);
        all.map(|(path, leads_to)| (path, *leads_to))
    }

    /// Renames `from` and all that is below it. Returns the new paths.
    pub fn rename(&mut self, from: &str, to: &str) -> Vec<(Arc<str>, T)> {
        let source = self.get(from);
        if from == to || source.is_some() && source == self.get(to) {
            // Both names belong to the same file: they stay as they are.
            return Vec::new();
        }
        self.remove(to);
        let mut moved = Vec::from_iter(self.within(from).map(|(path, it)| (path.clone(), it)));
        for (path, leads_to) in &mut moved {
            self.remove(path);
            *path = format!("{to}{}", &path[from.len()..]).into();
            self.insert(path.clone(), *leads_to);
        }
        moved
    }

    /// Exchanges two paths, with all that is below them. Returns the new paths.
    pub fn exchange(&mut self, a: &str, b: &str) -> Vec<(Arc<str>, T)> {
        // The exchange goes through a name that no file can have.
        self.rename(a, "\0");
        let mut moved = self.rename(b, a);
        moved.extend(self.rename("\0", b));
        moved
    }
}

/// The current names of files.
#[derive(Debug, Default)]
pub struct FileNames {
    by_path: Paths<FileId>,
    /// The latest name of each file, deleted ones included.
    latest: BTreeMap<FileId, Arc<str>>,
}

impl FileNames {
    /// The names after this many events.
    pub fn at(recording: &Recording, events: usize) -> Self {
        let mut names = FileNames::default();
        for existing in &recording.before {
            if let Node::File { file, .. } = &existing.node {
                names.add(*file, &existing.path);
            }
        }
        for event in recording.events.iter().take(events) {
            names.follow(&event.op);
        }
        names
    }

    pub fn add(&mut self, file: FileId, path: &str) {
        let path: Arc<str> = path.into();
        self.by_path.insert(path.clone(), file);
        self.latest.insert(file, path);
    }

    /// The file that has this name.
    pub fn get(&self, path: &str) -> Option<FileId> {
        self.by_path.get(path)
    }

    pub(crate) fn within(&self, top: &str) -> impl Iterator<Item = (&Arc<str>, FileId)> {
        self.by_path.within(top)
    }

    /// The latest name of a file. A deleted file keeps its last one.
    pub fn last(&self, file: FileId) -> Arc<str> {
        let name = self.latest.get(&file).cloned();
        name.unwrap_or_else(|| "(a file without a name)".into())
    }

    /// Brings the names up to date with an event.
    pub fn follow(&mut self, op: &Op) {
        match op {
            Op::Create { path, file, .. } | Op::Link { path, file } => self.add(*file, path),
            Op::Rename { from, to } => {
                let moved = self.by_path.rename(from, to);
                self.add_latest(moved);
            }
            Op::Exchange { a, b } => {
                let moved = self.by_path.exchange(a, b);
                self.add_latest(moved);
            }
            Op::Unlink { path } => self.by_path.remove(path),
            _ => (),
        }
    }

    fn add_latest(&mut self, moved: Vec<(Arc<str>, FileId)>) {
        let moved = moved.into_iter().map(|(path, file)| (file, path));
        self.latest.extend(moved);
    }
}

/// A path in the form that recordings use: relative. `.` and `..` are dropped, not resolved.
pub fn relative(path: &Path) -> String {
    let names = path.components().filter_map(|part| match part {
        Component::Normal(name) => Some(name.to_string_lossy()),
        _ => None,
    });
    names.collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_names_of_one_file_stay_as_they_are() {
        let mut names = FileNames::default();
        let file = FileId(1);
        names.add(file, "a");
        names.add(file, "b");
        let (from, to) = ("a".to_owned(), "b".to_owned());
        names.follow(&Op::Rename { from, to });
        assert_eq!(["a", "b"].map(|name| names.get(name)), [Some(file); 2]);
    }
}
