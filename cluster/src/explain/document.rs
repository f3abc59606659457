//! Adds the programs' logs, packets and history to the simulator's JSON document (`docs/internals/events.md`).
//!
//! An event refers to another by its index. The lines are numbered after all events of the simulator, but the
//! document has both in the order of time, so each reference must follow its event to the new place.

use std::collections::BTreeMap;

use afterimage_history::Done;
use afterimage_sim::report::RunReport;
use afterimage_sim::walkthrough::Story;
use serde::Serialize;
use serde_json::{Value, json};

use super::whole_trace::WholeTrace;
use crate::model::{Contact, GuestRole, LineKind, ProgramLine};

/// The keys with which the simulator's own events refer to others.
const SIMULATOR_REFERENCES: [&str; 4] = ["end", "msg", "ask", "ans"];

/// A line of a program, as an event of the document.
#[derive(Serialize)]
struct LineEvent<'a> {
    #[serde(flatten)]
    kind: EventKind<'a>,
    #[serde(rename = "t")]
    time_us: u64,
    #[serde(rename = "x")]
    text: String,
    #[serde(flatten)]
    lane: Lane,
}

#[derive(Serialize)]
#[serde(tag = "k", rename_all = "lowercase")]
enum EventKind<'a> {
    Log,
    Packet,
    Invoke {
        #[serde(flatten)]
        operation: Operation<'a>,
        #[serde(rename = "ans", skip_serializing_if = "Option::is_none")]
        reply: Option<Place>,
    },
    Reply {
        #[serde(flatten)]
        operation: Operation<'a>,
        #[serde(rename = "ask")]
        invocation: Place,
        ok: bool,
    },
}

#[derive(Serialize)]
struct Operation<'a> {
    /// The line of the history in which it was invoked.
    #[serde(rename = "s")]
    invoked: usize,
    text: &'a str,
    process: &'a str,
    /// The node that an adapter was told to ask.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<u8>,
    #[serde(flatten)]
    answerer: Option<Answerer>,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Answerer {
    By(u64),
    ByOneOf(Vec<u64>),
}

#[derive(Serialize)]
enum Lane {
    #[serde(rename = "n")]
    Node(u8),
    /// It counts from 1.
    #[serde(rename = "c")]
    Client(Option<usize>),
}

/// The index of an event in the finished document.
#[derive(Clone, Copy, Serialize)]
struct Place(usize);

/// The place of each event and line, by its number in the whole trace.
struct Places(Vec<Place>);

impl Places {
    fn of_order(order: &[usize]) -> Self {
        let mut places = vec![Place(0); order.len()];
        for (place, number) in order.iter().enumerate() {
            places[*number] = Place(place);
        }
        Places(places)
    }

    fn of(&self, number: usize) -> Place {
        self.0[number]
    }

    /// For a reference that the simulator has written. It may be null.
    fn renumber(&self, reference: &mut Value) {
        if let Some(number) = reference.as_u64() {
            *reference = json!(self.of(number as usize));
        }
    }
}

/// The places of an operation's events.
struct Ends {
    invocation: Place,
    reply: Option<Place>,
}

/// Puts the programs' lines among the `events` of a document.
pub fn complete_document(
    outcome: &RunReport,
    story: Option<&Story>,
    run: &mut Value,
    events: &mut Vec<Value>,
) {
    let Some(trace) = WholeTrace::of(outcome) else {
        return;
    };
    let programs = trace.programs;
    let mut order = Vec::from_iter(0..events.len() + programs.lines.len());
    order.sort_by_key(|number| trace.moment(*number));
    let places = Places::of_order(&order);

    for (key, value) in events.iter_mut().filter_map(Value::as_object_mut).flatten() {
        if SIMULATOR_REFERENCES.contains(&key.as_str()) {
            places.renumber(value);
        }
    }
    let operations = ends_of_operations(&trace, &places);
    let lines = programs.lines.iter();
    events.extend(lines.map(|(_, line)| json!(event_of(line, &programs.clients, &operations))));
    *events = order.iter().map(|number| events[*number].take()).collect();

    places.renumber(&mut run["end"]);
    run["opens"] = json!(story.map(|story| trace.opening(story)));
    places.renumber(&mut run["opens"]);
    for note in run["story"].as_array_mut().into_iter().flatten() {
        places.renumber(&mut note["i"]);
        for reference in note["also"].as_array_mut().into_iter().flatten() {
            places.renumber(reference);
        }
    }
    run["quoted"] = json!(programs.quoted);
    if let Some((_, anomaly)) = &programs.conflict.anomaly {
        run["anomaly"] = json!(anomaly);
    }
    run["clients"] = (1..=programs.clients.len()).collect();
    run["client_names"] = programs.clients.iter().map(GuestRole::to_string).collect();
}

/// By the line of the history in which each was invoked.
fn ends_of_operations(trace: &WholeTrace, places: &Places) -> BTreeMap<usize, Ends> {
    let mut operations = BTreeMap::new();
    for (number, line) in trace.history_lines().into_values() {
        if let LineKind::History { invoked, done, .. } = line.kind {
            let place = places.of(number);
            // The invocation comes first.
            let ends = operations.entry(invoked).or_insert(Ends {
                invocation: place,
                reply: None,
            });
            ends.reply = done.map(|_| place);
        }
    }
    operations
}

fn event_of<'a>(
    line: &'a ProgramLine,
    clients: &[GuestRole],
    operations: &BTreeMap<usize, Ends>,
) -> LineEvent<'a> {
    let kind = match &line.kind {
        LineKind::Log => EventKind::Log,
        LineKind::Packet => EventKind::Packet,
        LineKind::History {
            invoked,
            done,
            actors,
            ..
        } => {
            let Ends { invocation, reply } = operations[invoked];
            let operation = Operation {
                invoked: *invoked,
                text: &line.text,
                process: &actors.process,
                to: match actors.told {
                    Some(GuestRole::Node(number)) => Some(number),
                    _ => None,
                },
                answerer: match &actors.contact {
                    Contact::AnsweredBy(node) => Some(Answerer::By(node.0)),
                    Contact::AnsweredByOneOf(nodes) => {
                        Some(Answerer::ByOneOf(nodes.iter().map(|node| node.0).collect()))
                    }
                    _ => None,
                },
            };
            match done {
                None => EventKind::Invoke { operation, reply },
                Some(done) => EventKind::Reply {
                    operation,
                    invocation,
                    ok: *done == Done::Ok,
                },
            }
        }
    };
    let lane = match line.role {
        GuestRole::Node(number) => Lane::Node(number),
        role => Lane::Client(
            clients
                .iter()
                .position(|client| *client == role)
                .map(|index| index + 1),
        ),
    };
    LineEvent {
        kind,
        time_us: line.time_us,
        text: format!("{} {}", line.verb, line.full_text()),
        lane,
    }
}

#[cfg(test)]
mod tests {
    use afterimage_host::NodeId;

    use super::*;
    use crate::model::Actors;

    #[test]
    fn a_line_has_the_documented_keys() {
        let ends = Ends {
            invocation: Place(4),
            reply: Some(Place(9)),
        };
        let operations = BTreeMap::from([(1, ends)]);
        let event = |role, kind| {
            let line = ProgramLine {
                time_us: 7,
                role,
                kind,
                verb: "v",
                text: "read".to_owned(),
            };
            json!(event_of(&line, &[GuestRole::Client(1)], &operations))
        };
        let entry = |done, contact| LineKind::History {
            line: 1,
            invoked: 1,
            done,
            actors: Box::new(Actors {
                process: "c1/0".to_owned(),
                told: Some(GuestRole::Node(2)),
                contact,
            }),
        };
        assert_eq!(
            event(GuestRole::Node(3), LineKind::Log),
            json!({"k": "log", "t": 7, "x": "v read", "n": 3})
        );
        assert_eq!(
            event(GuestRole::Client(1), entry(None, Contact::Unknown)),
            json!({"k": "invoke", "s": 1, "ans": 9, "t": 7, "x": "v read at n2 (c1/0)", "c": 1,
                "text": "read", "process": "c1/0", "to": 2})
        );
        assert_eq!(
            event(
                GuestRole::Client(1),
                entry(Some(Done::Ok), Contact::AnsweredBy(NodeId(2)))
            ),
            json!({"k": "reply", "s": 1, "ask": 4, "ok": true, "t": 7, "x": "v read at n2 (c1/0)", "c": 1,
                "text": "read", "process": "c1/0", "to": 2, "by": 2})
        );
    }
}
