//! Adapts the engine's Raft `Node`, with a key-value state machine, to the trait `Member`, through
//! which the simulated cluster drives any protocol.

mod message;

use std::path::Path;

use afterimage_engine::job::yield_now;
use afterimage_engine::node::{self, Node, NodeConfig, Task};
use afterimage_engine::raft::{self, Message};
use afterimage_engine::store::{Options, Store};
use afterimage_engine::{Host, Membership, Step};

use crate::kv::Kv;
use crate::member::{Answer, Error, Input, Member, Operate, Out, Start, Status};
use crate::plan::Cluster;
use crate::trace::Contents;

/// Where a node keeps its files.
pub(crate) const DIR: &str = "/raft";

pub struct Engine(Node<Kv>);

impl Engine {
    fn pass_on_outputs(&mut self, out: &mut Out<Message>) {
        for output in self.0.drain_outputs() {
            match output {
                node::Output::Send(message) => out.send(message.to, message),
                node::Output::Reply {
                    client,
                    sequence,
                    reply,
                } => out.reply(client, sequence, reply),
            }
        }
    }
}

impl Member for Engine {
    const NAME: &'static str = "raft";
    type Message = Message;
    const TASKS: usize = Task::ALL.len();

    async fn open(start: Start) -> Result<Self, Error> {
        let config = config(&start);
        let (node, _report) = Node::open(start.host, Path::new(DIR), config, Kv::new()).await?;
        Ok(Engine(node))
    }

    async fn recover(start: Start) -> Result<Contents, Error> {
        recover(start.host, store_options(&start.cluster)).await
    }

    fn handle(&mut self, input: Input<Message>, out: &mut Out<Message>) -> Result<(), Error> {
        self.0.handle(match input {
            Input::Tick => node::Input::Tick,
            Input::Message { message, .. } => node::Input::Message(message),
            Input::Request(request) => node::Input::Request(request),
        })?;
        self.pass_on_outputs(out);
        Ok(())
    }

    fn status(&self) -> Status {
        Status {
            leader: self.0.is_leader(),
            term: self.0.term(),
            commit: self.0.commit_index(),
            applied: self.0.applied_index(),
        }
    }

    fn digest(&self) -> u64 {
        self.0.machine().digest()
    }

    #[inline]
    fn has_work(&self, task: usize) -> bool {
        self.0.has_work(Task::ALL[task])
    }

    fn step(&mut self, task: usize, out: &mut Out<Message>) -> Result<Step, Error> {
        let step = self.0.step(Task::ALL[task])?;
        self.pass_on_outputs(out);
        Ok(step)
    }

    fn contents(&self) -> Result<Option<Contents>, Error> {
        Ok(Some(Contents::read(self.0.store())?))
    }

    fn operate(&mut self, ask: Operate, out: &mut Out<Message>) -> Result<Option<Answer>, Error> {
        let answer = match ask {
            Operate::Change(change) => self.0.change_membership(change)?.map(Some),
            Operate::Transfer(to) => self.0.transfer_leadership(to)?.map(|()| None),
        };
        self.pass_on_outputs(out);
        Ok(Some(answer))
    }
}

/// Opens only the store, without a node, and reads back everything in it.
pub(crate) async fn recover(host: Host, options: Options) -> Result<Contents, Error> {
    let (store, _) = Store::open(host, Path::new(DIR), options).await?;
    // The caller can cut the power here, after the recovery and before everything is read.
    yield_now().await;
    Ok(Contents::read(&store)?)
}

fn config(start: &Start) -> NodeConfig {
    let cluster = &start.cluster;
    NodeConfig {
        raft: raft::Config {
            id: start.id,
            // Empty for a node that joins later: it learns the members from a leader.
            membership: Membership::of(start.members.clone()),
            election_ticks: cluster.election_ticks,
            heartbeat_ticks: cluster.heartbeat_ticks,
            append_bytes_max: cluster.append_bytes_max as usize,
            inflight_max: cluster.inflight_max as usize,
        },
        store: store_options(cluster),
        snapshot_every: cluster.snapshot_every,
    }
}

/// The options of the engine's store, as a plan sets them.
pub(crate) fn store_options(cluster: &Cluster) -> Options {
    Options {
        segment_bytes: cluster.segment_bytes,
        cache_bytes: cluster.cache_bytes as usize,
        chunk_bytes: cluster.chunk_bytes as usize,
        trailing_entries: cluster.trailing_entries,
        commit_hint_every: cluster.commit_hint_every,
        unsynced_bytes: cluster.unsynced_bytes,
        reserve_bytes: cluster.reserve_bytes,
        ..Options::default()
    }
}
