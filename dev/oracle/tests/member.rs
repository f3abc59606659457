//! Runs tikv's raft-rs in the simulated cluster, as an example of a `Member` (`docs/protocol.md`).
//! The simulator provides `Journal`, an append-only file, and `Service`, the state machine that its
//! clients use. To test your own state machine, put it in place of `Service`.

use afterimage_sim::Campaign;
use afterimage_sim::member::*;
use protobuf::Message as _;
use raft::eraftpb::{self, Entry, HardState};
use raft::storage::MemStorage;
use raft::{Config, RawNode, StateRole};
use slog::{Discard, Logger, o};

/// A journal record: new entries, and the hard state if it changed, each encoded as protobuf.
type Record = (Vec<Vec<u8>>, Option<Vec<u8>>);

#[derive(Debug, Clone)]
struct Message(eraftpb::Message);

impl Wire for Message {
    fn bytes(&self) -> u64 {
        self.0.compute_size().into()
    }
}

struct Tikv {
    node: RawNode<MemStorage>,
    journal: Journal<Record>,
    applied: Index,
    service: Service,
    syncs: bool,
}

const NEVER_SYNCS: &str = "never-syncs";

impl Member for Tikv {
    const NAME: &'static str = "tikv";
    type Message = Message;
    const MUTANTS: &'static [MutantInfo] = &[MutantInfo::of_member(
        NEVER_SYNCS,
        "its log is never synced",
    )];

    async fn open(start: Start) -> Result<Self, Error> {
        let (journal, records) = Journal::<Record>::open(&start.host.fs, "/raft")?;
        let voters: Vec<u64> = start.members.iter().map(|id| id.0).collect();
        let storage = MemStorage::new_with_conf_state((voters, Vec::new()));
        for (entries, hard_state) in records {
            for entry in entries {
                storage.wl().append(&[Entry::parse_from_bytes(&entry)?])?;
            }
            if let Some(hard_state) = hard_state {
                let hard_state = HardState::parse_from_bytes(&hard_state)?;
                storage.wl().set_hardstate(hard_state);
            }
        }
        let ticks = start.cluster.election_ticks as usize;
        let election_timeout = ticks + start.host.env.random() as usize % ticks;
        let config = Config {
            id: start.id.0,
            election_tick: ticks,
            heartbeat_tick: start.cluster.heartbeat_ticks as usize,
            // A range of one value, so that raft-rs's own randomness has no effect.
            min_election_tick: election_timeout,
            max_election_tick: election_timeout + 1,
            // The defaults of raft-rs cause a message storm on a network that reorders.
            max_size_per_msg: start.cluster.append_bytes_max,
            max_inflight_msgs: start.cluster.inflight_max as usize,
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        Ok(Tikv {
            node: RawNode::new(&config, storage, &Logger::root(Discard, o!()))?,
            journal,
            applied: Index(0),
            service: Service::default(),
            syncs: !start.has(NEVER_SYNCS),
        })
    }

    fn handle(&mut self, input: Input<Message>, out: &mut Out<Message>) -> Result<(), Error> {
        match input {
            Input::Tick => drop(self.node.tick()),
            Input::Message { message, .. } => self.node.step(message.0)?,
            Input::Request(request) if self.leads() => {
                let command = Command::from(&request);
                // If raft-rs drops the proposal, the client retries.
                self.node.propose(Vec::new(), command.to_vec()).ok();
            }
            Input::Request(request) => {
                let leader = Some(self.node.raft.leader_id).filter(|id| *id > 0);
                out.refuse(&request, leader.map(NodeId));
            }
        }
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            send(ready.take_messages(), out);
            self.apply(&ready.take_committed_entries(), out);
            self.save(ready.entries(), ready.hs())?;
            send(ready.take_persisted_messages(), out);
            let mut light = self.node.advance(ready);
            send(light.take_messages(), out);
            self.apply(&light.take_committed_entries(), out);
            self.node.advance_apply();
        }
        Ok(())
    }

    fn status(&self) -> Status {
        Status {
            leader: self.leads(),
            term: Term(self.node.raft.term),
            commit: Index(self.node.raft.raft_log.committed),
            applied: self.applied,
        }
    }

    fn digest(&self) -> u64 {
        self.service.digest()
    }
}

impl Tikv {
    fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    fn apply(&mut self, entries: &[Entry], out: &mut Out<Message>) {
        let leads = self.leads();
        for entry in entries {
            self.applied = Index(entry.index);
            let command = Command::from(&entry.data[..]);
            let replies = leads.then_some(&mut *out); // only the leader answers the client
            self.service.apply(self.applied, &command, replies);
        }
    }

    fn save(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> Result<(), Error> {
        if entries.is_empty() && hard_state.is_none() {
            return Ok(());
        }
        let bytes = entries.iter().map(|entry| entry.write_to_bytes());
        let state = hard_state.map(|hard_state| hard_state.write_to_bytes());
        let record = (bytes.collect::<Result<_, _>>()?, state.transpose()?);
        self.journal.append(&record)?;
        if self.syncs {
            self.journal.sync()?;
        }
        let mut storage = self.node.store().wl();
        storage.append(entries)?;
        if let Some(hard_state) = hard_state {
            storage.set_hardstate(hard_state.clone());
        }
        Ok(())
    }
}

fn send(messages: Vec<eraftpb::Message>, out: &mut Out<Message>) {
    for message in messages {
        out.send(NodeId(message.to), Message(message));
    }
}

#[test]
fn it_survives() {
    Campaign::new().run::<Tikv>().assert();
}

#[test]
fn without_syncs_it_loses_what_it_acknowledged() {
    let lazy = Campaign::new().mutant(NEVER_SYNCS).run::<Tikv>();
    let failure = lazy.failure.expect("it never syncs");
    // The failing plan has been shrunk to a few steps.
    assert!(failure.plan.steps.len() <= 4, "{failure}");
}
