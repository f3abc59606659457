//! Formats a record (one event of a simulated run) as a line of the trace, with fixed columns.
//!
//! ```text
//!   1204.250 n1  .12  write      log-1.2 @624+744
//!   1204.250 n1       durable    2/17
//! ```
//! A line has the time in simulated milliseconds, the node, the number of the file operation since
//! the node's last start, a verb, and details. Entries are named `term/index`. There are no
//! checksums, random numbers or addresses in it, so that tests can compare it with a stored trace.
//! `short` and `short_all` abbreviate the store's file names, for example to `log-1.2`.
//!
//! With a single node its name is left out, and events that are not file operations begin further
//! to the left:
//!
//! ```text
//!   append          2/17
//!   .12  write      log-1.2 @624+744
//!   .13  sync       log-1.2
//!   durable         17
//! ```

use std::fmt::{self, Write};

use afterimage_host::{Event, Index};

use super::names::{EntryName, role_name, short, short_all};
use super::shown::Shown;
use super::{Record, TraceEvent};
use crate::disk::{CrashReport, VERB};

/// What a trace shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Style {
    /// The simulated time: useful in a cluster, but not with a single node.
    pub time: bool,
    /// The node's name, such as `n1`.
    pub node: bool,
    /// File operations that change nothing, and that no fault and no crash hit.
    pub reads: bool,
    /// The begin and end of the engine's phases, and events that repeat other lines or the plan.
    pub phases: bool,
}

impl Style {
    pub const CLUSTER: Style = Style {
        time: true,
        node: true,
        reads: false,
        phases: false,
    };
    pub const SINGLE: Style = Style {
        time: false,
        node: false,
        reads: false,
        phases: false,
    };
    /// For finding the place where two runs begin to differ.
    pub const FULL: Style = Style {
        time: true,
        node: true,
        reads: true,
        phases: true,
    };
}

/// The width of the column with an operation's number.
const NUMBER: usize = 5;

/// The record as text without a line end, or `None` if the style leaves it out. A power cut takes
/// several lines: one more for each write or name that was kept or lost.
pub fn line(record: &Record, style: &Style) -> Option<String> {
    if is_hidden(&record.event, style) {
        return None;
    }
    let mut out = String::with_capacity(80);
    write_line(&mut out, record, style).expect("a String can't fail");
    out.truncate(out.trim_end().len());
    Some(out)
}

fn write_line(out: &mut String, record: &Record, style: &Style) -> fmt::Result {
    let margin = write_margin(out, record, style)?;
    match &record.event {
        // The dot and a space are a part of the column.
        TraceEvent::Disk(op) if op.kind.mutates() => write!(out, ".{:<1$} ", op.n, NUMBER - 2)?,
        _ => write!(out, "{:NUMBER$}", "")?,
    }
    write_event(out, &record.event, margin)?;
    if !style.node && !matches!(record.event, TraceEvent::Disk(_)) {
        // Move the verb left into the empty number column. The text after it stays aligned.
        out.replace_range(margin..margin + NUMBER, "");
        let verb_ends = margin + VERB;
        if out.len() > verb_ends && !out[margin..verb_ends].contains('\n') {
            out.insert_str(verb_ends, &" ".repeat(NUMBER));
        }
    }
    Ok(())
}

fn is_hidden(what: &TraceEvent, style: &Style) -> bool {
    match what {
        // An operation `counts` if it may have changed something, or met a fault or a crash.
        TraceEvent::Disk(op) => !style.reads && !op.counts(),
        // With a single node, this repeats what `up` says, unless it is a failure.
        TraceEvent::Reopened { contents } => !style.node && contents.is_ok(),
        TraceEvent::SnapshotGiven { .. }
        // The initial members are in the plan.
        | TraceEvent::Members(_)
        | TraceEvent::Engine(Event::Begin(_) | Event::End(_) | Event::HardStateSubmitted { .. }) => {
            !style.phases
        }
        _ => false,
    }
}

/// Writes the time and the node. Returns the width of both.
fn write_margin(out: &mut String, record: &Record, style: &Style) -> Result<usize, fmt::Error> {
    if style.time {
        let (ms, us) = (record.time_us / 1000, record.time_us % 1000);
        write!(out, "{ms:>7}.{us:03} ")?;
    }
    if style.node {
        let node = record.node.map_or_else(String::new, |id| format!("n{id}"));
        write!(out, "{node:<4}")?;
    } else {
        out.push_str("  ");
    }
    Ok(out.len())
}

/// Writes the verb in its column, then the text after it.
macro_rules! say {
    ($out:expr, $verb:expr) => {
        $out.write_str($verb)
    };
    ($out:expr, $verb:expr, $($rest:tt)+) => {{
        write!($out, "{:<VERB$}", $verb)?;
        write!($out, $($rest)+)
    }};
}

fn write_event(out: &mut String, what: &TraceEvent, margin: usize) -> fmt::Result {
    match what {
        TraceEvent::Members(membership) => say!(out, "members", "{}", Shown(membership)),
        TraceEvent::Engine(event) => write_engine_event(out, event),
        TraceEvent::Disk(op) => op.write(out, short),
        TraceEvent::PowerCut(report) => write_power_cut(out, report, margin),
        TraceEvent::Killed => say!(out, "killed"),
        TraceEvent::Died { error, .. } => say!(out, "died", "{}", short_all(error)),
        TraceEvent::Boot { incarnation } => say!(out, "boot", "incarnation={incarnation}"),
        TraceEvent::OpenFailed { error, excused, .. } => {
            let why = if *excused {
                " (a fault reached it)"
            } else {
                ""
            };
            say!(out, "refused", "{}{why}", short_all(error))
        }
        // Logs begin at index 1, so 0 means that this kind of member does not expose its log.
        TraceEvent::Up(contents) if contents.first_index == Index(0) => say!(out, "up"),
        TraceEvent::Up(contents) => say!(out, "up", "{}", Shown(contents)),
        TraceEvent::Leads { term } => say!(out, "leads", "term={term}"),
        TraceEvent::Read(contents) => say!(out, "read back", "{}", Shown(contents)),
        TraceEvent::Reopened { contents } => match contents {
            Ok(contents) => say!(out, "reopened", "{}", Shown(contents)),
            Err(error) => say!(out, "reopened", "refused: {}", short_all(error)),
        },
        TraceEvent::Sent(sent) => {
            say!(out, "send", "n{} ", sent.to)?;
            sent.message.show(out)
        }
        TraceEvent::Delivered { from, kind, .. } => say!(out, "receive", "n{from} {kind}"),
        TraceEvent::Dropped {
            from,
            to,
            kind,
            why,
        } => say!(out, "drop", "n{from}>n{to} {kind} ({why})"),
        TraceEvent::Invoke {
            client,
            sequence,
            operation,
            ..
        } => say!(out, "invoke", "c{client}#{sequence} {operation}"),
        TraceEvent::Reply {
            client,
            sequence,
            reply,
        } => say!(out, "reply", "c{client}#{sequence} {}", Shown(reply)),
        TraceEvent::Step { id, note } => say!(out, "step", "s{id} {}", short_all(note)),
        TraceEvent::Fault { kind } => say!(out, "fault", "{kind}"),
        TraceEvent::SnapshotGiven {
            last_index,
            last_term,
            crc: _,
        } => say!(out, "given", "snapshot {last_term}/{last_index}"),
        TraceEvent::Healed { core: None } => say!(out, "healed"),
        TraceEvent::Healed { core: Some(core) } => say!(out, "healed", "{}", Shown(&core[..])),
        // The digest of the state is only compared, never shown.
        TraceEvent::Final { status, state: _ } => {
            let (term, commit, applied) = (status.term, status.commit, status.applied);
            let role = if status.leader { " leader" } else { "" };
            say!(
                out,
                "final",
                "term={term} commit={commit} applied={applied}{role}"
            )
        }
        TraceEvent::Converged { within_us: None } => say!(out, "converged", "never"),
        TraceEvent::Converged {
            within_us: Some(us),
        } => say!(out, "converged", "after {}.{:03} ms", us / 1000, us % 1000),
    }
}

fn write_engine_event(out: &mut String, event: &Event) -> fmt::Result {
    match event {
        Event::Begin(phase) => say!(out, "begin", "{}", phase.name()),
        Event::End(phase) => say!(out, "end", "{}", phase.name()),
        Event::Appended { entries } => say!(out, "append", "{}", Shown(entries.as_slice())),
        Event::TruncateRequested { from } => say!(out, "truncate", "from={from}"),
        Event::Durable { index } => say!(out, "durable", "{index}"),
        Event::Truncated { from } => say!(out, "truncated", "from={from}"),
        Event::HardStateSubmitted { hard_state } => {
            say!(out, "submitted", "{}", Shown(hard_state))
        }
        Event::HardStateDurable { hard_state } => {
            say!(out, "hard_state", "{}", Shown(hard_state))
        }
        Event::SegmentCreated { base, generation } => {
            say!(out, "segment", "log-{base}.{generation}")
        }
        Event::SnapshotSaved { meta } => say!(out, "saved", "{}", Shown(meta)),
        Event::SnapshotInstalled { meta, kept_suffix } => {
            let log = if *kept_suffix { "kept" } else { "discarded" };
            say!(out, "installed", "{} log={log}", Shown(meta))
        }
        Event::Purged { first, segments } => {
            say!(out, "purged", "first={first} segments={segments}")
        }
        Event::Decided { what } => say!(out, "decide", "{}", short_all(what)),
        Event::Repair(event) => say!(out, "decide", "{}", short_all(&event.to_string())),
        Event::Recovered(report) => say!(out, "recovered", "{}", Shown(&**report)),
        Event::Stalled => say!(out, "stalled", "no space"),
        Event::PutOff { why } => say!(out, "put_off", "{}", short_all(why)),
        Event::Poisoned => say!(out, "poisoned"),
        Event::RoleChanged {
            term, role, leader, ..
        } => {
            say!(out, "role", "{} term={term}", role_name(*role))?;
            leader.map_or(Ok(()), |id| write!(out, " leader=n{id}"))
        }
        Event::Voted { term, candidate } => say!(out, "vote", "n{candidate} term={term}"),
        Event::MembershipChanged { index, membership } => {
            say!(out, "members", "{} from={index}", Shown(membership))
        }
        Event::Committed { index, term } => say!(out, "commit", "{index} term={term}"),
        Event::Applied { entry } => say!(out, "apply", "{}", EntryName::from(entry)),
        Event::Restored {
            last_index,
            last_term,
        } => say!(out, "restored", "{last_term}/{last_index}"),
    }
}

fn write_power_cut(out: &mut String, report: &CrashReport, margin: usize) -> fmt::Result {
    say!(out, "CRASH", "lost={} kept={}", report.lost, report.kept)?;
    for fate in &report.fates {
        write!(out, "\n{:margin$}     {}", "", short_all(&fate.line))?;
    }
    Ok(())
}
