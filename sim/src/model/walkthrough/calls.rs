//! Which received message made a member send, answer or lead. The records alone do not say: ticks
//! and the arrivals of requests are not among them.

use std::collections::BTreeMap;

use afterimage_host::NodeId;

use super::events::Walkthrough;
use crate::model::trace::{Record, TraceEvent};

/// All numbers are indexes of events.
#[derive(Debug, Clone, Default)]
pub(crate) struct Calls {
    /// For each member, the delivery that its latest call handled. The outputs of a call leave
    /// before the next one begins.
    handling: BTreeMap<NodeId, Option<usize>>,
    /// The first answer to each request, by client and sequence number, until the client has it.
    under_way: BTreeMap<(u64, u64), Output>,
    /// For each event that a call caused: a message sent, a leadership, or a client's answer.
    pub outputs: BTreeMap<usize, Output>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Output {
    pub node: NodeId,
    /// The number of events before it left the member. An answer is recorded when it arrives.
    pub left_at: usize,
    /// The delivery that the call handled, if it handled one.
    pub caused_by: Option<usize>,
}

impl Calls {
    fn output(&self, node: NodeId, left_at: usize) -> Output {
        Output {
            node,
            left_at,
            caused_by: self.handling.get(&node).copied().flatten(),
        }
    }

    /// Follows the record that becomes event number `at`.
    pub fn record(&mut self, at: usize, record: &Record) {
        let output = match (&record.event, record.node) {
            (TraceEvent::Sent(_) | TraceEvent::Leads { .. }, Some(node)) => {
                Some(self.output(node, at))
            }
            (
                &TraceEvent::Reply {
                    client, sequence, ..
                },
                _,
            ) => self.under_way.remove(&(client, sequence)),
            _ => None,
        };
        self.outputs.extend(output.map(|output| (at, output)));
    }
}

impl Walkthrough {
    /// A member is called. If it is to handle a message, the last event is its delivery.
    pub fn call(&mut self, node: NodeId, handles_message: bool) {
        let delivery = self.events.len().checked_sub(1).filter(|_| handles_message);
        self.calls.handling.insert(node, delivery);
    }

    /// A member tells a client that its request is done.
    pub fn answer(&mut self, node: NodeId, request: (u64, u64)) {
        let output = self.calls.output(node, self.events.len());
        self.calls.under_way.entry(request).or_insert(output);
    }
}
