//! Finds the acknowledged writes of a history whose loss no operation could have shown.

use std::collections::BTreeMap;

use afterimage_disk::__private::safe_line;
use afterimage_disk::numbers::plural;
use afterimage_history::{Call, Done, Operation};

use super::gap::Gap;

pub struct UnreadWrites<'a> {
    /// How many acknowledged writes no read of their key has followed.
    count: u64,
    /// For each key with an acknowledged write, whether a read has followed any.
    keys: BTreeMap<Option<&'a str>, bool>,
}

impl<'a> UnreadWrites<'a> {
    /// For each acknowledged write, `writes` has its key, and whether a read of that key began later.
    pub fn new(writes: impl Iterator<Item = (Option<&'a str>, bool)>) -> Self {
        let mut count = 0;
        let mut keys = BTreeMap::new();
        for (key, is_read) in writes {
            count += u64::from(!is_read);
            *keys.entry(key).or_default() |= is_read;
        }
        UnreadWrites { count, keys }
    }

    /// With `strict_cas`, a failed `cas` has seen the value too.
    pub fn of_operations(operations: &'a [Operation], strict_cas: bool) -> Self {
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
        Self::new(operations.iter().filter_map(|write| match write.ended? {
            (line, Done::Ok) if !matches!(write.call, Call::Read { .. }) => Some((
                write.key.as_deref(),
                last_reads.get(&write.key) > Some(&line),
            )),
            _ => None,
        }))
    }

    /// It is blind if a system that loses all writes of some key would pass the history.
    pub fn gap(&self) -> Option<Gap> {
        const NO_READ: &str = "no read succeeded after a write, so a lost write would not show; end the history with reads";
        let unread = Vec::from_iter(self.keys.iter().filter(|(_, is_read)| !**is_read));
        let why = match unread.first() {
            _ if self.keys.is_empty() => {
                "no write was acknowledged, so none can be lost".to_owned()
            }
            Some((None, _)) => NO_READ.to_owned(),
            Some((Some(first), _)) => {
                let keys = plural(unread.len() as u64, "key");
                format!("for {keys}, such as {}, {NO_READ}", safe_line(first))
            }
            None => {
                let writes = plural(self.count, "acknowledged write");
                return (self.count > 0)
                    .then(|| Gap::Sampled(format!("no read has followed {writes}")));
            }
        };
        Some(Gap::Blind(why))
    }
}
