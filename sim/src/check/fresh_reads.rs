//! Checks the rule `fresh-reads`: a read is at least as new as the latest operation on its key that
//! was completed before it began, and returns a value that was written.

use std::collections::BTreeMap;

use afterimage_host::Reply;

use super::{CheckResult, Checker, ClusterModel, broken};
use crate::model::kv::{Answer, Operation, UNVERSIONED};
use crate::model::trace::{Record, TraceEvent};

/// Each answer contains the version of the value: the log index of its put. So the order of the
/// puts is known, and no search for a linearization is needed.
#[derive(Default, Clone)]
pub struct FreshReads {
    /// The unanswered operations, by client and sequence number.
    pending: BTreeMap<(u64, u64), Pending>,
    /// Every put that was ever requested, by its value, which is unique.
    puts: BTreeMap<u64, Put>,
    /// The value of each version seen.
    values: BTreeMap<u64, u64>,
    /// For each key, the newest version in any answer so far.
    newest: BTreeMap<u32, u64>,
    /// An operator has given up acknowledged writes, so later answers can't be checked.
    pub(super) is_over: bool,
}

#[derive(Clone)]
enum Pending {
    Put {
        value: u64,
    },
    Get {
        key: u32,
        /// The newest version that was known when the read began.
        floor: u64,
    },
}

#[derive(Clone)]
struct Put {
    key: u32,
    /// `None` until an answer contains it.
    version: Option<u64>,
}

impl Checker for FreshReads {
    fn record(&mut self, record: &Record, _: &ClusterModel) -> CheckResult {
        match &record.event {
            _ if self.is_over => Ok(()),
            TraceEvent::Invoke {
                client,
                sequence,
                operation,
                ..
            } => {
                self.invoke((*client, *sequence), operation);
                Ok(())
            }
            TraceEvent::Reply {
                client,
                sequence,
                reply: Reply::Done(body),
            } => self
                .answered((*client, *sequence), body)
                .map_err(|detail| detail.prefixed(&format!("c{client}#{sequence}"))),
            _ => Ok(()),
        }
    }
}

impl FreshReads {
    fn invoke(&mut self, id: (u64, u64), operation: &Operation) {
        // This is a retry: the operation began with the first attempt.
        if self.pending.contains_key(&id) {
            return;
        }
        let pending = match *operation {
            Operation::Put { key, value } => {
                let version = None;
                self.puts.entry(value).or_insert(Put { key, version });
                Pending::Put { value }
            }
            Operation::Get { key } => Pending::Get {
                key,
                floor: self.newest.get(&key).copied().unwrap_or(0),
            },
        };
        self.pending.insert(id, pending);
    }

    fn answered(&mut self, id: (u64, u64), body: &[u8]) -> CheckResult {
        // A second answer to the same operation tells nothing new.
        let Some(pending) = self.pending.remove(&id) else {
            return Ok(());
        };
        match (pending, Answer::decode(body)) {
            (Pending::Put { value }, Some(Answer::Put { version })) => {
                self.check_version(version, value, None)
            }
            (Pending::Get { key, floor }, Some(Answer::Get { version, value })) => {
                if version < floor {
                    return broken(format!(
                        "read version {version} of k{key}, {floor} was shown before it began"
                    ));
                }
                // Version 0 means that the key has no value yet.
                if version == 0 {
                    return Ok(());
                }
                self.check_version(version, value, Some(key))
            }
            _ => broken(format!("an answer of {} bytes", body.len())),
        }
    }

    /// Checks an answer that gives `value` the version `version`, against all answers before it.
    /// `read_from`: the key of a get; `None` for a put.
    fn check_version(&mut self, version: u64, value: u64, read_from: Option<u32>) -> CheckResult {
        let Some(put) = self.puts.get_mut(&value) else {
            return broken(format!("read {value}, which no client wrote"));
        };
        if let Some(key) = read_from.filter(|key| *key != put.key) {
            return broken(format!(
                "read {value} of k{key}, it was written to k{}",
                put.key
            ));
        }
        // Without versions, the order of the puts is left to `linearizable`.
        if version == UNVERSIONED {
            return Ok(());
        }
        let known = *put.version.get_or_insert(version);
        if known != version {
            return broken(format!("{value} is version {known} and version {version}"));
        }
        let other = *self.values.entry(version).or_insert(value);
        if other != value {
            return broken(format!("version {version} is {other} and {value}"));
        }
        let newest = self.newest.entry(put.key).or_default();
        *newest = version.max(*newest);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use crate::model::verdict::Invariant::FreshReads as RULE;

    // The first two arguments are the client and its sequence number. Requests: `put(.., key,
    // value)`, `get(.., key)`. Answers: `wrote(.., version)`, `read(.., version, value)`.
    /// 10 was written to k1 as version 5, 11 as version 7.
    fn start() -> Stream {
        Stream::new()
            .put(1, 1, 1, 10)
            .wrote(1, 1, 5)
            .put(1, 2, 1, 11)
            .wrote(1, 2, 7)
    }

    #[test]
    fn a_read_sees_completed_writes() {
        start().get(2, 1, 1).read(2, 1, 7, 11).passes();
        start().get(2, 1, 1).read(2, 1, 5, 10).breaks(RULE);
        start().get(2, 1, 1).read(2, 1, 0, 0).breaks(RULE);
        start().get(2, 1, 2).read(2, 1, 0, 0).passes();
    }

    #[test]
    fn a_write_under_way_may_be_seen_or_not() {
        let before = Stream::new().put(1, 1, 1, 10).get(2, 1, 1).wrote(1, 1, 5);
        before.read(2, 1, 0, 0).passes();
        before.read(2, 1, 5, 10).passes();
        before.get(2, 1, 1).read(2, 1, 0, 0).passes();
        before.get(2, 2, 1).read(2, 2, 0, 0).breaks(RULE);
    }

    #[test]
    fn reads_do_not_go_back() {
        let start = Stream::new()
            .put(1, 1, 1, 10)
            .get(2, 1, 1)
            .read(2, 1, 5, 10)
            .get(3, 1, 1);
        start.read(3, 1, 5, 10).passes();
        start.read(3, 1, 0, 0).breaks(RULE);
    }

    #[test]
    fn a_read_shows_what_was_written() {
        start().get(2, 1, 1).read(2, 1, 9, 12).breaks(RULE);
        start().get(2, 1, 1).read(2, 1, 9, 11).breaks(RULE);
        start().get(2, 1, 2).read(2, 1, 7, 11).breaks(RULE);
        start().put(2, 1, 1, 12).wrote(2, 1, 7).breaks(RULE);
        start().put(2, 1, 1, 12).wrote(2, 1, 8).passes();
    }

    #[test]
    fn a_repeated_answer_passes_and_a_malformed_one_does_not() {
        start().wrote(1, 2, 7).passes();
        start().get(2, 1, 1).answer(2, 1, vec![0; 9]).breaks(RULE);
    }
}
