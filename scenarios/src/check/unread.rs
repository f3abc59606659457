//! Finds the acknowledged writes of a history whose loss no operation could have shown.

use std::collections::BTreeMap;

use afterimage_disk::numbers::plural;
use afterimage_history::{Call, Done, Operation};

/// The lines on which the operations of one key count.
#[derive(Default)]
struct KeyLines {
    acknowledgements: Vec<usize>,
    /// Where the last operation began that has seen the value.
    last_read: usize,
}

pub struct UnreadWrites<'a> {
    acknowledged: usize,
    /// How many acknowledged writes no read of their key has followed.
    pub count: usize,
    /// The keys of which that is true for all acknowledged writes.
    keys: Vec<Option<&'a str>>,
}

impl<'a> UnreadWrites<'a> {
    /// With `strict_cas`, a failed `cas` has seen the value too.
    pub fn of(operations: &'a [Operation], strict_cas: bool) -> Self {
        let mut keys = BTreeMap::<_, KeyLines>::new();
        for operation in operations {
            let Some((ended, done)) = operation.ended else {
                continue;
            };
            let (reads, writes) = match (&operation.call, done) {
                (Call::Read { .. }, Done::Ok) => (true, false),
                (Call::Cas { .. }, Done::Ok) => (true, true),
                (Call::Cas { .. }, Done::Fail) => (strict_cas, false),
                (Call::Write { .. } | Call::Append { .. }, Done::Ok) => (false, true),
                _ => continue,
            };
            let lines = keys.entry(operation.key.as_deref()).or_default();
            if reads {
                lines.last_read = lines.last_read.max(operation.invoked);
            }
            lines.acknowledgements.extend(writes.then_some(ended));
        }
        let mut unread = UnreadWrites {
            acknowledged: 0,
            count: 0,
            keys: Vec::new(),
        };
        for (key, lines) in keys {
            let all = lines.acknowledgements.len();
            let count = lines
                .acknowledgements
                .iter()
                .filter(|line| **line > lines.last_read)
                .count();
            unread.acknowledged += all;
            unread.count += count;
            unread.keys.extend((all > 0 && count == all).then_some(key));
        }
        unread
    }

    /// Why a system that loses all writes of a key would pass the history.
    pub fn why_blind(&self) -> Option<String> {
        const REMEDY: &str = "so a lost write would not show; end the history with reads";
        let no_read = "no read succeeded after a write";
        match self.keys[..] {
            _ if self.acknowledged == 0 => {
                Some("no write was acknowledged, so none can be lost".to_owned())
            }
            [] => None,
            [None] => Some(format!("{no_read}, {REMEDY}")),
            [first, ..] => {
                let keys = plural(self.keys.len() as u64, "key");
                let first = first.unwrap_or_default();
                Some(format!(
                    "for {keys}, such as {first:?}, {no_read}, {REMEDY}"
                ))
            }
        }
    }
}

/// The line of the report for the writes that came too late to be read.
pub fn sampled_line(unread: usize) -> Option<String> {
    let writes = plural(unread as u64, "acknowledged write");
    (unread > 0).then(|| format!("  sampled   no read has followed {writes}"))
}
