//! Empties the reports of an earlier run before a command does anything else. However the command
//! then ends, neither `merge` nor a CI system takes an earlier pass for its result.
//!
//! The paths come from the words of the command line, because a command with a wrong option has not
//! passed either. Nothing has compared them with the inputs yet, so only a file that is one of our
//! reports is touched.
#![allow(clippy::disallowed_methods)] // The command line's own files are real.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::BufReader;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use serde::de::IgnoredAny;

use crate::cli::{Command, Stop};
use crate::destinations::{has_report_markup, is_same_file};
use crate::out::{Sink, Stream, is_descriptor};

const OPTIONS: [&str; 3] = ["--json", "--junit", "--html"];

/// For each kind of JSON report with a verdict, some fields that all its versions have.
const FIELDS: [&[&str]; 10] = [
    &["recording", "search", "causes"],     // test, explore FILE
    &["scenarios", "first_seed", "digest"], // run, cluster
    &["scenario", "level", "violations"],   // explore
    &["scenario", "verdict", "digest"],     // replay
    &["files", "passed", "failures"],       // regress
    &["files", "skipped", "interrupted"],   // renew
    &["survived", "mutants"],               // mutants
    &["model", "operations", "linearizable"],
    &["model", "operations", "conclusive"],
    &["dir", "clean", "problems"], // log verify
];

type Fields = BTreeMap<String, IgnoredAny>;

/// `parsed` is what `args` mean.
pub fn withdraw(args: &[OsString], parsed: &Result<Command, Stop>) {
    let words_of_program = match parsed {
        Ok(Command::Test(test)) => test.program.len(),
        Ok(Command::Record(_) | Command::Kill(_)) => return,
        Err(stop) if !stop.is_mistake() => return,
        _ => 0,
    };
    let (outputs, others) = outputs_in(&args[..args.len() - words_of_program]);
    for path in outputs {
        let is_input = others.iter().any(|other| is_same_file(other, path));
        if path.is_file() && !is_descriptor(path) && !is_input && is_report(path) {
            empty(path);
        }
    }
}

/// The values of the [`OPTIONS`], and all other words.
fn outputs_in(args: &[OsString]) -> (Vec<&Path>, Vec<&Path>) {
    let (mut outputs, mut others) = (Vec::new(), Vec::new());
    let mut words = args.iter().take_while(|word| *word != "--");
    while let Some(word) = words.next() {
        let value_of = |option: &str| {
            let rest = word.as_bytes().strip_prefix(option.as_bytes())?;
            Some(Path::new(OsStr::from_bytes(rest.strip_prefix(b"=")?)))
        };
        if OPTIONS.iter().any(|option| word == option) {
            outputs.extend(words.next().map(Path::new));
        } else if let Some(path) = OPTIONS.into_iter().find_map(value_of) {
            outputs.push(path);
        } else {
            others.push(Path::new(word));
        }
    }
    outputs.retain(|path| *path != Path::new("-"));
    (outputs, others)
}

fn is_report(path: &Path) -> bool {
    let open = || File::open(path).map(BufReader::new).ok();
    let object = || serde_json::from_reader::<_, Fields>(open()?).ok();
    let of_array = || {
        serde_json::from_reader::<_, Vec<Fields>>(open()?)
            .ok()?
            .pop()
    };
    let is_ours = |fields: Fields| {
        let has_all = |names: &&[&str]| names.iter().all(|name| fields.contains_key(*name));
        FIELDS.iter().any(has_all)
    };
    object().or_else(of_array).is_some_and(is_ours) || has_report_markup(path)
}

/// The file stays, so that the new report gets its permissions, and links to it still work.
fn empty(path: &Path) {
    let replaced = Sink::file(path)
        .and_then(Sink::into_stream)
        .and_then(Stream::finish);
    // A full disk has no room for the replacement, but lets a file be truncated.
    if replaced.is_err()
        && let Err(error) = File::create(path)
    {
        let path = path.display();
        crate::out::print_error(&format!("{path} still has an earlier report: {error}"));
    }
}
