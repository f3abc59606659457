//! Finds the acknowledged writes of a history whose loss no operation could have shown.

use std::collections::BTreeMap;

use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::numbers::{grouped, plural};
use afterimage_history::{Call, Done, HistoryFile, ReadBack};

use super::gap::Gap;

#[derive(Default)]
pub struct UnreadWrites<'a> {
    acknowledged: u64,
    /// How many acknowledged writes no read of their key has followed.
    count: u64,
    /// The key of each acknowledged write that is lost, unless a read is stale.
    missing: Vec<Option<&'a str>>,
    /// For each key with an acknowledged write, whether a read has followed any.
    keys: BTreeMap<Option<&'a str>, bool>,
    /// The history has faults, and no read has begun and succeeded since the first.
    are_faults_unread: bool,
}

impl<'a> UnreadWrites<'a> {
    /// `writes` has each acknowledged write, with its key.
    pub fn new(writes: impl Iterator<Item = (Option<&'a str>, ReadBack)>) -> Self {
        let mut all = UnreadWrites::default();
        for (key, read_back) in writes {
            all.acknowledged += 1;
            match read_back {
                ReadBack::Checked => {}
                ReadBack::Unread => all.count += 1,
                ReadBack::Missing => all.missing.push(key),
            }
            *all.keys.entry(key).or_default() |= read_back != ReadBack::Unread;
        }
        all
    }

    /// With `strict_cas`, a failed `cas` has seen the value too.
    pub fn of_file(file: &'a HistoryFile, strict_cas: bool) -> Self {
        let operations = &file.history.operations;
        let reads = operations.iter().filter(|operation| match operation.ended {
            Some((_, Done::Ok)) => matches!(operation.call, Call::Read { .. } | Call::Cas { .. }),
            Some((_, Done::Fail)) => strict_cas && matches!(operation.call, Call::Cas { .. }),
            _ => false,
        });
        let mut last_reads = BTreeMap::new();
        for read in reads {
            let last = last_reads.entry(&read.key).or_default();
            *last = read.invoked.max(*last);
        }
        let writes = Self::new(operations.iter().filter_map(|write| match write.ended? {
            (line, Done::Ok) if !matches!(write.call, Call::Read { .. }) => Some((
                write.key.as_deref(),
                if last_reads.get(&write.key) > Some(&line) {
                    ReadBack::Checked
                } else {
                    ReadBack::Unread
                },
            )),
            _ => None,
        }));
        let last_read = last_reads.values().max().copied();
        UnreadWrites {
            are_faults_unread: last_read < file.first_nemesis_entry,
            ..writes
        }
    }

    /// It is blind if a system that loses all writes of some key would pass the history, or one that
    /// loses most writes, or if the history looks just like a loss.
    pub fn gap(&self) -> Option<Gap> {
        const NO_READ: &str = "no read succeeded after a write, so a lost write would not show; end the history with reads";
        let unread = Vec::from_iter(self.keys.iter().filter(|(_, is_read)| !**is_read));
        let why = match unread.first() {
            _ if self.keys.is_empty() => {
                "no write was acknowledged, so none can be lost".to_owned()
            }
            _ if let Some(key) = self.missing.first() => format!(
                "the last reads lack {}, such as one to key {}; that is a loss unless those reads \
                 are stale, which this level allows; end the history with reads that have \"final\":true",
                plural(self.missing.len() as u64, "acknowledged append"),
                safe_line(key.unwrap_or_default())
            ),
            Some((None, _)) => NO_READ.to_owned(),
            Some((Some(first), _)) => {
                let keys = plural(unread.len() as u64, "key");
                format!("for {keys}, such as {}, {NO_READ}", safe_line(first))
            }
            None if self.are_faults_unread => {
                "no read succeeded after the first fault of the nemesis, so a loss would not show; end the history with reads".to_owned()
            }
            None if self.count > self.acknowledged / 2 => format!(
                "no read has followed {} of {}, so most of them could be lost; end the history with reads",
                grouped(self.count),
                plural(self.acknowledged, "acknowledged write")
            ),
            None => {
                let writes = plural(self.count, "acknowledged write");
                return (self.count > 0)
                    .then(|| Gap::Sampled(format!("no read has followed {writes}")));
            }
        };
        Some(Gap::Blind(why))
    }
}
