//! The calls that wait until a quorum confirms this leader, and its state machine has reached the
//! commit index. All that arrive together share one empty read of the node.

use std::collections::BTreeMap;

use afterimage_engine::node::{Request, RequestKind};

use super::queue::{OVERLOADED, Queue};
use crate::call::{Answer, READ_CLIENT};
use crate::caller::Caller;
use crate::{Config, rt};

/// So many empty reads are under way at once, which leaves the node's places to the commands.
const UNDER_WAY_MAX: usize = 8;

pub struct Confirmations {
    unasked: Queue<Caller>,
    /// By the sequence number of their empty read.
    asked: BTreeMap<u64, Vec<Caller>>,
    last_sequence: u64,
}

impl Confirmations {
    pub fn new(config: &Config) -> Self {
        Confirmations {
            unasked: Queue::new(config),
            asked: BTreeMap::new(),
            last_sequence: 0,
        }
    }

    pub fn add(&mut self, caller: Caller) {
        let bytes = caller.query.as_ref().map_or(0, Vec::len);
        let now = rt::now();
        let time_left = caller.time_left(now);
        if let Err(caller) = self.unasked.push(caller, bytes, time_left, now) {
            caller.turn_away(OVERLOADED);
        }
    }

    /// The read that the node is to get now. It begins after each of its calls has arrived.
    pub fn release(&mut self) -> Option<Request> {
        if self.unasked.is_empty() || self.asked.len() >= UNDER_WAY_MAX {
            return None;
        }
        self.last_sequence += 1;
        (self.asked).insert(self.last_sequence, self.unasked.drain());
        Some(Request {
            client: READ_CLIENT,
            sequence: self.last_sequence,
            kind: RequestKind::Query,
            body: Vec::new(),
        })
    }

    /// The callers of a read that the node has answered, unless they were dismissed.
    pub fn finish(&mut self, sequence: u64) -> Vec<Caller> {
        self.asked.remove(&sequence).unwrap_or_default()
    }

    pub fn tick(&mut self) {
        for caller in self.unasked.tick(Caller::time_left, rt::now()) {
            caller.turn_away(OVERLOADED);
        }
    }

    pub fn dismiss(&mut self, answer: &Answer) {
        let asked = std::mem::take(&mut self.asked).into_values().flatten();
        for caller in asked.chain(self.unasked.drain()) {
            let _ = caller.send(answer.clone());
        }
    }
}
