//! Compares the check of a log with a search through all logs, on histories of a sound log with a few
//! random changes.

use std::collections::BTreeMap;

use afterimage_disk::rng::SimRng;
use afterimage_history::{LogFlaw, LogHistory, LogVerdict};
use serde_json::{Value, json};

const ENTRIES: usize = 3;
const POSITIONS: u64 = 5;

#[derive(Debug, Clone)]
enum Call {
    /// The entry is the operation's index.
    Append {
        outcome: &'static str,
        position: Option<u64>,
    },
    Read {
        from: u64,
        is_final: bool,
        found: Vec<(u64, usize)>,
    },
}

#[derive(Debug, Clone)]
struct Operation {
    began: u64,
    ended: u64,
    call: Call,
}

/// No two of its times are equal.
fn history(seed: u64) -> Vec<Operation> {
    let mut rng = SimRng::new(seed, "history");
    let mut draw = |limit| rng.below(limit);
    let (mut all, mut log) = (Vec::new(), Vec::new());
    let span =
        |index: u64, from: u64, length: u64| (from * 16 + index, (from + length + 1) * 16 + index);
    for entry in 0..ENTRIES {
        let (began, ended) = span(entry as u64, 2 * entry as u64, draw(4));
        let outcome = ["ok", "ok", "ok", "info", "fail"][draw(5) as usize];
        let position = log.last().map_or(0, |(last, _)| last + 1) + draw(5) / 4;
        if (outcome == "ok" || outcome == "info" && draw(2) == 0) && position < POSITIONS {
            log.push((position, entry));
        }
        let position = (draw(3) > 0).then_some(position.min(POSITIONS - 1));
        all.push(Operation {
            began,
            ended,
            call: Call::Append { outcome, position },
        });
    }
    for index in 3..7 {
        let is_final = index > 4;
        let (began, ended) = span(
            index,
            if is_final { 6 + draw(8) } else { draw(10) },
            draw(3),
        );
        let from = if is_final { 0 } else { draw(3) };
        let stored = log
            .iter()
            .filter(|(at, entry)| *at >= from && all[*entry].began < ended);
        let found = stored
            .take(if is_final { ENTRIES } else { draw(4) as usize })
            .copied()
            .collect();
        all.push(Operation {
            began,
            ended,
            call: Call::Read {
                from,
                is_final,
                found,
            },
        });
    }
    for _ in 0..draw(3) {
        let (choice, position, entry) = (draw(6), draw(POSITIONS), draw(ENTRIES as u64) as usize);
        match &mut all[draw(7) as usize].call {
            Call::Append { position: own, .. } => *own = Some(position),
            Call::Read { found, .. } if found.is_empty() || choice == 0 => {
                found.push((position, entry));
            }
            Call::Read { found, .. } => match (choice, entry % found.len()) {
                (1, at) => found[at].0 = position,
                (2, at) => found[at].1 = entry,
                (3, _) => found.reverse(),
                (_, at) => _ = found.remove(at),
            },
        }
    }
    all
}

fn check(lines: &[Value]) -> Result<LogVerdict, String> {
    let text = String::from_iter(lines.iter().map(|line| format!("{line}\n")));
    Ok(LogHistory::read(&text)
        .map_err(|it| it.to_string())?
        .0
        .check())
}

fn lines(history: &[Operation]) -> Vec<Value> {
    let mut lines = BTreeMap::new();
    for (process, operation) in history.iter().enumerate() {
        let (invocation, completion) = match &operation.call {
            Call::Append { outcome, position } => (
                json!({"process": process, "type": "invoke", "f": "append", "value": process}),
                json!({"process": process, "type": outcome, "f": "append", "position": position}),
            ),
            Call::Read {
                from,
                is_final,
                found,
            } => (
                json!({"process": process, "type": "invoke", "f": "read", "from": from, "final": is_final}),
                json!({"process": process, "type": "ok", "f": "read", "value": found}),
            ),
        };
        lines.extend([(operation.began, invocation), (operation.ended, completion)]);
    }
    lines.into_values().collect()
}

/// Whether this log, with the position of each entry that it has, gives the history.
fn explains(log: [Option<u64>; ENTRIES], history: &[Operation]) -> bool {
    let mut sorted = Vec::from_iter((0..ENTRIES).filter_map(|entry| Some((log[entry]?, entry))));
    sorted.sort_unstable();
    let shown_by = |operation: &Operation, index: usize| match &operation.call {
        Call::Append { outcome: "ok", .. } => vec![index],
        Call::Append { .. } => Vec::new(),
        Call::Read { found, .. } => found.iter().map(|(_, entry)| *entry).collect(),
    };
    let is_sound = |(index, operation): (usize, &Operation)| {
        let earlier = history
            .iter()
            .enumerate()
            .filter(|(_, it)| it.ended < operation.began);
        match &operation.call {
            Call::Append {
                outcome: "fail", ..
            } => log[index].is_none(),
            Call::Append { outcome, position } => match log[index] {
                None => *outcome != "ok",
                own => {
                    (*outcome != "ok" || position.is_none() || own == *position)
                        && earlier
                            .flat_map(|(at, it)| shown_by(it, at))
                            .all(|entry| log[entry] < own)
                }
            },
            Call::Read {
                from,
                is_final,
                found,
            } => {
                let rest = Vec::from_iter(sorted.iter().copied().filter(|(at, _)| at >= from));
                let binding =
                    earlier.filter(|(_, it)| !matches!(it.call, Call::Read { is_final: true, .. }));
                let mut needed = binding.flat_map(|(at, it)| shown_by(it, at));
                rest.starts_with(found)
                    && found
                        .iter()
                        .all(|(_, entry)| history[*entry].began < operation.ended)
                    && (!is_final || needed.all(|entry| found.iter().any(|it| it.1 == entry)))
            }
        }
    };
    sorted.is_sorted_by(|a, b| a.0 < b.0) && history.iter().enumerate().all(is_sound)
}

#[test]
fn a_history_has_a_finding_if_and_only_if_no_log_explains_it() {
    let choices = POSITIONS + 1;
    let log_of =
        |number: u64| [0, 1, 2].map(|entry| (number / choices.pow(entry) % choices).checked_sub(1));
    let (mut passes, mut alone) = (0, BTreeMap::<LogFlaw, u32>::new());
    for seed in 0..4000 {
        let history = history(seed);
        let verdict = check(&lines(&history)).unwrap();
        let is_explained = (0..choices.pow(3)).any(|number| explains(log_of(number), &history));
        if verdict.why_inconclusive.is_none() {
            assert_eq!(
                verdict.findings.is_empty(),
                is_explained,
                "seed {seed}: {verdict:?} {history:#?}"
            );
            passes += u32::from(is_explained);
        }
        if let [only] = &verdict.findings[..] {
            *alone.entry(only.flaw).or_default() += 1;
        }
    }
    // So each check has decided some history by itself.
    assert!(passes > 1000 && alone.len() == 7, "{passes} {alone:?}");
}

#[test]
fn keys_are_apart_and_a_history_that_cannot_be_checked_is_refused() {
    let line = |kind: &str, f: &str, mut fields: Value| {
        (fields["process"], fields["type"], fields["f"]) = (0.into(), kind.into(), f.into());
        fields
    };
    let append = |key: &str, entry: u64| {
        [
            line("invoke", "append", json!({"key": key, "value": entry})),
            line("ok", "append", json!({"position": u64::MAX})),
        ]
    };
    let read = |key: &str, found: Value| {
        [
            line("invoke", "read", json!({"key": key, "final": true})),
            line("ok", "read", json!({"value": found})),
        ]
    };
    let two = [
        append("a", 1),
        append("b", 2),
        read("a", json!([[u64::MAX, 1]])),
    ]
    .concat();
    let unread = check(&two).unwrap();
    assert!(unread.findings.is_empty() && unread.why_inconclusive.is_some());
    let lost = check(&[&two[..], &read("b", json!([]))].concat()).unwrap();
    assert!(
        lost.findings[0]
            .text
            .starts_with(r#"in key "b", each final read lacks 1"#),
        "{lost:?}"
    );
    for (lines, expected) in [
        (
            [append("a", 1), append("a", 1)].concat(),
            "each entry is appended once",
        ),
        (
            read("a", json!([1, 2])).to_vec(),
            "an array of [position, entry]",
        ),
        (read("a", json!([[-1, 2]])).to_vec(), "a position"),
        (
            vec![line("invoke", "read", json!({"from": 3, "final": true}))],
            "at which a final read begins",
        ),
        (
            vec![line("invoke", "add", json!({}))],
            "it has append and read",
        ),
    ] {
        let error = check(&lines).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
