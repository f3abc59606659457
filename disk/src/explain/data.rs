//! Writes a recording and its findings as JSON, for the HTML report (`scenarios/src/page`).
//! `Teller` supplies the wording, which is shared with the terminal report.
//!
//! The field names are those that the page reads. The events have short ones, because there may be
//! thousands.

use std::collections::BTreeMap;
use std::io;

use serde_json::{Value, json};

use super::damage::Loss;
use super::fates::{EventFate, fates};
use super::file_changes::file_changes;
use super::finding::Finding;
use super::teller::Teller;
use super::text::FindingsText;
use super::timeline::ReplayedDisk;
use crate::recording::{Op, named, short};

impl FindingsText<'_> {
    /// All events, the places in the source that they came from, and each finding: in plain words,
    /// and with what its crash did to the operations and to the files.
    ///
    /// # Errors
    ///
    /// If the recording can't be played.
    pub fn data(&self) -> io::Result<Value> {
        let teller = Teller::new(self.recording);
        let kinds = self.recording.kinds().into_iter().enumerate();
        let events = Vec::from_iter(kinds.map(|(index, kind)| event(&teller, index, kind)));
        let findings = self.findings.iter().map(|found| finding(&teller, found));
        let findings = findings.collect::<io::Result<Vec<Value>>>()?;
        self.recording.verify_bytes()?;
        Ok(json!({
            "events": events,
            "stacks": self.recording.stacks,
            "findings": findings,
        }))
    }
}

/// `k` is the kind, `n` the number, `f` the path or the printed line, `p` the program, `s` the stack.
fn event(teller: &Teller<'_>, index: usize, kind: &str) -> Value {
    let (event, step) = (
        &teller.recording.events[index],
        &teller.outline.steps[index],
    );
    let mut shown = json!({
        "k": if event.op.page().is_some() { "store" } else { kind },
        "n": step.number,
        "f": named(&step.path),
        "p": event.process.as_deref(),
        "s": event.stack,
    });
    let mut own = match &event.op {
        Op::Print { line } => json!({ "f": short(line) }),
        Op::Rename { from, to } | Op::Exchange { a: from, b: to } => json!({ "f": from, "to": to }),
        Op::Symlink { target, .. } => json!({ "to": target }),
        Op::Write { offset, data, .. } => json!({ "at": offset, "len": data.len() }),
        Op::Allocate { offset, len, .. } | Op::SyncRange { offset, len, .. } => {
            json!({ "at": offset, "len": len })
        }
        Op::SetLen { len, .. } => json!({ "len": len }),
        Op::SyncFailed { .. } => json!({ "k": "failed fsync" }),
        _ => json!({}),
    };
    let [fields, own] = [&mut shown, &mut own].map(|it| it.as_object_mut().expect("an object"));
    fields.append(own);
    fields.retain(|_, value| !value.is_null());
    shown
}

fn finding(teller: &Teller<'_>, found: &Finding) -> io::Result<Value> {
    let crash = &found.smallest;
    let before = &ReplayedDisk::before(teller.recording, crash)?;
    let after = before.crashed(crash);
    let (last_promise, relevant_events) = teller.story(found);
    let story: Vec<usize> = last_promise.into_iter().chain(relevant_events).collect();
    let missing = found.missing.iter().map(|missing| {
        json!({
            "sync": named(&missing.path),
            "dir": missing.dir,
            "after": missing.after,
            "text": teller.sync(missing),
            "source": teller.source(missing.after),
        })
    });
    let state = |loss: &Loss| format!("`{}` {}", named(&loss.path), loss.state);
    let lost = BTreeMap::from_iter(found.lost.iter().map(|loss| (loss.event, state(loss))));
    Ok(json!({
        "kind": found.kind_name(),
        "title": teller.title(found),
        "harm": teller.title(found),
        "why": teller.why(found),
        "missing": missing.collect::<Vec<Value>>(),
        // The other files or directories that lack the same sync.
        "others": found.other_paths(teller.recording, &teller.outline).iter().map(|path| named(path)).collect::<Vec<&str>>(),
        "any": found.one_is_enough,
        // In how many other places the same sync is missing.
        "again": found.places.len().saturating_sub(found.sync_count()),
        "advice": format!("See {}.", teller.topic(found)),
        "source": found.fatal.and_then(|fatal| teller.source(fatal)),
        // The messages of the check, and whether killing the process is enough to cause them.
        "says": found.says,
        "also": found.also,
        "kill": found.kill,
        "profile": found.profile.name,
        "crash": crash.to_string(),
        // The number of events before the crash.
        "at": crash.at,
        "story": story,
        "lost": lost,
        "fates": rows(fates(teller.recording, crash, before, &after)?),
        "left": file_changes(&before.disk, &after),
    }))
}

/// Consecutive events with the same fate share a row: (first event, last event, fate).
fn rows(fates: BTreeMap<usize, EventFate>) -> Vec<(usize, usize, &'static str)> {
    let mut rows: Vec<(usize, usize, &str)> = Vec::new();
    for (event, fate) in fates {
        let fate = match fate {
            EventFate::Kept => "kept",
            EventFate::Partial => "part",
            EventFate::Lost => "lost",
            EventFate::LostWithFile => "gone",
        };
        match rows.last_mut() {
            Some((_, last, same)) if *last + 1 == event && *same == fate => *last = event,
            _ => rows.push((event, event, fate)),
        }
    }
    rows
}
