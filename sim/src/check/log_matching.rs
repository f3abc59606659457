//! Checks the rule `log-matching`: two logs that agree on an entry's index and term agree on all
//! entries before it (Raft thesis, figure 3.2).

use std::collections::BTreeMap;

use afterimage_host::{EntryId, Event, Index, NodeId, Term};

use super::{CheckResult, Checker, ClusterModel, StoreModel, ViolationDetail};
use crate::model::trace::TraceEvent;

/// By induction it is enough that an entry's index and term determine its content and the term of
/// the entry before it. (Recovered entries were appended before, or they break `no-resurrection`.)
#[derive(Default, Clone)]
pub struct LogMatching {
    known: BTreeMap<(Index, Term), Known>,
}

#[derive(Clone)]
struct Known {
    fingerprint: u32,
    /// The term of the entry before it. `None` if the entry was only seen at the start of a log.
    prev_term: Option<Term>,
}

impl Checker for LogMatching {
    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, model: &ClusterModel) -> CheckResult {
        let node = || model.node(id);
        match what {
            TraceEvent::Engine(Event::Appended { entries }) => {
                self.check_appended(&node().store, entries)
            }
            _ => Ok(()),
        }
    }
}

impl LogMatching {
    pub(super) fn forget_after(&mut self, last: Term) {
        self.known.retain(|(_, term), _| *term <= last);
    }

    fn check_appended(&mut self, store: &StoreModel, entries: &[EntryId]) -> CheckResult {
        let first = entries.first().map_or(Index(1), |e| e.index);
        let mut prev_term = store.term(first.prev());
        for entry in entries {
            let known = self
                .known
                .entry((entry.index, entry.term))
                .or_insert(Known {
                    fingerprint: entry.fingerprint,
                    prev_term,
                });
            let name = format_args!("{}/{}", entry.term, entry.index);
            if known.fingerprint != entry.fingerprint {
                return Err(ViolationDetail::of(entry, format!("{name} is two entries")));
            }
            match (known.prev_term, prev_term) {
                (Some(one), Some(other)) if one != other => {
                    let text =
                        format!("{name} follows an entry of term {one} and one of term {other}");
                    return Err(ViolationDetail::of(entry, text));
                }
                (None, Some(_)) => known.prev_term = prev_term,
                _ => {}
            }
            prev_term = Some(entry.term);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use crate::model::verdict::Invariant::LogMatching as RULE;

    /// Node 1 has entries 1 and 2 of term 1, and entry 3 of term 3: names are `term/index`.
    fn start() -> Stream {
        Stream::new().append(1, "1/1..2 3/3")
    }

    #[test]
    fn index_and_term_name_the_content() {
        start().append(2, "1/1 2/2").passes();
        start().append(2, "1/1 1/2-forged").breaks(RULE);
    }

    #[test]
    fn an_entry_outlasts_the_snapshots_of_all_nodes() {
        let purged = start().saved(1, "3/3");
        purged.append(2, "1/1..2").passes();
        purged.append(2, "1/1 1/2-forged").breaks(RULE);
    }

    #[test]
    fn index_and_term_name_everything_before() {
        start().append(2, "1/1..2 3/3").passes();
        start().append(2, "1/1 2/2 3/3").breaks(RULE);
        // After a snapshot that replaced the log, the previous term is the snapshot's last term.
        start()
            .installed(2, "1/2", DROPS_LOG)
            .append(2, "3/3")
            .passes();
        start()
            .installed(2, "2/2", DROPS_LOG)
            .append(2, "3/3")
            .breaks(RULE);
    }
}
