//! Turns the requests and replies of a run into a client history, which `linear` can check. The
//! recorder calls `record` for each record, then `finish`. As in Jepsen, an operation ends as `ok`,
//! `fail` (no effect) or `info` (effect unknown), and a *process* is a sequential client.

use std::collections::BTreeMap;

use afterimage_host::Reply;

use super::{Record, TraceEvent};
use crate::linear::{self, Call, Done, Model};
use crate::model::kv::{Answer, Operation};

/// A history for the model `kv`: a key that was never written reads as `""`.
///
/// Only `Reply::Done` completes an operation: after a refusal or a timeout the client may retry
/// with the same sequence number. If the client moves on or the run ends first, a read ends as
/// `fail` and a write as `info`. That write may still take effect, and a process has only one
/// operation at a time, so the client continues as a new process.
#[derive(Debug, Clone, Default)]
pub struct History {
    operations: Vec<linear::Operation>,
    /// The number of beginnings and ends so far: each is a line of the history.
    events: usize,
    clients: BTreeMap<u64, Client>,
    processes: u64,
}

#[derive(Debug, Clone)]
struct Client {
    process: u64,
    /// The sequence number of the pending operation, and its index in `operations`.
    pending: Option<(u64, usize)>,
}

impl History {
    pub fn record(&mut self, record: &Record) {
        match &record.event {
            TraceEvent::Invoke {
                client,
                sequence,
                operation,
                ..
            } => self.invoke(*client, *sequence, operation),
            TraceEvent::Reply {
                client,
                sequence,
                reply: Reply::Done(body),
            } => self.done(*client, *sequence, body),
            _ => {}
        }
    }

    pub fn lines(&self) -> usize {
        self.events
    }

    /// The whole history, at the end of the run.
    pub fn finish(mut self) -> linear::History {
        let clients: Vec<u64> = self.clients.keys().copied().collect();
        for client in clients {
            self.abandon_pending(client);
        }
        linear::History {
            model: Model::Kv,
            operations: self.operations,
            lines: self.events,
        }
    }

    fn invoke(&mut self, client: u64, sequence: u64, operation: &Operation) {
        let pending = self.clients.get(&client).and_then(|c| c.pending.as_ref());
        if pending.is_some_and(|(s, _)| *s == sequence) {
            return; // the client tries again
        }
        self.abandon_pending(client);
        let process = match self.clients.get(&client) {
            Some(known) => known.process,
            None => self.new_process(),
        };
        let (key, call) = match operation {
            Operation::Put { key, value } => {
                let value = value.to_string();
                (key, Call::Write { value })
            }
            Operation::Get { key } => (key, Call::Read { seen: None }),
        };
        let pending = Some((sequence, self.operations.len()));
        self.clients.insert(client, Client { process, pending });
        self.events += 1;
        self.operations.push(linear::Operation {
            process: process.to_string(),
            key: Some(key.to_string()),
            call,
            invoked: self.events,
            ended: None,
        });
    }

    fn done(&mut self, client: u64, sequence: u64, body: &[u8]) {
        let Some(known) = self.clients.get_mut(&client) else {
            return;
        };
        // An answer that comes after the client went on changes nothing.
        let Some((_, index)) = known.pending.take_if(|(s, _)| *s == sequence) else {
            return;
        };
        if let Call::Read { seen } = &mut self.operations[index].call {
            *seen = Some(read_value(body));
        }
        self.end(index, Done::Ok);
    }

    fn abandon_pending(&mut self, client: u64) {
        let Some(known) = self.clients.get_mut(&client) else {
            return;
        };
        let Some((_, index)) = known.pending.take() else {
            return;
        };
        if let Call::Read { .. } = self.operations[index].call {
            self.end(index, Done::Fail);
        } else {
            self.end(index, Done::Info);
            let process = self.new_process();
            let pending = None;
            self.clients.insert(client, Client { process, pending });
        }
    }

    fn end(&mut self, index: usize, done: Done) {
        self.events += 1;
        self.operations[index].ended = Some((self.events, done));
    }

    fn new_process(&mut self) -> u64 {
        self.processes += 1;
        self.processes - 1
    }
}

/// The value in the answer to a get. Version 0 means that the key was never written.
fn read_value(body: &[u8]) -> String {
    match Answer::decode(body) {
        Some(Answer::Get { version: 0, .. }) => String::new(),
        Some(Answer::Get { value, .. }) => value.to_string(),
        // A malformed answer. The checker `fresh-reads` fails the run for it.
        _ => format!("an answer of {} bytes", body.len()),
    }
}
