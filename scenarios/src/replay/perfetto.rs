//! `replay --perfetto`: converts a run's events to Chrome's Trace Event Format, for
//! <https://ui.perfetto.dev>. Each node is a process, with several tracks.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// The process of the run itself, with the faults. A node's process has the node's number.
const RUN: u64 = 0;
/// The process of client `n` has this number plus `n`.
const CLIENTS: u64 = 1_000_000;

// The tracks of a node. `OTHERS` gets every event that belongs to none of the other tracks.
const ROLE: u64 = 1;
const OTHERS: u64 = 2;
const DISK: u64 = 3;
const MESSAGES: u64 = 4;

/// `document` has the form that `docs/internals/events.md` describes. In an event, `k` is its kind, `t` its
/// time, `n` its node, `c` its client and `x` its text.
pub fn trace(document: &Value) -> String {
    let (run, events) = (&document["run"], document["events"].as_array());
    let events = events.map_or(&[][..], Vec::as_slice);
    let run_end = events.last().map_or(0, time);
    let mut trace = vec![label("process_name", RUN, 0, "the run")];
    for node in run["nodes"].as_array().into_iter().flatten() {
        let node = number(node);
        trace.push(label("process_name", node, 0, &format!("n{node}")));
        for (track, what) in [
            (ROLE, "role"),
            (OTHERS, "log and votes"),
            (DISK, "disk"),
            (MESSAGES, "messages"),
        ] {
            trace.push(label("thread_name", node, track, what));
        }
    }
    for client in run["clients"].as_array().into_iter().flatten() {
        let client = number(client);
        let own = run["client_names"].get(client.saturating_sub(1) as usize);
        let name = own.map_or(format!("c{client}"), |it| string(it).to_owned());
        trace.push(label("process_name", CLIENTS + client, 0, &name));
    }
    // Each fault has a track of its own, because overlapping ones can't share a track.
    for (track, span) in (1..).zip(run["spans"].as_array().into_iter().flatten()) {
        let (from, to) = (number(&span["from"]), number(&span["to"]));
        let words = format!("{} n{}", string(&span["kind"]), span["n"]);
        trace.push(label("thread_name", RUN, track, &words));
        trace.push(slice(&words, (RUN, track), from, to));
    }
    trace.extend(roles(events, run_end, run.get("client_names").is_some()));
    // Each event becomes text at once, which takes a tenth of the memory.
    let converted = events
        .iter()
        .enumerate()
        .flat_map(|(at, event)| convert(events, at, event, run_end));
    let mut text = r#"{"displayTimeUnit":"ms","traceEvents":"#.to_owned();
    for (at, event) in trace.into_iter().chain(converted).enumerate() {
        text.push(if at == 0 { '[' } else { ',' });
        text += &event.to_string();
    }
    text + "]}"
}

/// Shows the role of each node as a row of slices.
fn roles(events: &[Value], run_end: u64, is_of_programs: bool) -> Vec<Value> {
    // For each node: when it took its role, and the role.
    let mut current_roles: BTreeMap<u64, (u64, String)> = BTreeMap::new();
    let mut slices = Vec::new();
    for event in events {
        let Some(node) = event["n"].as_u64() else {
            continue;
        };
        let role = match kind(event) {
            "boot" => "opens".to_owned(),
            "up" if is_of_programs => "running".to_owned(),
            "up" => "follower".to_owned(),
            "role" => format!("{} {}", string(&event["role"]), event["term"]),
            "killed" | "died" | "crash" => "down".to_owned(),
            _ => continue,
        };
        if let Some((from, former)) = current_roles.insert(node, (time(event), role)) {
            slices.push(slice(&former, (node, ROLE), from, time(event)));
        }
    }
    let last = current_roles.into_iter();
    slices.extend(last.map(|(node, (from, role))| slice(&role, (node, ROLE), from, run_end)));
    slices
}

/// The trace events for `event`, which is `events[at]`. Its fields `ans` (the reply), `end` and
/// `msg` (the send) are indexes into `events`.
fn convert(events: &[Value], at: usize, event: &Value, run_end: u64) -> Vec<Value> {
    let (from, node) = (time(event), event["n"].as_u64());
    let text = string(&event["x"]);
    match (kind(event), node) {
        ("invoke", _) => {
            let client = CLIENTS + number(&event["c"]);
            let answer = event["ans"].as_u64().and_then(|at| events.get(at as usize));
            vec![slice(text, (client, 1), from, answer.map_or(run_end, time))]
        }
        ("reply", _) => Vec::new(),
        ("send", Some(node)) => {
            let mut sent = vec![slice(text, (node, MESSAGES), from, from + 1)];
            // An arrow only if it arrived: `end` is its last event, `fate` says why it was lost.
            if !event["end"].is_null() && event["fate"].is_null() {
                sent.push(flow("s", at as u64, (node, MESSAGES), from));
            }
            sent
        }
        ("receive", Some(node)) => {
            let mut received = vec![slice(text, (node, MESSAGES), from, from + 1)];
            if let Some(sent) = event["msg"].as_u64() {
                received.push(flow("f", sent, (node, MESSAGES), from));
            }
            received
        }
        ("io" | "crash", Some(node)) => vec![instant(text, (node, DISK), from)],
        ("packet", Some(node)) => vec![instant(text, (node, MESSAGES), from)],
        ("log", None) => vec![instant(text, (CLIENTS + number(&event["c"]), OTHERS), from)],
        (_, Some(node)) => vec![instant(text, (node, OTHERS), from)],
        (_, None) => vec![instant(text, (RUN, 0), from)],
    }
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn kind(event: &Value) -> &str {
    string(&event["k"])
}

fn time(event: &Value) -> u64 {
    number(&event["t"])
}

// In the format, `ph` is the type of an event: M is metadata, X has a duration, and i has none.
fn label(what: &str, process: u64, track: u64, name: &str) -> Value {
    json!({"ph": "M", "name": what, "pid": process, "tid": track, "args": {"name": name}})
}

fn slice(text: &str, (process, track): (u64, u64), from: u64, to: u64) -> Value {
    let duration = to.saturating_sub(from);
    json!({"ph": "X", "name": text, "pid": process, "tid": track, "ts": from, "dur": duration})
}

fn instant(text: &str, (process, track): (u64, u64), time_us: u64) -> Value {
    json!({"ph": "i", "s": "t", "name": text, "pid": process, "tid": track, "ts": time_us})
}

/// One end of an arrow between two slices: `phase` is "s" for its start, "f" for its finish.
fn flow(phase: &str, id: u64, (process, track): (u64, u64), time_us: u64) -> Value {
    json!({
        "ph": phase, "bp": "e", "cat": "message", "name": "message", "id": id,
        "pid": process, "tid": track, "ts": time_us,
    })
}
