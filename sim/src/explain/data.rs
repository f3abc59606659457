//! Turns a simulated run's events into JSON for the HTML report. `docs/internals/events.md` has the fields.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::disk::{Effect, FateRow};
use afterimage_host::{EntryId, Event, Index, Reply, Term, Why};
use serde_json::{Value, json};

use super::fate::Fate;
use super::passing_run::PassingRun;
use super::spans::spans;
use super::story::{Note, Story};
use crate::disk::{OpOutcome, OpRecord};
use crate::model::RunReport;
use crate::model::idle_steps::idle_steps;
use crate::model::kv::{Operation, answered_value};
use crate::model::member::{Claim, Sent};
use crate::model::trace::names::{entry_ranges, role_name, short};
use crate::model::trace::{Contents, TraceEvent};
use crate::model::verdict::Particulars;
use crate::model::walkthrough::events::{About, TraceLine, Walkthrough};

const VERSION: u32 = 1;

impl Walkthrough {
    /// The JSON document. `story` is the few events that explain the failure, `beside` a similar
    /// run that passes, `replay` the command that repeats this run, and `planted` the planted bug.
    pub(crate) fn document(
        &self,
        report: &RunReport,
        story: Option<&Story>,
        beside: Option<&PassingRun>,
        replay: &str,
        planted: Option<&str>,
    ) -> Value {
        let links = Links::of(&self.events);
        let mut events = Vec::new();
        let mut nodes = BTreeSet::new();
        for (at, line) in self.events.iter().enumerate() {
            let mut event = event_json(line, self.fates_at(at), &links);
            if !self.timed {
                // Without simulated time, the events are drawn a millisecond apart.
                event["t"] = json!(at * 1000);
            }
            events.push(event);
            nodes.extend(line.record.node.map(|id| id.0));
        }
        let violation = report.violation.as_ref();
        let clients: BTreeSet<u64> = links.asked.keys().map(|(client, _)| *client).collect();
        let notes = story.map_or(&[][..], |story| &story.notes[..]);
        let idle = idle_steps(report);
        let sentences: Vec<String> = idle
            .iter()
            .map(|step| format!("Step {step}."))
            .chain(self.omission())
            .collect();
        let title = match story {
            Some(story) => json!([story.finding, story.reason]),
            None if let Some(why) = &report.refusal => {
                json!(["The run has no verdict:", why.to_string()])
            }
            None => json!(["No rule was broken.", sentences.join(" ")]),
        };
        let entry = story.and_then(|story| story.entry);
        let disk = story.is_some_and(|story| story.on_disk);
        let mut document = json!({
            "format": "afterimage-events",
            "version": VERSION,
            "run": {
                "scenario": report.resolved.scenario,
                "seed": format!("{:#x}", report.resolved.seed),
                "verdict": report.verdict_name(),
                "outside_fault_model": report.outside_fault_model.map(|cause| cause.to_string()),
                "waited": report.waited.map(|cause| cause.to_string()),
                "idle_steps": idle,
                "invariant": violation.map(|found| found.rule.invariant().name()),
                "rule": report.rule().map(|rule| rule.name()),
                "promise": violation.map(|found| found.rule.promise()),
                "seen": violation.map(|found| &found.detail),
                "about": violation.map(|found| particulars_json(&found.about)),
                "planted": planted,
                "plan": report.resolved.to_string().trim_end(),
                "replay": replay,
                "digest": format!("{:#018x}", report.digest),
                "timed": self.timed,
                "nodes": nodes,
                "clients": clients,
                "entry": entry.map(|entry| pair(entry.term, entry.index)),
                "shows": if disk { "disk" } else { "logs" },
                "end": story.map(|story| story.end),
                "title": title,
                "fix": story.map(|story| story.fix).filter(|fix| !fix.is_empty()),
                "notation": story.map(|it| it.notation_in(self)).filter(|it| !it.is_empty()),
                "beside": beside.map(PassingRun::data),
                "story": notes.iter().map(note_json).collect::<Vec<_>>(),
                "spans": spans(self, &report.resolved),
            },
        });
        let facts = story.map(|story| self.facts(report, story));
        document["run"]["facts"] = json!(facts.unwrap_or_default());
        // `json!` would copy them.
        document["events"] = Value::Array(events);
        document
    }
}

/// Pairs a message's sending with its arrival, and a request with its answer. The keys are message
/// numbers or (client, sequence number); the values are indexes of events.
#[derive(Default)]
struct Links {
    sent: BTreeMap<u64, usize>,
    ended: BTreeMap<u64, MessageEnd>,
    asked: BTreeMap<(u64, u64), usize>,
    answered: BTreeMap<(u64, u64), usize>,
}

/// The event in which a message arrived or was lost.
struct MessageEnd {
    at: usize,
    why_lost: Option<&'static str>,
}

impl Links {
    fn of(events: &[TraceLine]) -> Links {
        let mut links = Links::default();
        for (at, event) in events.iter().enumerate() {
            let message = event.message();
            match event.record.event {
                TraceEvent::Sent(_) => links.sent.extend(message.map(|number| (number, at))),
                // For a duplicated message, an arrival takes precedence over a loss.
                TraceEvent::Delivered { .. } => {
                    let arrival = MessageEnd { at, why_lost: None };
                    links.ended.extend(message.map(|number| (number, arrival)));
                }
                TraceEvent::Dropped { why, .. } => {
                    if let Some(number) = message {
                        let why_lost = Some(why);
                        let loss = MessageEnd { at, why_lost };
                        links.ended.entry(number).or_insert(loss);
                    }
                }
                TraceEvent::Invoke {
                    client, sequence, ..
                } => {
                    links.asked.insert((client, sequence), at);
                }
                TraceEvent::Reply {
                    client, sequence, ..
                } => {
                    links.answered.insert((client, sequence), at);
                }
                _ => {}
            }
        }
        links
    }
}

fn note_json(note: &Note) -> Value {
    json!({"i": note.at, "text": note.text, "tone": note.tone.name(), "also": note.related})
}

fn event_json(line: &TraceLine, fates: &[FateRow], links: &Links) -> Value {
    let (record, message) = (&line.record, line.message());
    let of_its_kind = match &record.event {
        TraceEvent::Engine(event) => engine_json(event),
        TraceEvent::Disk(op) => file_operation_json(op),
        TraceEvent::PowerCut(report) => {
            let fates = Vec::from_iter(Fate::all(fates).map(fate_json));
            json!({"k": "crash", "lost": report.lost, "kept": report.kept, "fates": fates})
        }
        TraceEvent::Boot { incarnation } => json!({"inc": incarnation}),
        TraceEvent::Up(contents) => contents_json(contents),
        TraceEvent::Read(contents) => merged(contents_json(contents), json!({"k": "read_back"})),
        TraceEvent::Leads { term } => json!({"k": "role", "role": "leader", "term": term.0}),
        TraceEvent::Reopened { contents } => json!({"ok": contents.is_ok()}),
        TraceEvent::SnapshotGiven {
            last_index,
            last_term,
            ..
        } => json!({"e": pair(*last_term, *last_index)}),
        TraceEvent::Sent(sent) => {
            let ended = message.and_then(|number| links.ended.get(&number));
            sent_json(sent, ended)
        }
        TraceEvent::Delivered { from, kind, .. } => {
            let sent = message.and_then(|number| links.sent.get(&number));
            json!({"from": from.0, "m": kind, "msg": sent})
        }
        TraceEvent::Dropped {
            from,
            to,
            kind,
            why,
        } => json!({"from": from.0, "to": to.0, "m": kind, "why": why}),
        TraceEvent::Invoke {
            client,
            sequence,
            operation,
            ..
        } => {
            let answer = links.answered.get(&(*client, *sequence));
            let asked = json!({"c": client, "s": sequence, "ans": answer});
            let what = match operation {
                Operation::Put { key, value } => json!({"do": "put", "key": key, "value": value}),
                Operation::Get { key } => json!({"do": "get", "key": key}),
            };
            merged(asked, what)
        }
        TraceEvent::Reply {
            client,
            sequence,
            reply,
        } => {
            let (version, value) = answered_value(reply);
            json!({
                "c": client,
                "s": sequence,
                "ok": matches!(reply, Reply::Done(_)),
                "version": version,
                "value": value,
                "ask": links.asked.get(&(*client, *sequence)),
                "by": line.answered_by().map(|node| node.0),
            })
        }
        TraceEvent::Step { id, note } => {
            // In a cluster, the note begins with the member that the step hit, if there is one.
            let to = note.strip_prefix('n').and_then(|rest| {
                let end = rest.find(|c: char| !c.is_ascii_digit())?;
                rest[..end].parse::<u64>().ok()
            });
            json!({"id": id, "text": note, "to": to})
        }
        _ => json!({}),
    };
    // `k` is the event's kind: the verb of its trace line, unless `of_its_kind` has its own `k`.
    let of_every_kind = json!({
        "k": line.text.split(' ').next(),
        "t": record.time_us,
        "x": line.text,
        "n": record.node.map(|node| node.0),
    });
    let mut event = without_nulls(merged(of_every_kind, of_its_kind));
    // This happened on a copy of the disk, where recovery was tried again.
    if line.about == Some(About::Copy) {
        event["k"] = json!("copy");
    }
    event
}

fn sent_json(sent: &Sent, ended: Option<&MessageEnd>) -> Value {
    let mut fields = json!({
        "to": sent.to.0,
        "m": sent.message.kind(),
        "term": sent.claim.term().map(|term| term.0),
        "end": ended.map(|end| end.at),
        "fate": ended.and_then(|end| end.why_lost),
    });
    if let Claim::Accepts(_, index) = sent.claim {
        fields["match"] = json!(index.0);
    }
    fields
}

fn particulars_json(about: &Particulars) -> Value {
    without_nulls(json!({
        "n": about.node.map(|id| id.0),
        "e": about.entry.map(|entry| pair(entry.term, entry.index)),
        "file": about.file,
        "c": about.request.map(|(client, _)| client),
        "s": about.request.map(|(_, sequence)| sequence),
        "m": about.message.map(|(kind, _)| kind),
        "to": about.message.map(|(_, to)| to.0),
    }))
}

fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

fn engine_json(event: &Event) -> Value {
    match event {
        Event::Appended { entries } => json!({"e": ranges(entries)}),
        Event::TruncateRequested { from } | Event::Truncated { from } => json!({"ix": from.0}),
        Event::Durable { index } => json!({"ix": index.0}),
        Event::HardStateDurable { hard_state } => {
            json!({"term": hard_state.term.0, "to": hard_state.vote.map(|id| id.0)})
        }
        Event::SnapshotSaved { meta } | Event::SnapshotInstalled { meta, .. } => {
            json!({"e": pair(meta.last_term, meta.last_index)})
        }
        Event::Recovered(report) => json!({
            "first": report.first_index.0,
            "last": report.last_index.0,
            "term": report.hard_state.term.0,
        }),
        Event::RoleChanged {
            term,
            role,
            leader,
            why,
        } => json!({
            "why": why.map(Why::name),
            "role": role_name(*role),
            "term": term.0,
            "leader": leader.map(|id| id.0),
        }),
        Event::Voted { term, candidate } => json!({"term": term.0, "to": candidate.0}),
        Event::Committed { index, term } => json!({"ix": index.0, "term": term.0}),
        Event::Applied { entry } => json!({"e": pair(entry.term, entry.index)}),
        Event::Restored {
            last_index,
            last_term,
        } => json!({"e": pair(*last_term, *last_index)}),
        _ => json!({}),
    }
}

fn file_operation_json(op: &OpRecord) -> Value {
    let mut fields = json!({
        "k": "io",
        "op": op.n,
        "do": op.kind.as_str(),
        "file": short(&op.path),
        "to": op.to.as_deref().map(short),
        "ino": op.file,
    });
    if op.len > 0 {
        fields["at"] = json!(op.offset);
        fields["len"] = json!(op.len);
    }
    match op.outcome {
        OpOutcome::Ok => {}
        OpOutcome::Refused(kind) => fields["refused"] = json!(kind.to_string()),
        OpOutcome::Injected(fault) => fields["fault"] = json!(fault.as_str()),
        OpOutcome::Crash(point) => fields["crash"] = json!(point.as_str()),
        OpOutcome::Fenced => fields["refused"] = json!("fenced"),
    }
    fields
}

fn fate_json(fate: Fate) -> Value {
    let row = fate.0;
    let mut fields = json!({
        "kept": row.kept,
        "op": fate.op(),
        "what": match row.effect {
            Effect::Name { kind, .. } => kind.as_str(),
            Effect::Size => "size",
            Effect::Data { sectors: 1, .. } => "sector",
            Effect::Data { .. } => "sectors",
        },
        "file": fate.file(),
        "to": fate.to(),
        "x": row.line.split_whitespace().collect::<Vec<_>>().join(" "),
    });
    if let Effect::Data {
        offset,
        len,
        is_zeroed,
        ..
    } = row.effect
    {
        fields["at"] = json!(offset);
        fields["len"] = json!(len);
        if is_zeroed {
            fields["zeroed"] = json!(true);
        }
    }
    fields
}

fn contents_json(contents: &Contents) -> Value {
    json!({
        "first": contents.first_index.0,
        "last": contents.last_index.0,
        "term": contents.hard_state.term.0,
        "snap": contents.snapshot.map(|(index, term, _)| pair(term, index)),
        "log": ranges(&contents.entries),
    })
}

/// Adds the fields of another object. They replace those of the same name.
fn merged(mut one: Value, other: Value) -> Value {
    if let (Some(one), Value::Object(other)) = (one.as_object_mut(), other) {
        one.extend(other);
    }
    one
}

fn pair(term: Term, index: Index) -> [u64; 2] {
    [term.0, index.0]
}

fn ranges(entries: &[EntryId]) -> Vec<[u64; 3]> {
    entry_ranges(entries.iter().map(|entry| (entry.term, entry.index)))
}
