//! One adapter: its nodes, its open requests and the final reads that it still has to make.

use std::collections::{BTreeMap, VecDeque};

use afterimage_disk::rng::{SimRng, hash};
use afterimage_history::DataModel;
use afterimage_host::NodeId;
use serde_json::Value;

use super::floods::Flood;
use crate::generate::requests::Request;
use crate::model::excerpt;
use crate::run::adapter_lines::{Answer, Sent};
use crate::run::surroundings::{ProgramWorld, hardware};

const REQUEST_CHARS_MAX: usize = 200;

/// Why a request is made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::run) enum Purpose {
    Load,
    /// A read that shows whether the copies agree yet.
    Poll,
    /// A final read that some adapter must get through.
    Required,
    /// A final read that its node must answer. The adapter repeats it until then.
    Owed,
    /// A final read that this adapter tries once.
    Optional,
}

impl Purpose {
    pub fn is_final(self) -> bool {
        matches!(self, Purpose::Required | Purpose::Owed | Purpose::Optional)
    }
}

pub(super) struct Adapter {
    pub id: NodeId,
    pub nodes: Vec<u8>,
    /// By their IDs. Only a flood has more than one.
    pub open: BTreeMap<u64, (Sent, Purpose)>,
    /// It begins once no request is open.
    pub next_flood: Option<Flood>,
    /// The timeout of the open requests, or else the time of the next request.
    pub due_us: u64,
    /// How often it has exited since its last answer.
    pub exits: u32,
    pub optional_reads: VecDeque<Request>,
    pub owed_reads: VecDeque<Request>,
    /// Its latest operation did not succeed.
    pub is_failing: bool,
    pub has_failed_last_read: bool,
    /// A read of a key from before the end of the faults, until it succeeds. The load seldom asks for those.
    pub read_to_repeat: Option<Request>,
    /// It is drawn once for each outage of the adapter's node.
    only_reads: Option<bool>,
}

impl Adapter {
    pub fn new(id: NodeId, nodes: Vec<u8>) -> Self {
        Adapter {
            id,
            nodes,
            open: BTreeMap::new(),
            next_flood: None,
            due_us: 0,
            exits: 0,
            optional_reads: VecDeque::new(),
            owed_reads: VecDeque::new(),
            is_failing: false,
            has_failed_last_read: false,
            read_to_repeat: None,
            only_reads: None,
        }
    }

    fn only_node(&self) -> Option<NodeId> {
        match self.nodes[..] {
            [node] => Some(NodeId(node.into())),
            _ => None,
        }
    }

    /// A request for a paused node is mostly sent just before it goes on. A read then begins after the
    /// successor's writes, and no client has given up yet.
    pub fn awaited_resumption(&self, world: &ProgramWorld) -> Option<u64> {
        let until_us = hardware(world, self.only_node()?).paused_until_us;
        // The request may need a new connection first.
        let send_us = until_us.saturating_sub(8 * world.plan.net.latency_us_max);
        let is_patient = !hash(&[world.plan.seed, until_us]).is_multiple_of(4);
        (send_us > world.now_us && is_patient).then_some(send_us)
    }

    /// A write at a node that is cut off hangs, and no read would then show whether the node is stale.
    /// So in half of such outages, the adapter only reads.
    pub fn decide_to_only_read(&mut self, world: &ProgramWorld, rng: &mut SimRng) -> bool {
        let Some(node) = self.only_node() else {
            return false;
        };
        let nodes = world.ids();
        let mut peers = nodes.iter().filter(|peer| **peer != node);
        let is_cut_off = nodes.len() > 1 && peers.all(|peer| world.net.is_disturbed((*peer, node)));
        let is_apart = is_cut_off || hardware(world, node).paused_until_us > world.now_us;
        let draw = rng.below(2) == 0;
        self.only_reads = is_apart.then(|| self.only_reads.unwrap_or(draw));
        self.only_reads == Some(true)
    }

    /// Those of its nodes that are switched on, unless none is.
    pub fn preferred_nodes(&self, world: &ProgramWorld) -> Vec<u8> {
        let is_on = |number: &u8| world.active().any(|id| id.0 == u64::from(*number));
        let mut nodes = self.nodes.clone();
        if nodes.iter().any(is_on) {
            nodes.retain(is_on);
        }
        nodes
    }

    pub fn is_busy(&self) -> bool {
        !self.open.is_empty()
    }

    /// Returns the ID of the request too. The error completes "a bad answer".
    pub fn read_answer(&self, line: &str, model: DataModel) -> Result<(u64, Answer), String> {
        let Some((first, _)) = self.open.values().next() else {
            return Err("without a request".to_owned());
        };
        let about = |sent: &Sent, why: String| {
            let request = excerpt(sent.line().trim_end(), REQUEST_CHARS_MAX);
            format!("to {request} ({why})")
        };
        let fields: Value =
            serde_json::from_str(line).map_err(|it| about(first, it.to_string()))?;
        let sent = match fields["id"].as_u64().and_then(|id| self.open.get(&id)) {
            _ if first.id == 0 => first,
            Some((sent, _)) => sent,
            None => {
                return Err(about(
                    first,
                    "it lacks the `id` of an open request".to_owned(),
                ));
            }
        };
        let answer = sent.answer(fields, model).map_err(|why| about(sent, why))?;
        Ok((sent.id, answer))
    }
}
