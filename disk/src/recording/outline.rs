//! An [`Outline`] adds to each event of a recording the facts that depend on earlier events: its
//! file's path, whether it overwrites data, and which events are alike.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Allocate, FileId, FileNames, Node, Op, Recording};

#[derive(Debug)]
pub struct Outline {
    /// One for each event.
    pub steps: Vec<OutlineStep>,
}

#[derive(Debug, Clone)]
pub struct OutlineStep {
    /// The number in reports, see [`Recording::numbers`].
    pub number: Option<u32>,
    /// The path of the event's file at that time. For a rename it is the new name, for a deleted
    /// file its last one. It is empty if the event has no path.
    pub path: Arc<str>,
    /// Whether the event changes or removes bytes that the file already had.
    pub in_place: bool,
    /// Two events have the same number here if they are operations of one kind on files of one
    /// [`role`]: the program probably does the same thing again.
    pub shape: u32,
}

impl Outline {
    pub fn of(recording: &Recording) -> Self {
        let mut files = Files::of(recording);
        let mut shapes = BTreeMap::new();
        let events = recording.events.iter().zip(recording.numbers());
        let steps = events.map(|(event, number)| {
            let in_place = files.follow_len(&event.op);
            let path = files.follow(&event.op);
            let next = shapes.len() as u32;
            let shape = *shapes.entry((event.op.kind(), role(&path))).or_insert(next);
            OutlineStep {
                number,
                path,
                in_place,
                shape,
            }
        });
        Outline {
            steps: steps.collect(),
        }
    }
}

/// The current names and lengths of files.
struct Files {
    names: FileNames,
    lens: BTreeMap<FileId, u64>,
}

impl Files {
    fn of(recording: &Recording) -> Self {
        let mut files = Files {
            names: FileNames::default(),
            lens: BTreeMap::new(),
        };
        for existing in &recording.before {
            if let Node::File { file, len, .. } = &existing.node {
                files.names.add(*file, &existing.path);
                let known = files.lens.entry(*file).or_default();
                *known = (*known).max(*len);
            }
        }
        files
    }

    /// Updates the file's length. Returns the value for `OutlineStep::in_place`.
    fn follow_len(&mut self, op: &Op) -> bool {
        let len = |file: &FileId| self.lens.get(file).copied().unwrap_or(0);
        match op {
            Op::Write {
                file, offset, data, ..
            } => {
                let old = len(file);
                self.lens.insert(*file, old.max(offset + data.len() as u64));
                *offset < old
            }
            Op::SetLen { file, len: new } => {
                let old = len(file);
                self.lens.insert(*file, *new);
                *new < old
            }
            Op::Allocate {
                file,
                offset,
                len: range,
                how,
            } => {
                let (old, end) = (len(file), offset + range);
                let new = match how {
                    Allocate::Extend | Allocate::ZeroRange { keep_len: false } => old.max(end),
                    Allocate::Collapse => old.saturating_sub(*range),
                    Allocate::Insert => old + range,
                    _ => old,
                };
                self.lens.insert(*file, new);
                *offset < old && !matches!(how, Allocate::Extend | Allocate::KeepLen)
            }
            _ => false,
        }
    }

    /// Updates the names with an event. Returns the path that the event is on.
    fn follow(&mut self, op: &Op) -> Arc<str> {
        self.names.follow(op);
        let named = op.paths().pop().map(Arc::from);
        (named.or_else(|| Some(self.names.last(op.file()?)))).unwrap_or_default()
    }
}

/// What a file is for, as far as its path tells: the path with `*` for each word that looks like a
/// counter, a hash or random letters. So `wal-1` and `wal-2` have the same role.
pub fn role(path: &str) -> String {
    const SEPARATORS: [char; 4] = ['/', '-', '.', '_'];
    let varies = |word: &str| {
        let mut pairs = word.chars().zip(word.chars().skip(1));
        word.contains(|c: char| c.is_ascii_digit())
            || pairs.any(|(a, b)| a.is_ascii_lowercase() && b.is_ascii_uppercase())
    };
    let words = path.split_inclusive(SEPARATORS).map(|word| {
        let bare = word.strip_suffix(SEPARATORS).unwrap_or(word);
        if varies(bare) {
            format!("*{}", &word[bare.len()..])
        } else {
            word.to_owned()
        }
    });
    words.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recording::{By, Event};

    #[test]
    fn a_role_leaves_out_what_varies() {
        #[track_caller]
        fn check(path: &str, expected: &str) {
            assert_eq!(role(path), expected);
        }
        check("settings.json", "settings.json");
        check("db/000004.dbtmp", "db/*.dbtmp");
        check(".git/objects/42/tmp_obj_hd7xMN", ".git/objects/*/tmp_obj_*");
        check("wal-0000001", "wal-*");
    }

    #[test]
    fn a_file_is_followed_through_its_names() {
        let file = FileId(1);
        let write = |offset, len| Op::Write {
            file,
            offset,
            data: 0..len,
            by: By::Call,
        };
        let mode = 0o644;
        let ops = vec![
            Op::CreateDir {
                path: "a".into(),
                mode,
            },
            Op::Create {
                path: "a/new".into(),
                file,
                mode,
            },
            write(0, 10),
            Op::Rename {
                from: "a".into(),
                to: "b".into(),
            },
            write(10, 5),
            write(14, 5),
        ];
        let event = |op| Event {
            op,
            stack: None,
            process: None,
            continues: false,
        };
        let recording = Recording {
            events: ops.into_iter().map(event).collect(),
            data: vec![0; 10],
            ..Recording::default()
        };
        let steps = Outline::of(&recording).steps;
        let seen: Vec<_> = steps
            .iter()
            .map(|step| (&*step.path, step.in_place))
            .collect();
        let expected = [
            ("a", false),
            ("a/new", false),
            ("a/new", false),
            ("b", false),
            ("b/new", false),
            ("b/new", true),
        ];
        assert_eq!(seen, expected);
        assert_eq!(steps[4].shape, steps[5].shape);
        assert_ne!(steps[2].shape, steps[4].shape);
    }
}
