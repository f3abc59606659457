//! Keeps the highest values that a run reached, such as its longest log. They show how much stress
//! the run had.

use std::collections::BTreeMap;

use afterimage_host::{Event, Index, NodeId, Role};

use super::{Record, TraceEvent};

/// The highest value for each label.
#[derive(Debug, Clone, Default)]
pub struct Watermarks {
    highest: BTreeMap<&'static str, u64>,
    /// The first and the last index of each log.
    logs: BTreeMap<NodeId, (Index, Index)>,
}

impl Watermarks {
    /// The maximum of each label that occurred.
    pub fn highest(&self) -> &BTreeMap<&'static str, u64> {
        &self.highest
    }

    pub fn raise(&mut self, label: &'static str, value: u64) {
        let highest = self.highest.entry(label).or_default();
        *highest = value.max(*highest);
    }

    /// Increments a label that is a counter: its maximum is the total of the run.
    fn count(&mut self, label: &'static str) {
        *self.highest.entry(label).or_default() += 1;
    }

    pub fn record(&mut self, record: &Record) {
        match (&record.event, record.node) {
            (TraceEvent::Engine(event), Some(id)) => self.event(id, event),
            (TraceEvent::Up(contents), Some(id)) => {
                self.move_log_ends(id, Some(contents.first_index), Some(contents.last_index));
            }
            (TraceEvent::Boot { incarnation }, _) => {
                self.raise("restarts-of-a-node", incarnation - 1);
            }
            (TraceEvent::PowerCut(_), _) => self.count("power-cuts"),
            (TraceEvent::Sent(sent), _) => {
                if let Some((label, value)) = sent.message.watermark() {
                    self.raise(label, value);
                }
            }
            (
                TraceEvent::Converged {
                    within_us: Some(us),
                },
                _,
            ) => self.raise("ms-to-converge", us.div_ceil(1000)),
            _ => {}
        }
    }

    fn event(&mut self, id: NodeId, event: &Event) {
        match event {
            Event::Appended { entries } => {
                self.move_log_ends(id, None, entries.last().map(|entry| entry.index));
            }
            Event::Purged { first, .. } => self.move_log_ends(id, Some(*first), None),
            Event::SnapshotInstalled { meta, kept_suffix } => {
                self.count("installs");
                if !kept_suffix {
                    // The log is empty now, and continues after the snapshot.
                    let last = meta.last_index;
                    self.move_log_ends(id, Some(last.next()), Some(last));
                }
            }
            Event::RoleChanged { term, role, .. } => {
                self.raise("term", term.0);
                if *role == Role::Leader {
                    self.count("elections");
                }
            }
            Event::MembershipChanged { membership, .. } => {
                self.raise("voters", membership.voters.len() as u64);
            }
            Event::Committed { index, .. } => self.raise("committed-entries", index.0),
            _ => {}
        }
    }

    /// Notes the new first and last index of a log. `None`: that end stays where it is.
    fn move_log_ends(&mut self, id: NodeId, new_first: Option<Index>, new_last: Option<Index>) {
        let (first, last) = self.logs.entry(id).or_insert((Index(1), Index(0)));
        *first = new_first.unwrap_or(*first);
        *last = new_last.unwrap_or(*last);
        let entries = (last.0 + 1).saturating_sub(first.0);
        self.raise("entries-of-a-log", entries);
    }
}

#[cfg(test)]
mod tests {
    use super::Watermarks;
    use crate::check::testing::*;

    #[test]
    fn the_highest_value_counts() {
        let stream = Stream::new()
            .up(1, empty())
            .append(1, "1/1..3")
            .append(2, "1/1")
            .installed(2, "1/9", DROPS_LOG)
            .installed(1, "1/9", KEEPS_LOG)
            .power_cut(1);
        let mut watermarks = Watermarks::default();
        for record in &stream.records() {
            watermarks.record(record);
        }
        watermarks.raise("installs", 1);
        let expected = [("entries-of-a-log", 3), ("installs", 2), ("power-cuts", 1)];
        assert_eq!(watermarks.highest(), &expected.into());
    }
}
