//! Checks the data of each snapshot against the committed commands. Members rarely save at the same
//! index, so comparing their snapshots with each other would test few of them.

use std::collections::BTreeMap;

use afterimage_engine::node::StateMachine;
use afterimage_engine::{EntryId, Event, Index, NodeId};
use afterimage_sim::check::{Checked, Checker, ClusterModel, Exemption, Fact, Observation};
use afterimage_sim::kv::{self, Kv, Operation};
use afterimage_sim::report::Finding;
use afterimage_sim::trace::{Record, TraceEvent};
use afterimage_sim::verdict::RuleId;

use crate::check::EngineFact;
use crate::check::on_disk::stored::{StoredSnapshot, number};

#[derive(Default, Clone)]
pub struct SnapshotState {
    /// The put that a member is handling. If the member appends an entry meanwhile, that is the put.
    handled: Option<(NodeId, Put)>,
    proposed: BTreeMap<EntryId, Put>,
    /// The state as of the last snapshot that was checked. The next one is usually a little later.
    expected: State,
}

#[derive(Clone, Copy)]
struct Put {
    client: u64,
    sequence: u64,
    key: u32,
    value: u64,
}

#[derive(Default, Clone)]
struct State {
    index: Index,
    /// For each key, the index and the value of the last put.
    values: BTreeMap<u32, [u64; 2]>,
    /// For each client, the sequence number and the index of the last put.
    sessions: BTreeMap<u64, [u64; 2]>,
    has_repetitions: bool,
}

impl Checker for SnapshotState {
    #[inline(always)]
    fn observe(&mut self, seen: Observation, _: &ClusterModel) -> Checked {
        match seen {
            Observation::Fact(id, Fact::Request(request), _) => {
                let (client, sequence) = (request.client, request.sequence);
                self.handled = match Operation::of(request) {
                    Some(Operation::Put { key, value }) => Some((
                        id,
                        Put {
                            client,
                            sequence,
                            key,
                            value,
                        },
                    )),
                    _ => None,
                };
            }
            Observation::Record(Record {
                node,
                event: TraceEvent::Engine(Event::Appended { entries }),
                ..
            }) => {
                let own = self.handled.take().filter(|(id, _)| Some(*id) == *node);
                self.proposed.extend(
                    entries
                        .first()
                        .zip(own)
                        .map(|(entry, (_, put))| (*entry, put)),
                );
            }
            Observation::Fact(_, Fact::Replies(..), _)
            | Observation::Record(Record {
                event: TraceEvent::Boot { .. },
                ..
            }) => self.handled = None,
            Observation::Exemption(Exemption::LossAccepted { .. }) => {
                self.expected = State::default();
            }

            _ => {}
        }
        Ok(())
    }
}

impl SnapshotState {
    pub fn learn(&mut self, id: NodeId, fact: EngineFact, model: &ClusterModel) -> Checked {
        let EngineFact::HasSnapshot {
            stored: Some(stored),
            sessions_max,
            ..
        } = fact
        else {
            return Ok(());
        };
        self.check(stored, sessions_max as usize, model)
            .map_err(|what| {
                let detail = format!("n{id} stores a snapshot up to {} that {what}", stored.end);
                Finding::of_node(id, RuleId::SnapshotState, detail).into()
            })
    }

    fn check(
        &mut self,
        stored: &StoredSnapshot,
        sessions_max: usize,
        model: &ClusterModel,
    ) -> Result<(), String> {
        let (end, expected) = (stored.end, &mut self.expected);
        if model.committed.get(end.index).map(|it| it.entry.term) != Some(end.term) {
            return Err("ends with an entry which is not committed".to_owned());
        }
        if expected.index > end.index {
            *expected = State::default();
        }
        while expected.index < end.index {
            expected.index = expected.index.next();
            let committed = model.committed.get(expected.index);
            if let Some(put) = committed.and_then(|it| self.proposed.get(&it.entry)) {
                expected.apply(put);
            }
        }
        let (sessions, values) = decode(&stored.data).ok_or("can't be decoded")?;
        let remembered = expected.sessions.len().min(sessions_max);
        if sessions.len() != remembered {
            return Err(format!(
                "remembers {} clients instead of {remembered}",
                sessions.len()
            ));
        }
        // A node that forgets clients may rightly apply a late put of one.
        if expected.has_repetitions && remembered < expected.sessions.len() {
            return Ok(());
        }
        if let Some((client, _)) = sessions
            .iter()
            .find(|(id, it)| expected.sessions.get(id) != Some(it))
        {
            return Err(format!(
                "does not have the last put of c{client} in its session"
            ));
        }
        let forgotten = expected
            .sessions
            .iter()
            .filter(|(id, _)| !sessions.contains_key(id));
        if forgotten.map(|(_, [_, index])| index).max()
            > sessions.values().map(|[_, index]| index).min()
        {
            return Err("has forgotten another client than the least recent one".to_owned());
        }
        let is_stored = |key: u32, slot: &[u64; 2]| {
            values.query(&kv::encode(&Operation::Get { key }, 0).1)
                == slot.map(u64::to_le_bytes).as_flattened()
        };
        match expected
            .values
            .iter()
            .find(|(key, slot)| !is_stored(**key, slot))
        {
            Some((key, [index, _])) => {
                Err(format!("lacks the value that entry {index} gave key {key}"))
            }
            None if values.keys() > expected.values.len() => {
                Err("has a key of a later entry".to_owned())
            }
            None => Ok(()),
        }
    }
}

impl State {
    fn apply(&mut self, put: &Put) {
        let session = self.sessions.entry(put.client).or_default();
        if put.sequence > session[0] {
            *session = [put.sequence, self.index.0];
            self.values.insert(put.key, [self.index.0, put.value]);
        } else {
            self.has_repetitions = true;
        }
    }
}

/// A session is its client, sequence number, last use and answer. A put's answer is its index.
fn decode(data: &[u8]) -> Option<(BTreeMap<u64, [u64; 2]>, Kv)> {
    let (table, values) = kv::of_node_snapshot(data)?;
    let session = |it| Some((number(it, 0)?, [number(it, 8)?, number(it, 32)?]));
    Some((
        table.chunks(40).map(session).collect::<Option<_>>()?,
        values,
    ))
}

#[cfg(test)]
mod tests {
    use afterimage_engine::node::Request;
    use afterimage_engine::repair::Position;
    use afterimage_engine::{Role, Term};

    use super::super::testing::*;
    use super::*;

    /// c1 has put 1 and then 2. The snapshot ends at `end`, and has the state of other indexes.
    fn stores(end: u64, value_of: u64, session_of: u64) -> Observed {
        let put = |value| kv::encode(&Operation::Put { key: 0, value }, 0);
        let mut run = new_store()
            .hard_state(1, 1, Some(1))
            .role(1, 1, Role::Leader)
            .observed_by_engine();
        for sequence in 1..=2 {
            let (kind, body) = put(sequence);
            run = run
                .fact(
                    1,
                    Fact::Request(&Request {
                        client: 1,
                        sequence,
                        kind,
                        body,
                    }),
                )
                .then(|it| {
                    it.append(1, &format!("1/{sequence}"))
                        .durable(1, sequence)
                        .committed(1, sequence, 1)
                });
        }
        let mut data = [40, 1, 1, session_of, session_of, 8, session_of]
            .map(u64::to_le_bytes)
            .concat();
        let mut values = Kv::new();
        values.apply(Index(value_of), &put(value_of).1);
        values.snapshot().read(&mut data, usize::MAX);
        let end = Position::new(Term(1), Index(end));
        run.learns(
            1,
            EngineFact::HasSnapshot {
                end,
                stored: Some(&StoredSnapshot { end, data }),
                sessions_max: 9,
            },
        )
    }

    #[test]
    fn a_snapshot_has_exactly_the_commands_up_to_its_end() {
        stores(1, 1, 1).passes();
        stores(2, 2, 2).passes();
        for (end, value_of, session_of) in [(1, 2, 1), (2, 1, 2), (1, 1, 2), (2, 2, 1), (3, 2, 2)] {
            stores(end, value_of, session_of).breaks("snapshot-state");
        }
    }
}
