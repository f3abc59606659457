//! Draws the episode that tests a cluster file's `available_within`.

use afterimage_sim::generate::script::{apart, side_of};
use afterimage_sim::plan::{Action, Handling, MessageKind, Side, Target};

use super::episodes::Episodes;
use crate::model::Fault;

/// What a client with its own workload is taken to wait for an answer.
const CLIENT_TIMEOUT_MS: u64 = 5000;
const STEP_MS_MAX: u64 = 1_800_000;

impl Episodes {
    /// A fault of one node that lasts until the others have had their time to go on without it.
    pub fn outlast(&mut self) -> u64 {
        let limit_ms = self.cluster.available_within_ms.unwrap_or(0);
        let timeout_ms = self.cluster.adapters.as_ref().map(|it| it.timeout_ms);
        let for_ms =
            (limit_ms + 2 * timeout_ms.unwrap_or(CLIENT_TIMEOUT_MS) + 1000).min(STEP_MS_MAX);
        let target = if self.one_in(4) {
            Target::Node(self.some_nodes(1)[0])
        } else {
            Target::Leader
        };
        let (side, other) = (side_of(target), Side::Nodes(self.some_nodes(1)));
        let all = Side::Nodes(self.some_nodes(u32::MAX));
        let lose = |from, to| Action::Filter {
            from,
            to,
            kind: MessageKind::ANY,
            handling: Handling::Lose,
            for_ms,
        };
        // A leader that hears nobody is the hardest case, because the others still hear it.
        let (deaf, down_ms) = (lose(all, Some(side.clone())), for_ms);
        let mut faults = vec![
            (Fault::Partition, deaf.clone()),
            (Fault::Partition, deaf),
            (Fault::Partition, lose(side.clone(), None)),
            (Fault::Partition, lose(side.clone(), Some(other))),
            (Fault::Partition, apart(side, for_ms)),
            (Fault::Kill, Action::Kill { target, down_ms }),
            (Fault::Pause, Action::Pause { target, for_ms }),
        ];
        // Each plan needs this episode, whatever its other episodes leave out.
        let nodes = self.cluster.nodes();
        faults.retain(|(class, _)| self.cluster.faults.contains(class) && class.fits(nodes));
        if faults.is_empty() {
            return 0;
        }
        let (_, action) = self.rng.pick(&faults).clone();
        self.push(action);
        for_ms
    }
}
