//! `afterimage check`: reads a history of client operations, and reports whether it is
//! linearizable. The algorithm is in `afterimage_history`, the format in `docs/histories.md`.

mod gap;
mod log;
mod transactions;
mod unread;

use std::io::{self, Read, Write};
use std::path::Path;

use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::numbers::{plural, seconds};
use afterimage_history::{
    self as linear, Call, Collection, CollectionHistory, CollectionVerdict, DataModel, Explanation,
    HistoryFile, Judgement, Model, ModelName, Operation, Semantics,
};
use serde::Serialize;

use self::gap::Gap;
use self::unread::UnreadWrites;
use crate::cli::CheckArgs;
use crate::clock::Stopwatch;
use crate::error::Error;
use crate::out::Out;
use crate::out::style::{GREEN, RED, YELLOW, styled};
use crate::status::Status;
use crate::{files, json};

pub fn check(args: &CheckArgs) -> Result<Status, Error> {
    let semantics = semantics(args)?;
    let model = args.model.with(args.isolation, "--isolation");
    let model = match model.map_err(Error::Other)? {
        DataModel::Linear(model) => model,
        _ if args.strict_cas => {
            return Err(Error::Other(
                "--strict-cas is for --model register".to_owned(),
            ));
        }
        DataModel::Collection(kind) => return check_collection(args, kind),
        DataModel::Log => return log::check(args, &read(&args.file)?),
        DataModel::ListAppend(level) => {
            return transactions::check(args, &read(&args.file)?, level);
        }
    };
    let input = HistoryFile::read(&read(&args.file)?, model);
    let input = input.map_err(|error| Error::in_file(&args.file, error))?;
    let history = &input.history;
    let (json, mut out) = args.json.open()?;
    let clock = Stopwatch::start();
    let outcome = linear::check_with(history, &semantics);
    let wall = clock.elapsed();
    let failure = match outcome {
        Judgement::Linearizable => None,
        Judgement::Fails(explanation) => Some(explanation),
        Judgement::Undecided { configurations } => {
            let what =
                format!("undecided: gave up after {configurations} configurations of one key");
            return Err(Error::in_file(&args.file, what));
        }
    };

    let operations = history.operations.len() as u64;
    let unread = UnreadWrites::of_file(&input, args.strict_cas);
    let gap = unread.gap().filter(|_| failure.is_none());
    let conclusive = !gap.as_ref().is_some_and(Gap::is_blind);
    let verdict = match failure {
        None if !conclusive => styled(YELLOW, "not proved"),
        None => styled(GREEN, "linearizable"),
        Some(_) => styled(RED, "not linearizable"),
    };
    let count = plural(operations, "operation");
    let (file, took) = (args.file.display(), seconds(wall));
    writeln!(out, "{file}: {verdict}, {count}, {took}")?;
    if let Some(explanation) = &failure {
        print(&mut out, &input, explanation)?;
    }
    print_skipped(&mut out, &input)?;
    if let Some(gap) = gap.as_ref().filter(|_| operations > 0) {
        writeln!(out, "{gap}")?;
    }
    out.flush()?;
    let json_report = JsonReport {
        linearizable: failure.is_none(),
        conclusive,
        gaps: gap.as_slice(),
        operations,
        wall_s: json::seconds(wall),
        model: model.name(),
        prefix: failure.as_ref().map(|failure| prefix(&input, failure)),
        strict_cas: args.strict_cas,
        positions: input.unit.plural(),
        nemesis_entries: input.nemesis_entries,
        other_lines: input.other_lines,
    };
    json::write(json, &json_report);
    if operations == 0 {
        crate::out::print_error("the history has no operations, so nothing was checked");
    }
    Ok(match failure {
        None if !conclusive => Status::Unproven,
        _ => Status::broken_if(failure.is_some()),
    })
}

fn check_collection(args: &CheckArgs, kind: Collection) -> Result<Status, Error> {
    let input = CollectionHistory::read(&read(&args.file)?, kind);
    let (history, unit) = input.map_err(|error| Error::in_file(&args.file, error))?;
    let (json, mut out) = args.json.open()?;
    let mut found = history.check();
    if found.verdict == CollectionVerdict::Intact && history.has_unseen_elements() {
        found.verdict = CollectionVerdict::Inconclusive(
            "elements are missing, but a dequeue whose outcome is unknown may have taken them",
        );
    }
    let (status, style, lost, unexpected) = match &found.verdict {
        CollectionVerdict::Intact => (Status::Ok, GREEN, None, None),
        CollectionVerdict::Inconclusive(_) => (Status::Unproven, YELLOW, None, None),
        CollectionVerdict::Lost { elements, .. } => (Status::Broken, RED, Some(elements), None),
        CollectionVerdict::Unexpected(elements) => (Status::Broken, RED, None, Some(elements)),
    };
    let (file, count) = (args.file.display(), plural(history.operations, "operation"));
    writeln!(
        out,
        "{file}: {count}, {}",
        styled(style, &safe_line(&found.to_string()))
    )?;
    if let Some((position, element)) = lost.or(unexpected).and_then(|all| all.first()) {
        writeln!(out, "  first     {unit} {position}: {}", safe_line(element))?;
    }
    let gap = match found.verdict {
        CollectionVerdict::Inconclusive(why) => Some(Gap::Blind(why.to_owned())),
        _ => None,
    };
    let report = serde_json::json!({
        "valid": status != Status::Broken,
        "conclusive": status != Status::Unproven,
        "gaps": gap.as_slice(),
        "operations": history.operations,
        "model": kind.name(),
        "positions": unit.plural(),
        "key": found.key,
        "lost": lost,
        "unexpected": unexpected,
    });
    json::write(json, &report);
    Ok(status)
}

/// What `--json` writes.
#[derive(Serialize)]
struct JsonReport<'a> {
    linearizable: bool,
    /// False if a system that loses all writes of a key would pass.
    conclusive: bool,
    gaps: &'a [Gap],
    /// The number of invocations.
    operations: u64,
    wall_s: f64,
    model: &'static str,
    /// The smallest prefix that fails, as far as a limited search can tell.
    prefix: Option<Prefix<'a>>,
    strict_cas: bool,
    /// What the positions in `prefix` count: `lines` or `entries`.
    positions: &'static str,
    nemesis_entries: usize,
    other_lines: usize,
}

#[derive(Serialize)]
struct Prefix<'a> {
    /// The number of lines in the prefix.
    lines: usize,
    operations: usize,
    completions: usize,
    key: Option<&'a str>,
    /// The operations for which no valid order exists, whatever the other operations did.
    stuck: Vec<Stuck<'a>>,
}

#[derive(Serialize)]
struct Stuck<'a> {
    process: &'a str,
    /// The operation's name, such as `read`.
    f: &'static str,
    what: String,
    /// The lines of the history on which the operation was invoked, and on which it ended.
    invoked: usize,
    ended: Option<usize>,
}

fn semantics(args: &CheckArgs) -> Result<Semantics, Error> {
    let semantics = if args.strict_cas {
        Semantics::strict()
    } else {
        Semantics::jepsen()
    };
    let Some(initial) = &args.initial else {
        return Ok(semantics);
    };
    if args.model != ModelName::Linear(Model::Register) {
        return Err(Error::Other("--initial is for --model register".to_owned()));
    }
    semantics.with_initial_register(initial).ok_or_else(|| {
        let expected = "null, a number, a boolean or a string in double quotes";
        Error::Other(format!("--initial is `{initial}`, not {expected}"))
    })
}

/// Reads the whole history; `-` is standard input.
fn read(path: &Path) -> Result<String, Error> {
    let mut bytes = Vec::new();
    if path == Path::new("-") {
        let read = io::stdin().read_to_end(&mut bytes);
        read.map_err(Error::io("read", path))?;
    } else {
        bytes = files::read(path)?;
    }
    files::decode(bytes).map_err(|what| Error::in_file(path, what))
}

/// Says what the verdict does not rest on.
fn print_skipped(out: &mut Out, input: &HistoryFile) -> Result<(), Error> {
    if input.nemesis_entries > 0 {
        let events = plural(input.nemesis_entries as u64, "nemesis event");
        writeln!(out, "  skipped   {events}")?;
    }
    if input.other_lines > 0 {
        let lines = plural(input.other_lines as u64, "line");
        writeln!(out, "  skipped   {lines} without an operation")?;
    }
    Ok(())
}

fn print(out: &mut Out, input: &HistoryFile, explanation: &Explanation) -> Result<(), Error> {
    let (unit, units, line) = (input.unit, input.unit.plural(), explanation.line);
    let last = input.describe(&explanation.last);
    writeln!(out, "  fails at  {unit} {line}: {last}")?;
    if let Some(key) = &explanation.key {
        writeln!(out, "  key       {key:?}")?;
    }
    let operations = plural(explanation.operations as u64, "operation");
    let completions = plural(explanation.completions as u64, "completion");
    writeln!(
        out,
        "  prefix    {units} 1 to {line} are the shortest failing prefix: {operations}, {completions}"
    )?;
    writeln!(out, "  conflict  these operations have no valid order:")?;
    for operation in &explanation.stuck {
        writeln!(out, "              {}", input.describe(operation))?;
    }
    let is_null = |seen: &String| explanation.model == Model::Register && seen == "null";
    if matches!(&explanation.last.call, Call::Read { seen: Some(seen) } if is_null(seen)) {
        writeln!(
            out,
            "  note      a read of null saw no value; Knossos would let it match any"
        )?;
    }
    if let Some((seen, written)) = same_as_floats(input, &explanation.last) {
        writeln!(
            out,
            "  note      {seen} is not the written {written}, though both round to one float"
        )?;
    }
    Ok(())
}

/// The number that a read saw, and another one that was written and has the same 64-bit float. The
/// client or the store may have rounded it.
fn same_as_floats<'a>(input: &'a HistoryFile, read: &'a Operation) -> Option<(&'a str, &'a str)> {
    let Call::Read { seen: Some(seen) } = &read.call else {
        return None;
    };
    let float = |text: &str| text.parse::<f64>().ok().filter(|float| float.is_finite());
    let rounded = float(seen)?;
    let mut operations = input.history.operations.iter();
    operations.find_map(|operation| match &operation.call {
        Call::Write { value } | Call::Cas { to: value, .. }
            if operation.key == read.key && value != seen && float(value) == Some(rounded) =>
        {
            Some((seen.as_str(), value.as_str()))
        }
        _ => None,
    })
}

fn prefix<'a>(input: &HistoryFile, explanation: &'a Explanation) -> Prefix<'a> {
    let model = explanation.model;
    Prefix {
        lines: explanation.line,
        operations: explanation.operations,
        completions: explanation.completions,
        key: explanation.key.as_deref(),
        stuck: explanation
            .stuck
            .iter()
            .map(|operation| Stuck {
                process: &operation.process,
                f: operation.call.name(model),
                what: input.describe(operation),
                invoked: operation.invoked,
                ended: operation.ended.map(|(line, _)| line),
            })
            .collect(),
    }
}
