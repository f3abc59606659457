//! Says in words what a node did in one event, and nothing about why.

use afterimage_host::{Event, Index};

use super::history::{EventIndex, History};
use super::{Note, Tone};
use crate::disk::{CrashPoint, FaultKind, OpKind, OpOutcome, OpRecord};
use crate::model::trace::TraceEvent;
use crate::model::trace::names::{EntryName, role_name, short, short_all};
use crate::model::trace::shown::Shown;

/// `None` for an event that only the trace shows.
pub(super) fn action_note(run: &History, at: EventIndex) -> Option<Note> {
    let node = run.node(at)?;
    let action = match run.event(at) {
        TraceEvent::Delivered { from, kind, .. } => {
            let message = run
                .sent_at(at)
                .and_then(|sent_at| run.message_text(sent_at));
            format!(
                "receives `{}` from n{from}",
                message.as_deref().unwrap_or(kind)
            )
        }
        TraceEvent::Sent(_) => format!("sends {}", run.message(at)?),
        TraceEvent::Disk(op) => operation(op)?,
        TraceEvent::Engine(event) => decision(event, |index| run.log(node, at).position(index))?,
        TraceEvent::Up(_) => "is up".to_owned(),
        TraceEvent::Read(_) => "is read back".to_owned(),
        TraceEvent::Reopened { .. } => "is opened on a copy of its disk".to_owned(),
        TraceEvent::OpenFailed { .. } => "fails to open".to_owned(),
        TraceEvent::Died { .. } => "stops with an error".to_owned(),
        _ => return None,
    };
    let place = if run.is_on_copy(at) {
        "On a copy of its disk, "
    } else {
        ""
    };
    Some(Note::new(
        at,
        Tone::Plain,
        format!("{place}n{node} {action}."),
    ))
}

/// `position` adds the term to an index.
fn decision(event: &Event, position: impl Fn(Index) -> String) -> Option<String> {
    Some(match event {
        Event::Appended { entries } => format!("adds {} to its log", Shown(&entries[..])),
        Event::TruncateRequested { from } => format!("drops everything from entry {from} on"),
        Event::Durable { index } => {
            format!("reports its log as durable up to {}", position(*index))
        }
        Event::HardStateDurable { hard_state } => {
            format!("reports `{}` as durable", Shown(hard_state))
        }
        Event::SnapshotSaved { meta } => format!(
            "has saved a snapshot up to {}/{}",
            meta.last_term, meta.last_index
        ),
        Event::SnapshotInstalled { meta, kept_suffix } => {
            let log = if *kept_suffix {
                "keeps what follows it in its log"
            } else {
                "has dropped its log for it"
            };
            format!(
                "has the leader's snapshot up to {}/{}, and {log}",
                meta.last_term, meta.last_index
            )
        }
        Event::Restored {
            last_index,
            last_term,
        } => format!("restores its state as of {last_term}/{last_index}"),
        Event::Committed { index, .. } => {
            format!("counts everything up to {} as committed", position(*index))
        }
        Event::Applied { entry } => format!("applies {}", EntryName::from(entry)),
        Event::Purged { first, .. } => format!("purges its log before entry {first}"),
        Event::Decided { what } => format!("reports: {}", short_all(what)),
        Event::Repair(event) => format!("reports: {}", short_all(&event.to_string())),
        Event::PutOff { why } => format!("defers a task: {}", short_all(why)),
        Event::Stalled => "waits for disk space".to_owned(),
        Event::Voted { term, candidate } => format!("votes for n{candidate} in term {term}"),
        Event::RoleChanged { term, role, .. } => format!("is {} in term {term}", role_name(*role)),
        Event::MembershipChanged { index, membership } => {
            format!("uses `{}` from entry {index} on", Shown(membership))
        }
        _ => return None,
    })
}

fn operation(op: &OpRecord) -> Option<String> {
    let name = short(&op.path);
    let action = match op.kind {
        OpKind::Create => format!("creates `{name}`"),
        OpKind::Write => format!("writes {} bytes at {} of `{name}`", op.len, op.offset),
        OpKind::SetLen => format!("sets the length of `{name}` to {}", op.len),
        OpKind::Sync => format!("syncs `{name}`"),
        OpKind::Unlink => format!("deletes `{name}`"),
        OpKind::Rename => format!("renames `{name}` to `{}`", short(op.to.as_ref()?)),
        OpKind::SyncDir => "syncs the directory".to_owned(),
        _ => return None,
    };
    Some(match op.outcome {
        OpOutcome::Injected(FaultKind::Enospc) => format!("{action}, and the disk is full"),
        // A short operation reports success, and so does a latent fault, which shows only later.
        OpOutcome::Injected(fault) if fault == FaultKind::Short || fault.is_latent() => action,
        OpOutcome::Injected(_) | OpOutcome::Refused(_) => format!("{action}, which fails"),
        OpOutcome::Ok | OpOutcome::Crash(CrashPoint::After) => action,
        OpOutcome::Crash(_) | OpOutcome::Fenced => format!("{action}, which does not complete"),
    })
}
