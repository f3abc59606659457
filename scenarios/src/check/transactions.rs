//! `afterimage check --model list-append`: reports whether transactions keep an isolation level. The
//! format and the anomalies are in `docs/histories.md`.

use std::io::Write;

use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::numbers::{plural, seconds};
use afterimage_history::{Isolation, IsolationVerdict, TransactionHistory};

use super::gap::Gap;
use super::unread::UnreadWrites;
use crate::cli::CheckArgs;
use crate::clock::Stopwatch;
use crate::error::Error;
use crate::json;
use crate::out::style::{GREEN, RED, YELLOW, styled};
use crate::status::Status;

pub fn check(args: &CheckArgs, text: &str, level: Isolation) -> Result<Status, Error> {
    let clock = Stopwatch::start();
    let history =
        TransactionHistory::read(text).map_err(|error| Error::in_file(&args.file, error))?;
    let (json, mut out) = args.json.open()?;
    let verdict = history.check(level);
    let wall = clock.elapsed();
    let appends = history.acknowledged_appends(level);
    let unread = UnreadWrites::new(appends.map(|(key, read_back)| (Some(key), read_back)));
    let gap = match verdict.why_inconclusive() {
        Some(why) => Some(Gap::Blind(why.to_owned())),
        None => unread.gap().filter(|_| verdict == IsolationVerdict::Holds),
    };
    let (status, result, anomalies) = match &verdict {
        IsolationVerdict::Holds if !gap.as_ref().is_some_and(Gap::is_blind) => (
            Status::Ok,
            styled(GREEN, &format!("{level} holds")),
            &[][..],
        ),
        IsolationVerdict::Violated(anomalies) => {
            let result = styled(RED, &format!("{level} is violated"));
            (Status::Broken, result, &anomalies[..])
        }
        _ => (Status::Unproven, styled(YELLOW, "not proved"), &[][..]),
    };
    let count = plural(history.invocations() as u64, "transaction");
    writeln!(
        out,
        "{}: {result}, {count}, {} acknowledged, {}",
        args.file.display(),
        history.acknowledged(),
        seconds(wall)
    )?;
    if let Some(gap) = &gap {
        writeln!(out, "{gap}")?;
    }
    if let Some((shortest, others)) = anomalies.split_first() {
        for line in shortest.lines(history.unit) {
            writeln!(out, "  {}", safe_line(&line))?;
        }
        if !others.is_empty() {
            let names = Vec::from_iter(others.iter().map(|other| other.kind.name()));
            writeln!(out, "  also      {}", names.join(", "))?;
        }
    }
    out.flush()?;
    let report = serde_json::json!({
        "valid": status != Status::Broken,
        "conclusive": status != Status::Unproven,
        "gaps": gap.as_slice(),
        "operations": history.invocations(),
        "acknowledged": history.acknowledged(),
        "wall_s": json::seconds(wall),
        "model": "list-append",
        "isolation": level.name(),
        "positions": history.unit.plural(),
        "anomalies": anomalies,
    });
    json::write(json, &report);
    Ok(status)
}
