//! Finds the line with which a node has replied before it had synced a write.
//!
//! The simulator does not know the protocol, so it can't read which message is a reply. It names a line only if all of
//! this holds for one of the successful operations that show the violation:
//!
//! - During the operation, the node has read from a connection, made the write, and then sent on that connection.
//! - The connection leads to the client. If another node has answered the client, it leads to that node.
//! - All that the node has sent to that machine, from the write to the end of the operation, came from one line.

use afterimage_history::Done;
use afterimage_host::NodeId;

use super::whole_trace::WholeTrace;
use crate::model::{Contact, GuestRole, LineKind, SendCall, UnsyncedCall};

/// A successful operation of a client.
struct Operation {
    client: GuestRole,
    answerer: NodeId,
    invoked_us: u64,
    ended_us: u64,
}

/// The line of a reply that has followed one of the call's writes.
pub(super) fn reply_line<'a>(trace: &WholeTrace<'a>, call: &UnsyncedCall) -> Option<&'a str> {
    let history = trace.history_lines();
    let mut operations = trace.programs.conflict.ends.iter().filter_map(|line| {
        let (_, end) = history.get(line)?;
        let LineKind::History {
            invoked,
            done: Some(Done::Ok),
            actors,
            ..
        } = &end.kind
        else {
            return None;
        };
        let Contact::AnsweredBy(answerer) = actors.contact else {
            return None;
        };
        Some(Operation {
            client: end.role,
            answerer,
            invoked_us: history.get(invoked)?.1.time_us,
            ended_us: end.time_us,
        })
    });
    let sends = trace.programs.sends.iter();
    let sends = Vec::from_iter(sends.filter(|send| send.time_us <= call.cut_us));
    operations.find_map(|operation| {
        let during = operation.invoked_us..operation.ended_us;
        let mut writes_us = call.times_us.iter().filter(|time| during.contains(time));
        writes_us.find_map(|write_us| only_reply(&operation, call.node, *write_us, &sends))
    })
}

fn only_reply<'a>(
    operation: &Operation,
    node: NodeId,
    write_us: u64,
    sends: &[&'a SendCall],
) -> Option<&'a str> {
    let receiver = if operation.answerer == node {
        operation.client
    } else {
        GuestRole::Node(operation.answerer.0 as u8)
    };
    let mut later = sends.iter().filter(|send| {
        (send.node, send.to) == (node, receiver)
            && (write_us..=operation.ended_us).contains(&send.time_us)
    });
    let reply = later.clone().find(|send| {
        let is_asked = |asked_us| (operation.invoked_us..=write_us).contains(&asked_us);
        send.time_us > write_us && send.asked_us.is_some_and(is_asked)
    })?;
    (reply.line.as_deref()).filter(|_| later.all(|send| send.line == reply.line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_named_only_if_no_other_can_have_replied() {
        const CLIENT: GuestRole = GuestRole::Client(1);
        const PEER: GuestRole = GuestRole::Node(2);
        // The operation lasts from 10 to 30, and n1 writes at 20. A send has its receiver, its time, that of the
        // request, and its line.
        let reply = (CLIENT, 25, Some(15), Some("a"));
        for (answerer, sends, expected) in [
            (1, vec![reply], Some("a")),
            (1, vec![reply, (CLIENT, 26, None, Some("a"))], Some("a")),
            (1, vec![reply, (PEER, 26, None, Some("b"))], Some("a")),
            (1, vec![reply, (CLIENT, 31, None, Some("b"))], Some("a")),
            (1, vec![reply, (CLIENT, 26, None, Some("b"))], None),
            (1, vec![reply, (CLIENT, 26, None, None)], None),
            (1, vec![(CLIENT, 19, Some(15), Some("a"))], None),
            (1, vec![(CLIENT, 25, Some(9), Some("a"))], None),
            (1, vec![(CLIENT, 25, Some(21), Some("a"))], None),
            (2, vec![reply], None),
            (2, vec![(PEER, 25, Some(15), Some("b"))], Some("b")),
            (2, vec![(PEER, 25, None, Some("heartbeat"))], None),
        ] {
            let operation = Operation {
                client: CLIENT,
                answerer: NodeId(answerer),
                invoked_us: 10,
                ended_us: 30,
            };
            let calls = sends.iter().map(|&(to, time_us, asked_us, line)| SendCall {
                node: NodeId(1),
                to,
                time_us,
                asked_us,
                line: line.map(Into::into),
            });
            let calls = Vec::from_iter(calls);
            let line = only_reply(&operation, NodeId(1), 20, &Vec::from_iter(&calls));
            assert_eq!(line, expected, "{sends:?}");
        }
    }
}
