//! Tests that every command line of a released program is still accepted.

use std::collections::BTreeMap;
use std::ffi::OsString;

use crate::cli;

const LISTING: &str = include_str!("../tests/golden/command-lines.txt");

/// The lines of the listing, with each `$name` replaced by each of its words.
fn command_lines() -> Vec<String> {
    let mut lists: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut all = Vec::new();
    for line in LISTING.lines() {
        if let Some((name, words)) = line.split_once(" = ") {
            lists.entry(name).or_default().extend(words.split(' '));
        } else if !line.is_empty() && !line.starts_with('#') {
            let mut lines = vec![line.to_owned()];
            for (name, words) in lists.iter().filter(|(name, _)| line.contains(*name)) {
                let with_each = |line: String| words.iter().map(move |w| line.replace(name, w));
                lines = lines.into_iter().flat_map(with_each).collect();
            }
            assert!(!lines[0].contains('$'), "an unknown list in `{line}`");
            all.extend(lines);
        }
    }
    all
}

/// What the arguments are parsed to, as text. `None` if they are refused.
fn meaning(arguments: &str) -> Option<String> {
    let words = ["afterimage"].into_iter().chain(arguments.split(' '));
    let command = cli::parse(words.map(OsString::from)).ok()?;
    Some(format!("{command:?}"))
}

#[test]
fn released_command_lines_are_accepted() {
    let mut lines = command_lines();
    assert!(lines.len() > 700, "only {} lines", lines.len());
    lines.retain(|line| match line.split_once(" == ") {
        Some((one, other)) => meaning(one).is_none_or(|one| Some(one) != meaning(other)),
        None => meaning(line).is_none(),
    });
    assert!(lines.is_empty(), "no longer true: {lines:#?}");
}

/// The default of `--budget` depends on the plan's members, so the parser does not know it.
#[test]
fn plans_of_a_protocol_keep_their_released_budgets() {
    let budgets = afterimage_sim::__private::Runner::new(None).budgets();
    assert_eq!((budgets.shrink_alone, budgets.renew), (2000, 5000));
}
