//! Remembers which clients wait for an answer from this node, and answers them.
//!
//! The node reports each stage of a request. A command is `proposed`, then `applied`, `replaced` or
//! `skipped`. A read is `asked`, then either `refused`, or `confirmed` and answered by `serve`.
//! For a state machine that is lent, `hand_out` and `answered` take the place of `serve`.

use std::collections::{BTreeMap, VecDeque};

use crate::defensive::defensive;
use crate::ids::{Index, NodeId, Term};
use crate::knob::{Knob, Limit};
use crate::raft::ReadState;
use crate::rule::rule;

use super::request::{Output, Reply, Request};

/// The most commands and reads that wait at one node.
const WAITING_MAX: Limit<usize> = Limit(4096, Knob::WaitingCalls);
/// The most bytes in their bodies. A larger body is taken only while no other request waits.
const WAITING_BYTES_MAX: Limit<usize> = Limit(64 << 20, Knob::WaitingBytes);

/// The requests that this node took and has not answered yet.
#[derive(Debug, Default)]
pub(super) struct Clients {
    /// Commands by the position they were proposed at.
    commands: BTreeMap<(Index, Term), Waiting>,
    /// Reads for which no quorum has confirmed yet that this node leads, and those that were handed
    /// out. The key is the read's *context*: the number by which the Raft core knows it.
    reads: BTreeMap<u64, Waiting>,
    /// Confirmed reads that wait for the state machine to reach an index, by (index, context).
    confirmed: BTreeMap<(Index, u64), Waiting>,
    last_context: u64,
    /// The size of all their bodies, in bytes.
    bytes: usize,
}

#[derive(Debug)]
struct Waiting {
    client: u64,
    sequence: u64,
    /// Length of the body.
    bytes: usize,
    /// A read's body; a command's is in the log.
    query: Vec<u8>,
}

impl Waiting {
    fn new(request: &Request) -> Self {
        Waiting {
            client: request.client,
            sequence: request.sequence,
            bytes: request.body.len(),
            query: Vec::new(),
        }
    }

    fn reply(&self, reply: Reply) -> Output {
        Output::Reply {
            client: self.client,
            sequence: self.sequence,
            reply,
        }
    }
}

impl Clients {
    /// Whether one more request with a body of this size can wait here.
    pub fn has_room(&self, bytes: usize) -> bool {
        let waiting = self.commands.len() + self.reads.len() + self.confirmed.len();
        waiting == 0
            || (waiting < WAITING_MAX.get() && self.bytes + bytes <= WAITING_BYTES_MAX.get())
    }

    /// The command was proposed at this position of the log. It may still be replaced there.
    pub fn proposed(&mut self, position: (Index, Term), request: &Request) {
        self.bytes += request.body.len();
        let previous = self.commands.insert(position, Waiting::new(request));
        assert!(previous.is_none(), "an index is proposed once per term");
    }

    /// The log from `from` on is replaced or discarded. The clients that proposed entries there get
    /// `Reply::Unknown` now, because the log may never grow that long again. That is not a refusal:
    /// another member may still have such an entry, and commit it.
    pub fn replaced(&mut self, from: Index, out: &mut Vec<Output>) {
        for command in self.commands.split_off(&(from, Term(0))).into_values() {
            defensive!("waiting-command-replaced");
            self.bytes -= command.bytes;
            let refusal =
                (!rule!(ReplacedCommandsAreUnknown)).then_some(Reply::NotLeader { leader: None });
            out.push(command.reply(refusal.unwrap_or(Reply::Unknown)));
        }
    }

    pub fn next_context(&mut self) -> u64 {
        self.last_context += 1;
        self.last_context
    }

    /// Registers a read, which now waits for a quorum to confirm that this node still leads.
    pub fn asked(&mut self, context: u64, request: Request) {
        self.bytes += request.body.len();
        let mut waiting = Waiting::new(&request);
        waiting.query = request.body;
        let previous = self.reads.insert(context, waiting);
        assert!(previous.is_none(), "contexts are used once");
    }

    /// The read may be served once the entries up to `index` are applied.
    pub fn confirmed(&mut self, ReadState { context, index }: ReadState) {
        let read = self.take_read(context);
        self.confirmed.insert((index, context), read);
    }

    /// The leadership was lost before the read was confirmed.
    pub fn refused(&mut self, context: u64, leader: Option<NodeId>, out: &mut Vec<Output>) {
        let read = self.take_read(context);
        self.bytes -= read.bytes;
        out.push(read.reply(Reply::NotLeader { leader }));
    }

    fn take_read(&mut self, context: u64) -> Waiting {
        let read = self.reads.remove(&context);
        read.expect("the core answers each read once")
    }

    /// The entry at `index` was applied. The client that proposed it gets the answer. A client
    /// that proposed another entry there gets `Reply::Unknown`, because its entry was replaced.
    /// That is not a refusal: a retry may have added the same command elsewhere.
    pub fn applied(&mut self, index: Index, term: Term, answer: Reply, out: &mut Vec<Output>) {
        let mut answer = Some(answer);
        while let Some(entry) = self.commands.first_entry()
            && let (proposed_at, _) = *entry.key()
            && proposed_at <= index
        {
            let (position, command) = entry.remove_entry();
            self.bytes -= command.bytes;
            defensive!("waiting-command-skipped", position != (index, term));
            let own_answer = answer.take_if(|_| position == (index, term));
            out.push(command.reply(own_answer.unwrap_or(Reply::Unknown)));
        }
    }

    /// A snapshot replaced all entries up to `index`, so their answers are lost.
    pub fn skipped(&mut self, index: Index, out: &mut Vec<Output>) {
        self.applied(index, Term(0), Reply::Unknown, out);
    }

    /// Answers the reads that need no entry after `applied`.
    pub fn serve(
        &mut self,
        applied: Index,
        query: impl Fn(&[u8]) -> Vec<u8>,
        out: &mut Vec<Output>,
    ) {
        while let Some(entry) = self.confirmed.first_entry()
            && let (needed, _) = *entry.key()
            && needed <= applied
        {
            let read = entry.remove();
            self.bytes -= read.bytes;
            out.push(read.reply(Reply::Done(query(&read.query))));
        }
    }

    /// Whether a read needs no entry after `applied`.
    pub fn can_serve(&self, applied: Index) -> bool {
        (self.confirmed.first_key_value()).is_some_and(|((needed, _), _)| *needed <= applied)
    }

    /// Passes on the bodies of those reads, with their contexts.
    pub fn hand_out(&mut self, applied: Index, out: &mut VecDeque<(u64, Vec<u8>)>) {
        while self.can_serve(applied)
            && let Some(((_, context), mut read)) = self.confirmed.pop_first()
        {
            out.push_back((context, std::mem::take(&mut read.query)));
            self.reads.insert(context, read);
        }
    }

    /// The state machine has answered a read that was handed out.
    pub fn answered(&mut self, context: u64, answer: Vec<u8>, out: &mut Vec<Output>) {
        let read = self.take_read(context);
        self.bytes -= read.bytes;
        out.push(read.reply(Reply::Done(answer)));
    }
}

#[cfg(test)]
mod tests {
    use super::super::RequestKind;
    use super::*;

    fn request(client: u64, kind: RequestKind, body: &[u8]) -> Request {
        Request {
            client,
            sequence: 1,
            kind,
            body: body.to_vec(),
        }
    }

    /// Checks which clients are answered and how, after `run` on a node where client n proposed
    /// at (index n, term 1), for n in 1..=3.
    fn check(run: impl FnOnce(&mut Clients, &mut Vec<Output>), expected: &[(u64, Reply)]) {
        let (mut clients, mut out) = (Clients::default(), Vec::new());
        for n in 1..=3 {
            let request = request(n, RequestKind::Command, b"four");
            clients.proposed((Index(n), Term(1)), &request);
        }
        run(&mut clients, &mut out);
        let got: Vec<_> = out
            .into_iter()
            .map(|output| match output {
                Output::Reply { client, reply, .. } => (client, reply),
                Output::Send(message) => panic!("sent {message:?}"),
            })
            .collect();
        assert_eq!(got, expected);
        let reads = clients.reads.values().chain(clients.confirmed.values());
        let left = clients.commands.values().chain(reads);
        assert_eq!(clients.bytes, left.map(|waiting| waiting.bytes).sum());
    }

    fn done(answer: &[u8]) -> Reply {
        Reply::Done(answer.to_vec())
    }

    #[test]
    fn the_proposer_gets_the_answer() {
        check(
            |clients, out| {
                clients.applied(Index(1), Term(1), done(b"a"), out);
                clients.applied(Index(2), Term(1), Reply::Unknown, out);
            },
            &[(1, Reply::Done(b"a".to_vec())), (2, Reply::Unknown)],
        );
    }

    #[test]
    fn a_replaced_proposal_is_unknown() {
        check(
            |clients, out| {
                // The node leads again in term 3, and proposes at the same index.
                let again = request(9, RequestKind::Command, b"");
                clients.proposed((Index(1), Term(3)), &again);
                clients.applied(Index(1), Term(3), done(b"b"), out);
                clients.applied(Index(2), Term(4), done(b"c"), out);
            },
            &[
                (1, Reply::Unknown),
                (9, Reply::Done(b"b".to_vec())),
                (2, Reply::Unknown),
            ],
        );
    }

    #[test]
    fn proposals_in_a_replaced_suffix_are_unknown_at_once() {
        check(
            |clients, out| clients.replaced(Index(2), out),
            &[(2, Reply::Unknown), (3, Reply::Unknown)],
        );
    }

    #[test]
    fn a_snapshot_leaves_proposals_unknown() {
        check(
            |clients, out| clients.skipped(Index(2), out),
            &[(1, Reply::Unknown), (2, Reply::Unknown)],
        );
    }

    #[test]
    fn a_read_waits_for_its_index() {
        check(
            |clients, out| {
                for client in 11..=13 {
                    let context = clients.next_context();
                    clients.asked(
                        context,
                        request(client, RequestKind::Query, &[client as u8]),
                    );
                }
                let query = |body: &[u8]| body.to_vec();
                clients.serve(Index(99), query, out);
                clients.confirmed(ReadState {
                    context: 1,
                    index: Index(5),
                });
                clients.confirmed(ReadState {
                    context: 3,
                    index: Index(4),
                });
                clients.refused(2, Some(NodeId(7)), out);
                for (applied, answered) in [(3, 1), (4, 2), (5, 3)] {
                    clients.serve(Index(applied), query, out);
                    assert_eq!(out.len(), answered, "applied {applied}");
                }
            },
            &[
                (
                    12,
                    Reply::NotLeader {
                        leader: Some(NodeId(7)),
                    },
                ),
                (13, Reply::Done(vec![13])),
                (11, Reply::Done(vec![11])),
            ],
        );
    }

    #[test]
    fn waiting_requests_are_limited_in_number_and_size() {
        let mut clients = Clients::default();
        assert!(
            clients.has_room(WAITING_BYTES_MAX.get() + 1),
            "a single body"
        );
        let command = request(1, RequestKind::Command, b"x");
        clients.proposed((Index(1), Term(1)), &command);
        assert!(clients.has_room(WAITING_BYTES_MAX.get() - 1));
        assert!(!clients.has_room(WAITING_BYTES_MAX.get()));
        for n in 2..=WAITING_MAX.get() as u64 {
            assert!(clients.has_room(0));
            clients.proposed((Index(n), Term(1)), &command);
        }
        assert!(!clients.has_room(0));
        let mut out = Vec::new();
        clients.applied(Index(1), Term(1), Reply::Unknown, &mut out);
        assert!(clients.has_room(0));
    }
}
