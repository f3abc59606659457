//! Says what a power cut did to an unsynced change: its *fate*.

use afterimage_disk::disk::{Effect, FateRow};

use crate::disk::{OpKind, OpRecord};
use crate::model::trace::names::short;

#[derive(Debug, Clone, Copy)]
pub struct Fate<'a>(pub &'a FateRow);

impl<'a> Fate<'a> {
    pub fn all(rows: &'a [FateRow]) -> impl Iterator<Item = Self> {
        rows.iter().map(Fate)
    }

    pub fn lost(rows: &'a [FateRow]) -> impl Iterator<Item = Self> {
        Self::all(rows).filter(|fate| !fate.0.kept)
    }

    /// The number of the file operation; `None` if an earlier, killed process made it.
    pub fn op(self) -> Option<u64> {
        (self.0.op.boot == 0).then_some(self.0.op.n.into())
    }

    pub fn file(self) -> String {
        short(&self.0.path).into_owned()
    }

    /// The new name of a rename or a link.
    pub fn to(self) -> Option<String> {
        match &self.0.effect {
            Effect::Name { kind, other } if *kind != OpKind::Exchange => {
                Some(short(other.as_ref()?).into_owned())
            }
            _ => None,
        }
    }

    /// Whether the operation has this number and this effect. The file may have been renamed since.
    pub fn is_of(self, op: &OpRecord) -> bool {
        u64::from(self.0.op.n) == op.n
            && match self.0.effect {
                Effect::Data { offset, len, .. } => {
                    op.kind == OpKind::Write
                        && op.offset < offset + len
                        && offset < op.offset + op.len
                }
                Effect::Size => op.kind == OpKind::Write,
                Effect::Name { kind, .. } => op.kind == kind,
            }
    }

    /// Sort key, most important first: deletions, renames, data, lengths, temporary files.
    pub fn rank(&self) -> u8 {
        match self.0.effect {
            _ if self.to().is_some() => 1,
            _ if self.0.path.ends_with(".tmp") => 4,
            Effect::Name {
                kind: OpKind::Unlink,
                ..
            } => 0,
            Effect::Size => 3,
            _ => 2,
        }
    }

    /// What was lost or kept, in words for human readers.
    pub fn in_words(&self) -> String {
        if let Some(to) = self.to() {
            return format!("the name `{to}`");
        }
        let file = self.file();
        match self.0.effect {
            Effect::Data { .. } => format!("what was written to `{file}`"),
            Effect::Size => format!("the length of `{file}`"),
            Effect::Name { kind, .. } => match kind {
                OpKind::Create => format!("the creation of `{file}`"),
                OpKind::Unlink => format!("the deletion of `{file}`"),
                _ => format!("the {} of `{file}`", kind.as_str()),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::disk::{Fates, SimFs};

    #[test]
    fn a_name_that_looks_like_the_columns_of_a_report_is_a_name() {
        let disk = SimFs::new(1);
        let (fs, name) = (disk.boot(), "a -> b @1+2 zeroed");
        let file = fs.create_new(Path::new(name)).unwrap();
        file.write_at(b"abc", 0).unwrap();
        let rows = disk.power_cut(&Fates::Lose).fates;
        let words = Vec::from_iter(Fate::lost(&rows).map(|fate| fate.in_words()));
        let expected = ["the creation of", "what was written to", "the length of"];
        assert_eq!(words, expected.map(|what| format!("{what} `{name}`")));
    }
}
