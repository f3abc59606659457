//! `afterimage check`: reads a history of client operations, and reports whether it is
//! linearizable. The algorithm is in `afterimage_sim::linear`, the format in `docs/histories.md`.

use std::io::{self, Write};
use std::path::Path;

use afterimage_disk::numbers::{plural, seconds};
use afterimage_sim::linear::{self, Explanation, History, Judgement};
use serde::Serialize;

use crate::cli::CheckArgs;
use crate::clock::Stopwatch;
use crate::error::Error;
use crate::json;
use crate::out::Out;
use crate::out::style::{GREEN, RED, styled};
use crate::status::Status;

pub fn check(args: &CheckArgs) -> Result<Status, Error> {
    let text = read(&args.file)?;
    let history =
        History::parse(&text, args.model).map_err(|error| Error::in_file(&args.file, error))?;
    let (json, mut out) = args.json.open()?;
    let clock = Stopwatch::start();
    let outcome = linear::check(&history);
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
    let verdict = match failure {
        None => styled(GREEN, "linearizable"),
        Some(_) => styled(RED, "not linearizable"),
    };
    let count = plural(operations, "operation");
    let (file, took) = (args.file.display(), seconds(wall));
    writeln!(out, "{file}: {verdict}, {count}, {took}")?;
    if let Some(explanation) = &failure {
        print(&mut out, explanation)?;
    }
    out.flush()?;
    let json_report = JsonReport {
        linearizable: failure.is_none(),
        operations,
        wall_s: json::seconds(wall),
        model: args.model.name(),
        prefix: failure.as_ref().map(prefix),
    };
    json::write(json, &json_report)?;
    if operations == 0 {
        crate::error::print("the history has no operations, so nothing was checked");
        return Ok(Status::Unproven);
    }
    Ok(Status::broken_if(failure.is_some()))
}

/// What `--json` writes.
#[derive(Serialize)]
struct JsonReport<'a> {
    linearizable: bool,
    /// The number of invocations.
    operations: u64,
    wall_s: f64,
    model: &'static str,
    /// The smallest prefix that fails, as far as a limited search can tell.
    prefix: Option<Prefix<'a>>,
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

/// Reads the whole history; `-` is standard input.
fn read(path: &Path) -> Result<String, Error> {
    let text = if path == Path::new("-") {
        io::read_to_string(io::stdin())
    } else {
        std::fs::read_to_string(path)
    };
    text.map_err(Error::io("read", path))
}

fn print(out: &mut Out, explanation: &Explanation) -> Result<(), Error> {
    let Explanation { model, line, .. } = explanation;
    let last = explanation.last.describe(*model);
    writeln!(out, "  fails at  line {line}: {last}")?;
    if let Some(key) = &explanation.key {
        writeln!(out, "  key       {key:?}")?;
    }
    let operations = plural(explanation.operations as u64, "operation");
    let completions = plural(explanation.completions as u64, "completion");
    writeln!(
        out,
        "  prefix    lines 1 to {line} are the shortest failing prefix: {operations}, {completions}"
    )?;
    writeln!(out, "  conflict  these operations have no valid order:")?;
    for operation in &explanation.stuck {
        writeln!(out, "              {}", operation.describe(*model))?;
    }
    Ok(())
}

fn prefix(explanation: &Explanation) -> Prefix<'_> {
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
                what: operation.describe(model),
                invoked: operation.invoked,
                ended: operation.ended.map(|(line, _)| line),
            })
            .collect(),
    }
}
