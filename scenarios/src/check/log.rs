//! `afterimage check --model log`.

use std::io::Write;

use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::numbers::plural;
use afterimage_history::LogHistory;
use serde_json::json;

use super::gap::Gap;
use crate::cli::CheckArgs;
use crate::error::Error;
use crate::out::style::{GREEN, RED, YELLOW, styled};
use crate::status::Status;

pub fn check(args: &CheckArgs, text: &str) -> Result<Status, Error> {
    let (history, unit) =
        LogHistory::read(text).map_err(|error| Error::in_file(&args.file, error))?;
    let (json, mut out) = args.json.open()?;
    let verdict = history.check();
    let (status, words) = match (&verdict.findings[..], verdict.why_inconclusive) {
        ([], None) => (Status::Ok, styled(GREEN, "one log explains it")),
        ([], Some(why)) => (Status::Unproven, styled(YELLOW, why)),
        _ => (Status::Broken, styled(RED, "no log explains it")),
    };
    let count = plural(history.operations, "operation");
    writeln!(out, "{}: {count}, {words}", args.file.display())?;
    let mut findings = Vec::new();
    for finding in &verdict.findings {
        let (name, text) = (finding.flaw.name(), safe_line(&finding.text));
        let places = Vec::from_iter(finding.lines.iter().map(|line| format!("{unit} {line}")));
        writeln!(out, "  {name:<11}{text} ({})", places.join(", "))?;
        findings.push(json!({"kind": name, "text": finding.text, "at": finding.lines}));
    }
    out.flush()?;
    let why = (verdict.why_inconclusive).filter(|_| status == Status::Unproven);
    let gap = why.map(|why| Gap::Blind(why.to_owned()));
    let report = json!({
        "valid": status != Status::Broken,
        "conclusive": status != Status::Unproven,
        "gaps": gap.as_slice(),
        "operations": history.operations,
        "model": "log",
        "positions": unit.plural(),
        "findings": findings,
    });
    crate::json::write(json, &report);
    Ok(status)
}
