//! Parses the lines of a [`CrashReport`], for explaining a failure. Each
//! has the *fate* of one unsynced change in a power cut: `lost .5 sectors 2..3 log-1 @1024+744`.

use crate::disk::{CrashReport, OpKind, OpRecord};
use crate::model::trace::names::short;

#[derive(Debug, PartialEq, Eq)]
pub struct Fate {
    pub kept: bool,
    /// The number of the file operation; `None` if an earlier, killed process made it.
    pub op: Option<u64>,
    /// The number of the file operation in whichever process made it.
    number: u64,
    /// `sector`, `sectors`, `size`, or the kind of operation on a name.
    pub what: String,
    pub file: String,
    /// The new name of a rename.
    pub to: Option<String>,
    /// The offset and the length of the written bytes.
    pub span: Option<(u64, u64)>,
    /// The sectors read as zeros instead of the lost data.
    pub zeroed: bool,
}

impl Fate {
    pub fn all(report: &CrashReport) -> impl Iterator<Item = Fate> {
        report.fates.iter().filter_map(|line| Fate::parse(line))
    }

    /// Whether the operation has this number and this effect. The file may have been renamed since.
    pub fn is_of(&self, op: &OpRecord) -> bool {
        self.number == op.n
            && match self.span {
                Some((at, len)) => {
                    op.kind == OpKind::Write && op.offset < at + len && at < op.offset + op.len
                }
                None if self.what == "size" => op.kind == OpKind::Write,
                None => op.kind.as_str() == self.what,
            }
    }

    /// `None` if the line does not have this form.
    pub fn parse(line: &str) -> Option<Fate> {
        let mut words = line.split_whitespace();
        let kept = match words.next()? {
            "kept" => true,
            "lost" => false,
            _ => return None,
        };
        let (process, number) = words.next()?.split_once('.')?;
        let number = number.parse().ok()?;
        let op = process.is_empty().then_some(number);
        let what = words.next()?.to_owned();
        if what.starts_with("sector") {
            words.next()?; // the numbers of the sectors: the offset says the same
        }
        let file = short(words.next()?).into_owned();
        let rest: Vec<&str> = words.collect();
        let span = rest.iter().find_map(|word| {
            let (at, len) = word.strip_prefix('@')?.split_once('+')?;
            Some((at.parse().ok()?, len.parse().ok()?))
        });
        let to = match rest[..] {
            ["->", to, ..] => Some(short(to).into_owned()),
            _ => None,
        };
        Some(Fate {
            kept,
            op,
            number,
            what,
            file,
            to,
            span,
            zeroed: rest.contains(&"zeroed"),
        })
    }

    /// Sort key, most important first: deletions, renames, data, lengths, temporary files.
    pub fn rank(&self) -> u8 {
        match self.what.as_str() {
            _ if self.file.ends_with(".tmp") && self.to.is_none() => 4,
            "unlink" => 0,
            _ if self.to.is_some() => 1,
            "size" => 3,
            _ => 2,
        }
    }

    /// What was lost or kept, in words for human readers.
    pub fn in_words(&self) -> String {
        match &self.to {
            Some(to) => format!("the name `{to}`"),
            None if self.span.is_some() => format!("what was written to `{}`", self.file),
            None if self.what == "size" => format!("the length of `{}`", self.file),
            None if self.what == "create" => format!("the creation of `{}`", self.file),
            None if self.what == "unlink" => format!("the deletion of `{}`", self.file),
            None => format!("the {} of `{}`", self.what, self.file),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_a_crash_report_are_read() {
        let fate =
            Fate::parse("lost  .5    sectors 2..3  n1/log-1 @1024+744 zeroed").expect("a fate");
        assert_eq!(
            (fate.kept, fate.op, fate.span),
            (false, Some(5), Some((1024, 744)))
        );
        assert_eq!((fate.file.as_str(), fate.zeroed), ("log-1", true));
        let fate = Fate::parse("kept  1.7   rename        a/snapshot-8.tmp -> a/snapshot")
            .expect("a fate");
        assert_eq!(
            (fate.kept, fate.op, fate.to.as_deref()),
            (true, None, Some("snapshot"))
        );
        assert_eq!(Fate::parse("nothing of the kind"), None);
    }
}
