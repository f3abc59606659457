//! Notices when a key gets a new value after a restart before anybody has read the old one. A loss of
//! the old value can't show any more then.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_history::__private::LiveEntry;
use afterimage_history::Done;

#[derive(Default)]
pub(crate) struct UnreadSinceStart {
    /// The written keys that no client has read since the latest start of a node.
    keys: BTreeSet<String>,
    /// The length of the history at that start.
    start_line: usize,
    /// The key and the value of each write that may still take effect after a start, by the line of its
    /// invocation.
    unanswered: BTreeMap<usize, (String, Option<String>)>,
    pub has_overwritten: bool,
}

impl UnreadSinceStart {
    /// A node starts when the history has so many `lines`.
    pub fn start(&mut self, written_keys: &BTreeSet<String>, lines: usize) {
        self.keys.clone_from(written_keys);
        self.start_line = lines;
    }

    /// Notes whether an operation checks what a key had before a restart, or covers it up.
    pub fn follow(&mut self, entry: &LiveEntry) {
        let Some(key) = &entry.key else { return };
        let is_append = entry.is_write && !entry.overwrites && !entry.is_conditional;
        let began_before_start = entry.invoked <= self.start_line;
        match entry.done {
            None if entry.overwrites => {
                let write = (key.clone(), entry.value.clone());
                self.unanswered.insert(entry.invoked, write);
            }
            None => (),
            // Any client leaves writes without an answer when a node goes down. Such a write matters
            // only if it is read.
            Some(Done::Info) if began_before_start => (),
            Some(done) => {
                self.unanswered.remove(&entry.invoked);
                let is_seen = |(written, value): &(String, Option<String>)| {
                    written == key && *value == entry.value
                };
                self.has_overwritten |= match done {
                    Done::Ok if !is_append && self.keys.remove(key) => {
                        entry.overwrites || self.unanswered.values().any(is_seen)
                    }
                    Done::Info => entry.overwrites && self.keys.contains(key),
                    _ => false,
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afterimage_history::__private::{DataModel, LiveHistory};
    use afterimage_history::Model;

    /// Each step is `restart`, or a process, a type, an operation and a value. The register has 1 before.
    fn warns(steps: &str) -> bool {
        let mut history = LiveHistory::new(DataModel::Linear(Model::Register));
        let (mut unread, mut written) = (UnreadSinceStart::default(), BTreeSet::new());
        for step in format!("0 invoke write 1; 0 ok write 1; {steps}").split("; ") {
            let [process, kind, f, value] = Vec::from_iter(step.split(' '))[..] else {
                unread.start(&written, history.lines);
                continue;
            };
            let line =
                format!(r#"{{"process":{process},"type":"{kind}","f":"{f}","value":{value}}}"#);
            let entry = history.add("c1", false, &line).expect("a valid line");
            unread.follow(&entry);
            written.extend(entry.key);
        }
        unread.has_overwritten
    }

    #[test]
    fn an_unanswered_write_from_before_a_restart_hides_the_old_value_if_it_is_read() {
        let read = |value| format!("2 invoke read null; 2 ok read {value}");
        for unanswered in [
            "1 invoke write 2; restart; 1 info write 2",
            "1 invoke write 2; restart",
            "1 invoke write 2; restart; 1 info write 2; restart",
        ] {
            assert!(warns(&format!("{unanswered}; {}", read(2))), "{unanswered}");
            let swap = "2 invoke cas [2,3]; 2 ok cas [2,3]";
            assert!(warns(&format!("{unanswered}; {swap}")), "{unanswered}");
            let old_first = format!("{unanswered}; {}; {}", read(1), read(2));
            assert!(!warns(&old_first), "{unanswered}");
        }
        let ended = "1 invoke write 2; 1 info write 2; restart";
        assert!(!warns(&format!("{ended}; {}", read(2))));
    }
}
