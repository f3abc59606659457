//! Looks in the records of a user's protocol for three common mistakes. The records do not show what
//! a write or a message means, so a find is only a *suspect*: the runner reports it if reruns without
//! that hazard pass.

use std::collections::BTreeSet;

use afterimage_disk::diagnostic::Topic;
use afterimage_disk::disk::Callers;
use afterimage_host::NodeId;

use super::history::{EventIndex, Events, History, power_cut, syncs};
use super::{Note, Story, Tone};
use crate::disk::{FaultKind, OpKind, OpOutcome, OpRecord};
use crate::explain::fate::Fate;
use crate::model::run::Safeguard;
use crate::model::trace::TraceEvent;
use crate::model::trace::names::short;
use crate::model::walkthrough::calls::Calls;

pub(crate) struct Suspect {
    /// What removes the hazard.
    pub safeguard: Safeguard,
    /// What the records show, and that the reruns pass.
    reason: String,
    /// The kind of mistake.
    pub hint: &'static str,
    /// The manual's section on it. No change of the protocol was tried, so none is advised.
    topic: Topic,
    notes: Vec<Note>,
    operation: Option<Operation>,
}

/// The file operation that was lost, or has failed.
struct Operation {
    node: NodeId,
    record: OpRecord,
    /// How many earlier processes of the node have made one with an equal record.
    earlier: usize,
}

impl Operation {
    fn new(run: &History, node: NodeId, at: EventIndex, record: &OpRecord) -> Self {
        let before = run.operations(node, 0..at);
        Operation {
            node,
            record: record.clone(),
            earlier: before
                .filter(|(at, op)| *op == record && !run.is_on_copy(*at))
                .count(),
        }
    }
}

impl Suspect {
    /// Where the member has made the operation. `None` in a build without line tables.
    pub fn source_line(&self, callers: &[(NodeId, Callers)]) -> Option<String> {
        let Operation {
            node,
            record,
            earlier,
        } = self.operation.as_ref()?;
        let (_, callers) = callers.iter().find(|(id, _)| id == node)?;
        let place = callers.place(record, *earlier)?;
        Some(format!(
            "  --> {place}: the {} of {}",
            record.kind,
            short(&record.path)
        ))
    }

    /// Makes this the cause in the story.
    pub fn blame(self, story: &mut Story) {
        story.reason = format!("{} See {}.", self.reason, self.topic);
        for note in self.notes {
            match story.notes.binary_search_by_key(&note.at, |known| known.at) {
                Ok(place) => {
                    let known = &mut story.notes[place];
                    known.text = format!("{} {}", known.text, note.text);
                    if note.tone == Tone::Mistake && known.tone != Tone::Symptom {
                        known.tone = note.tone;
                    }
                }
                Err(place) => story.notes.insert(place, note),
            }
        }
    }
}

/// The most specific suspect comes first.
pub(super) fn find(run: &History, calls: &Calls, story: &Story) -> Vec<Suspect> {
    let found = [
        run.nodes().find_map(|node| trusted_cache(run, node)),
        old_answer(run, calls, story),
        early_output(run, calls, story),
    ];
    found.into_iter().flatten().collect()
}

/// A sync failed, the process started again without a power cut, and it came up without having
/// written as many bytes as that sync had dropped.
fn trusted_cache(run: &History, node: NodeId) -> Option<Suspect> {
    let bytes_written = |range, file: Option<u64>| -> u64 {
        let is_counted = |op: &OpRecord| {
            op.kind == OpKind::Write && file.is_none_or(|file| op.file == Some(file))
        };
        let writes = run.operations(node, range).filter(|(_, op)| is_counted(op));
        writes.map(|(_, op)| op.len).sum()
    };
    let mut operations = run.operations(node, 0..run.failed_at);
    operations.find_map(|(failed_at, op)| {
        let has_failed = matches!(op.outcome, OpOutcome::Injected(FaultKind::Eio | FaultKind::Enospc));
        let file = op.file.filter(|_| op.kind == OpKind::Sync && has_failed)?;
        let earlier = run.operations(node, 0..failed_at);
        let synced_at = earlier.last_that(|op| syncs(op, file)).unwrap_or(0);
        let dropped = bytes_written(synced_at..failed_at, Some(file));
        let later = || run.events_of(node, failed_at..run.failed_at);
        let booted_at = later().first_that(|event| matches!(event, TraceEvent::Boot { .. }))?;
        let up_at = later().first_that(|event| matches!(event, TraceEvent::Up(_)))?;
        let cut_at = later().first_that(|event| power_cut(event).is_some());
        let is_rewritten = bytes_written(booted_at..up_at, None) >= dropped;
        if is_rewritten || cut_at.is_some_and(|cut_at| cut_at < up_at) {
            return None;
        }
        let name = short(&op.path);
        let text = format!(
            "n{node} is up again. The {dropped} bytes of `{name}` whose sync failed are only in the \
             page cache, and it has not written them again."
        );
        Some(Suspect {
            safeguard: Safeguard::HonestCache,
            reason: format!(
                "n{node} restarted after a failed sync of `{name}`, and did not write that data \
                 again. The plan passes if a restart reads only what is on the disk."
            ),
            hint: Safeguard::HonestCache.hint(),
            topic: Topic::FailedSyncs,
            notes: vec![Note::new(up_at, Tone::Mistake, text).related_to([failed_at])],
            operation: Some(Operation::new(run, node, failed_at, op)),
        })
    })
}

/// A member asked, restarted, and received the answer. In that call it began to lead, gave a client
/// one of the answers that conflict, or answered a request that is younger than the old answer.
fn old_answer(run: &History, calls: &Calls, story: &Story) -> Option<Suspect> {
    let requests = run.answered_requests(run.failed_at + 1);
    let mut outputs = calls.outputs.range(..=run.failed_at).rev();
    outputs.find_map(|(&acted_at, output)| {
        let (node, received_at) = (output.node, output.caused_by?);
        let answered_at = run.sent_at(received_at)?;
        let asked_at = run.sent_at(calls.outputs.get(&answered_at)?.caused_by?)?;
        let since = run.events_of(node, asked_at..received_at);
        since.first_that(|event| matches!(event, TraceEvent::Boot { .. }))?;
        if run.node(asked_at) != Some(node) {
            return None;
        }
        let action = match run.event(acted_at) {
            TraceEvent::Leads { .. } => "begins to lead".to_owned(),
            TraceEvent::Reply { client, .. } => {
                let mut answered = requests.iter().filter(|r| r.answered_at == acted_at);
                let is_younger = answered.any(|request| request.invoked_at > answered_at);
                (is_younger || is_in_conflict(story, acted_at)).then(|| format!("answers c{client}"))?
            }
            _ => return None,
        };
        let (question, answer) = (run.message(asked_at)?, run.message(answered_at)?);
        let asks = format!("n{node} sends {question}.");
        let acts = format!(
            "n{node} receives the answer to that message from before its restart, and {action}."
        );
        let other = run.node(answered_at)?;
        Some(Suspect {
            safeguard: Safeguard::NoOldAnswers,
            reason: format!(
                "After a restart, n{node} acted on the answer to a message from before it. The plan \
                 passes if such answers are dropped."
            ),
            hint: Safeguard::NoOldAnswers.hint(),
            topic: Topic::OldAnswers,
            operation: None,
            notes: vec![
                Note::new(asked_at, Tone::Plain, asks),
                Note::new(answered_at, Tone::Plain, format!("n{other} sends {answer}.")),
                Note::new(received_at, Tone::Mistake, acts).related_to([asked_at, acted_at]),
            ],
        })
    })
}

/// A member changed a file, then sent a message or answered a client, and a power cut undid the
/// change. Of several such outputs, one that the story is about is preferred.
fn early_output(run: &History, calls: &Calls, story: &Story) -> Option<Suspect> {
    let mut found = Vec::new();
    for (cut_at, _) in run.events(0..run.failed_at).pick(power_cut) {
        let Some(node) = run.node(cut_at).filter(|_| !run.is_on_copy(cut_at)) else {
            continue;
        };
        let previous_cut_at = run.latest(node, cut_at, power_cut).map_or(0, |(at, _)| at);
        let lost: BTreeSet<EventIndex> = Fate::lost(run.walkthrough.fates_at(cut_at))
            .filter_map(|fate| {
                let operations = run.operations(node, previous_cut_at..cut_at);
                // Several killed processes may have used one number.
                operations.last_that(|op| {
                    fate.is_of(op) && (fate.op().is_some() || short(&op.path) == fate.file())
                })
            })
            .collect();
        for (&at, output) in calls.outputs.range(previous_cut_at..=run.failed_at) {
            if output.node == node
                && output.left_at <= cut_at
                && run.event(at).leads().is_none()
                && let Some(&changed_at) = lost.range(..output.left_at).next_back()
            {
                found.push((at, node, changed_at));
            }
        }
    }
    let preferred = found.iter().find(|(at, ..)| is_in_conflict(story, *at));
    let &(at, node, changed_at) = preferred.or(found.first())?;
    let TraceEvent::Disk(op) = run.event(changed_at) else {
        return None;
    };
    let change = format!("{} of `{}`", op.kind, short(&op.path));
    let output = match run.event(at) {
        TraceEvent::Reply { client, .. } => format!("answered c{client}"),
        _ => format!("sent {}", run.message(at)?),
    };
    let is_its_sync = |sync: &OpRecord| match sync.kind {
        OpKind::Sync => sync.file == op.file,
        OpKind::SyncDir => op.kind != OpKind::Write,
        _ => false,
    };
    let mut since = run.operations(node, changed_at..calls.outputs[&at].left_at);
    let (when, hint, topic) = if since.any(|(_, it)| is_its_sync(it) && it.outcome != OpOutcome::Ok)
    {
        let hint =
            "A member answers, or sends, although the sync of what that rests on has failed.";
        (
            format!("although the sync of its {change} had failed"),
            hint,
            Topic::FailedSyncs,
        )
    } else {
        let hint = Safeguard::NothingLost.hint();
        (
            format!("before its {change} was durable"),
            hint,
            Topic::MissingSyncs,
        )
    };
    let early = format!("n{node} {output} {when}.");
    Some(Suspect {
        safeguard: Safeguard::NothingLost,
        reason: format!(
            "n{node} {output} {when}, and a power cut undid that. The plan passes if power cuts \
             lose nothing."
        ),
        hint,
        topic,
        notes: vec![Note::new(at, Tone::Mistake, early).related_to([changed_at])],
        operation: Some(Operation::new(run, node, changed_at, op)),
    })
}

/// Whether the event is one of those that can't all be right.
fn is_in_conflict(story: &Story, at: EventIndex) -> bool {
    let mut notes = story.notes.iter();
    notes.any(|note| note.at == at && matches!(note.tone, Tone::Promise | Tone::Symptom))
}
