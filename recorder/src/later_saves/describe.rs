//! Puts a lost later save into words: the crash, what it left, and what the next run did.

use afterimage_disk::__private::{Diagnostic, EvidenceLine, Origin};
use afterimage_disk::numbers::plural;
use afterimage_disk::recording::{Outline, named, quoted, short};

use super::MANUAL;
use super::judge::{Harm, Rerun};
use super::sample::{Leftover, Sampled, Tear};
use crate::originals;
use crate::recording::{Op, Recording};
use crate::report::LaterSaveFinding;

pub(super) fn finding(
    recording: &Recording,
    state: &Sampled,
    rerun: &Rerun,
    harm: Harm,
    says: String,
) -> LaterSaveFinding {
    let outline = Outline::of(recording);
    let last = state.crash.at - 1;
    let (event, step) = (&recording.events[last], &outline.steps[last]);
    let is_kill = state.tear == Tear::None;
    let crash = if is_kill { "a kill" } else { "a power cut" };
    let (kind, label, result) = match harm {
        Harm::Lost => ("lost", "data loss", "the later save is lost"),
        Harm::Unreadable => (
            "unreadable",
            "data loss",
            "the later save is lost, and reading the data fails",
        ),
        Harm::NoRestart => ("no-restart", "data loss", "the later save fails"),
    };
    let operation = match &event.op {
        Op::Rename { from, to } => format!("rename {from} -> {to}"),
        _ if state.is_append => format!("append to {}", step.path),
        op => format!("{} {}", op.kind(), named(&step.path)),
    };
    let torn = match state.tear {
        Tear::Length => "torn: the file ends within it",
        Tear::End | Tear::Start => "torn: not all of its bytes reach the disk",
        Tear::None => "",
    };
    let stop = if is_kill {
        "the program is killed"
    } else {
        "the power is cut"
    };
    let printed = match &rerun.saves.lines[..] {
        [] => String::new(),
        [line] => format!(" and prints {}", quoted(line)),
        all @ [.., line] => {
            let lines = plural(all.len() as u64, "line");
            format!(" and prints {lines}, the last {}", quoted(line))
        }
    };
    let source = Origin::of(recording, event.stack);
    let mut diagnostic = Diagnostic {
        label: label.to_owned(),
        title: format!("after {crash}, {result}"),
        sources: Vec::from_iter(source.place().map(str::to_owned)),
        evidence: vec![
            EvidenceLine {
                number: step.number,
                ..EvidenceLine::new(operation, torn)
            },
            EvidenceLine::new(stop, "the data is still right"),
        ],
        message: says.clone(),
        ..Diagnostic::default()
    };
    let again = "the program runs again";
    let attempts = match &rerun.first_ending {
        None => vec![format!("{again}{printed}")],
        Some(ending) => vec![
            again.to_owned(),
            short(ending),
            format!("it runs once more{printed}"),
        ],
    };
    let steps = attempts.into_iter().chain([short(&rerun.ending)]);
    diagnostic
        .evidence
        .extend(steps.map(|step| EvidenceLine::new(step, "")));
    let is_new =
        |(_, how): &&(String, Leftover)| matches!(how, Leftover::New | Leftover::NewAndEmpty);
    let mut new = state.leftovers.iter().filter(is_new).peekable();
    if !state.is_append && new.peek().is_some() {
        diagnostic.note("left behind", originals::named(new.map(|(path, _)| path)));
    }
    diagnostic.note("see", MANUAL);
    LaterSaveFinding {
        kind: kind.to_owned(),
        says,
        path: named(&step.path).to_owned(),
        crash: state.crash.to_string(),
        kill: is_kill,
        diagnostic,
    }
}
