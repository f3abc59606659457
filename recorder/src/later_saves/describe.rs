//! Puts a lost later save into words: the crash, what it left, and what the next run did.

use afterimage_disk::diagnostic::{Diagnostic, EvidenceLine};
use afterimage_disk::explain::Remedy;
use afterimage_disk::numbers::plural;
use afterimage_disk::recording::{Origin, Outline, named, quoted, short};

use super::MANUAL;
use super::judge::{Harm, Harmed};
use super::rerun::Ending;
use super::sample::{LastEvent, Sampled, Tear};
use crate::check::LockAge;
use crate::originals;
use crate::recording::{Op, Recording};
use crate::report::{LaterSaveFinding, LaterSaveStart};

pub(super) fn finding(recording: &Recording, state: &Sampled, harmed: &Harmed) -> LaterSaveFinding {
    let state = harmed.kill.as_ref().unwrap_or(state);
    let loss = &harmed.loss;
    let is_kill = state.tear == Tear::None;
    let crash = if is_kill { "a kill" } else { "a power cut" };
    let (kind, label, result) = match loss.harm {
        Harm::Lost if loss.ending != Ending::Exit => {
            ("lost", "data loss", "a second crash loses the later save")
        }
        Harm::Lost => ("lost", "data loss", "the later save is lost"),
        Harm::Dropped => ("dropped", "data loss", "the restart removes saved data"),
        Harm::Unreadable => (
            "unreadable",
            "data loss",
            "the later save is lost, and reading the data fails",
        ),
        Harm::NoRestart => ("no-restart", "crash bug", "the later save fails"),
    };
    let source = Origin::of(recording, recording.events[state.crash.at - 1].stack);
    let mut diagnostic = Diagnostic {
        label: label.to_owned(),
        title: format!("after {crash}, {result}"),
        sources: Vec::from_iter(source.place().map(str::to_owned)),
        evidence: first_crash(recording, state),
        message: loss.says.clone(),
        ..Diagnostic::default()
    };
    let steps = restart(harmed).into_iter();
    (diagnostic.evidence).extend(steps.map(|step| EvidenceLine::new(step, "")));
    if loss.harm == Harm::NoRestart && harmed.works_after_exit {
        diagnostic.note("note", "the same restart works after a clean exit");
    }
    if harmed.lock_age == LockAge::Fresh {
        let text = "the restart follows the kill at once. With an older lock, it saves";
        diagnostic.note("note", text);
    }
    let new = left_behind(state);
    let is_in_log = matches!(state.last_event, LastEvent::Append | LastEvent::FirstRecord);
    if !new.is_empty() && (is_kill || !is_in_log) {
        diagnostic.note("left behind", originals::named(new.iter()));
    }
    // A kill may leave half a record too, but then a lock is the likelier cause.
    let of_lock = new.iter().find_map(|path| Remedy::for_lock(path));
    let of_log =
        (is_in_log && !harmed.ends_with_save).then(|| Remedy::for_torn_append(&state.path));
    let remedy = match loss.harm {
        _ if !is_kill => of_log,
        Harm::Lost | Harm::NoRestart => of_lock.or(of_log),
        Harm::Dropped | Harm::Unreadable => of_log,
    };
    if let Some(remedy) = remedy {
        remedy.add_to(&mut diagnostic);
    }
    diagnostic.note("see", MANUAL);
    diagnostic.commands.extend(second_crash_by_hand(harmed));
    LaterSaveFinding {
        kind: kind.to_owned(),
        says: loss.says.clone(),
        path: named(&state.path).to_owned(),
        crash: state.crash.to_string(),
        kill: is_kill,
        diagnostic,
    }
}

pub(super) fn start(recording: &Recording, state: &Sampled) -> LaterSaveStart {
    let crash = match state.tear {
        Tear::None => "a kill that follows",
        _ => "a power cut that tears",
    };
    let mut what = format!("{crash} {}", last_operation(recording, state));
    let left = left_behind(state);
    if !left.is_empty() {
        what += &format!(" and leaves {}", originals::named(left.iter()));
    }
    LaterSaveStart {
        crash: state.crash.to_string(),
        what,
    }
}

fn left_behind(state: &Sampled) -> Vec<&str> {
    let new = state.leftovers.iter().filter(|(_, how)| how.is_new());
    let temporary = state.temp_files.iter().flat_map(|kill| &kill.names);
    temporary
        .chain(new.map(|(path, _)| path))
        .map(String::as_str)
        .collect()
}

fn last_operation(recording: &Recording, state: &Sampled) -> String {
    match &recording.events[state.crash.at - 1].op {
        Op::Print { line } => format!("print {}", quoted(line)),
        Op::Rename { from, to } => format!("rename {from} -> {to}"),
        _ if state.last_event == LastEvent::Append => format!("append to {}", state.path),
        op => format!("{} {}", op.kind(), named(&state.path)),
    }
}

fn first_crash(recording: &Recording, state: &Sampled) -> Vec<EvidenceLine> {
    let last = state.crash.at - 1;
    let torn = match state.tear {
        Tear::Length => "torn: the file ends within it",
        Tear::End | Tear::Start => "torn: not all of its bytes reach the disk",
        Tear::Zeros => "torn: the file grows, but none of its bytes reach the disk",
        Tear::None => "",
    };
    let stop = match state.tear {
        Tear::None => "the program is killed",
        _ => "the power is cut",
    };
    vec![
        EvidenceLine {
            number: Outline::of(recording).steps[last].number,
            ..EvidenceLine::new(last_operation(recording, state), torn)
        },
        EvidenceLine::new(stop, "the data is still right"),
    ]
}

fn restart(Harmed { rerun, loss, .. }: &Harmed) -> Vec<String> {
    let printed = match &rerun.saves[&loss.ending].lines[..] {
        [] => String::new(),
        [line] => format!(" and prints {}", quoted(line)),
        all @ [.., line] => {
            let lines = plural(all.len() as u64, "line");
            format!(" and prints {lines}, the last {}", quoted(line))
        }
    };
    let again = "the program runs again";
    let mut steps = match &rerun.first_exit {
        None => vec![format!("{again}{printed}")],
        Some(exit) => vec![
            again.to_owned(),
            short(exit),
            format!("it runs once more{printed}"),
        ],
    };
    steps.push(match loss.ending {
        Ending::Exit => short(&rerun.exit),
        Ending::KillAtFirstSave | Ending::KillAtLastSave => "it is killed".to_owned(),
    });
    steps
}

/// What follows the command that writes out the first crash.
fn second_crash_by_hand(Harmed { rerun, loss, .. }: &Harmed) -> Option<(String, String)> {
    if loss.ending == Ending::Exit {
        return None;
    }
    let lines = plural(rerun.saves[&loss.ending].lines.len() as u64, "line");
    let steps = format!("run the program on DIR, kill it after {lines}, and run the observer");
    Some(("then".to_owned(), steps))
}
