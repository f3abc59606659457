//! Checks the rule `linearizable`: each client operation appears to take effect at one instant
//! between its request and its reply. The search for such an order is in `linear`.

use super::{CheckResult, Checker, ClusterModel, broken};
use crate::linear::{self, Call, Judgement};
use crate::model::trace::{History, Record, TraceEvent};

/// The only checker that relies on nothing but what the clients saw. It reports at the end of the
/// run. `fresh-reads` trusts the versions that the store gives its values, and reports at once. So
/// if both see a failure, `fresh-reads` names it.
#[derive(Clone, Default)]
pub struct Linearizable {
    history: History,
    /// The client and the time of each line of the history, which no report shows.
    lines: Vec<(u64, u64)>,
    /// An operator has given up acknowledged writes, so the history ends here.
    pub(super) is_over: bool,
}

impl Linearizable {
    /// In the words and with the times of the trace.
    fn describe(&self, operation: &linear::Operation) -> String {
        let ms = |us: u64| format!("{}.{:03}", us / 1000, us % 1000);
        let (client, began_us) = self.lines[operation.invoked - 1];
        let what = match &operation.call {
            Call::Read { seen: Some(value) } if !value.is_empty() => format!("reads {value}"),
            Call::Read { .. } => "reads nothing".to_owned(),
            Call::Write { value } => format!("puts {value}"),
            other => unreachable!("no simulated client makes the call {other:?}"),
        };
        let ended = (operation.ended).and_then(|(line, _)| self.lines.get(line - 1));
        let until = ended.map_or(String::new(), |(_, us)| format!(" to {}", ms(*us)));
        format!("c{client} {what} from {}{until} ms", ms(began_us))
    }
}

impl Checker for Linearizable {
    fn record(&mut self, record: &Record, _: &ClusterModel) -> CheckResult {
        if let TraceEvent::Invoke { client, .. } | TraceEvent::Reply { client, .. } = record.event
            && !self.is_over
        {
            self.history.record(record);
            (self.lines).resize(self.history.lines(), (client, record.time_us));
        }
        Ok(())
    }

    fn finish(&mut self, _: &ClusterModel) -> CheckResult {
        let history = std::mem::take(&mut self.history).finish();
        match linear::check(&history) {
            Judgement::Linearizable => Ok(()),
            Judgement::Fails(explanation) => {
                let stuck = Vec::from_iter(explanation.stuck.iter().map(|it| self.describe(it)));
                let key = explanation.key.unwrap_or_default();
                broken(format!(
                    "on k{key}, these cannot be ordered: {}",
                    stuck.join("; ")
                ))
            }
            Judgement::Undecided { configurations } => {
                broken(format!("not decided after {configurations} configurations"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    // All calls begin with (client, sequence). Requests: `put(.., key, value)`, `get(.., key)`.
    // Replies: `wrote(.., version)`, `read(.., version, value)`.
    use super::super::testing::*;
    use crate::model::verdict::Invariant::Linearizable as RULE;

    #[test]
    fn what_clients_saw_has_an_order() {
        let start = Stream::new().put(1, 1, 7, 10).get(2, 1, 7);
        start.wrote(1, 1, 5).read(2, 1, 0, 0).passes();
        start.wrote(1, 1, 5).read(2, 1, 5, 10).passes();
    }

    /// The get returns the first put's value, although the second had completed. `fresh-reads`
    /// misses this, because the store gave the second put a lower version.
    #[test]
    fn a_write_is_not_older_than_one_completed_before_it() {
        Stream::new()
            .put(1, 1, 7, 10)
            .wrote(1, 1, 5)
            .put(1, 2, 7, 11)
            .wrote(1, 2, 4)
            .get(2, 1, 7)
            .read(2, 1, 5, 10)
            .breaks_at_the_end(RULE);
    }
}
