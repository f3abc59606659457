//! `afterimage litmus`: compares the simulated disk with real ones. A litmus test is a few file
//! operations, with the outcomes *observed* on real filesystems after power cuts. Each must be
//! *reachable* under the simulated disk's crash rules (its profile), or it counts as *missing*.

use std::io::Write;

use afterimage_disk::litmus::{self, Row, Suite};
use afterimage_disk::numbers::plural;
use serde::Serialize;

use crate::cli::LitmusArgs;
use crate::error::Error;
use crate::out::Out;
use crate::out::style::{GREEN, RED, YELLOW, styled};
use crate::status::Status;
use crate::{files, json};

pub fn litmus(args: &LitmusArgs) -> Result<Status, Error> {
    let text = files::read_text(&args.file)?;
    let in_suite = |error: litmus::LitmusError| Error::in_file(&args.file, error);
    let suite: Suite = text.parse().map_err(in_suite)?;
    let (json, mut out) = args.json.open()?;
    let rows = litmus::compare(&suite, args.profile).map_err(in_suite)?;

    for of_test in rows.chunk_by(|a, b| a.name == b.name) {
        table(&mut out, of_test)?;
    }
    let is_empty = rows.iter().all(|row| row.observed == 0);
    let missing: usize = rows.iter().map(|row| row.missing.len()).sum();
    writeln!(
        out,
        "{}, {}: {}",
        plural(suite.tests.len() as u64, "test"),
        plural(rows.len() as u64, "comparison"),
        match missing {
            0 if is_empty => styled(YELLOW, "nothing compared"),
            0 => styled(GREEN, "every observed outcome is reachable"),
            _ => styled(RED, &format!("{missing} observed but not reachable")),
        },
    )?;
    out.flush()?;
    let tests = rows.into_iter().map(|row| LitmusTest {
        never_seen: row.never_seen(),
        row,
    });
    let report = JsonReport {
        tests: tests.collect(),
    };
    json::write(json, &report);
    if is_empty {
        crate::out::print_error("the file has no observed outcomes, so nothing was compared");
        return Ok(Status::Unproven);
    }
    Ok(Status::broken_if(missing > 0))
}

#[derive(Serialize)]
struct JsonReport {
    tests: Vec<LitmusTest>,
}

/// The outcomes of one test on one filesystem, against one profile.
#[derive(Serialize)]
struct LitmusTest {
    #[serde(flatten)]
    row: Row,
    /// The number of reachable outcomes that were never observed. `None`: too many to count.
    never_seen: Option<usize>,
}

/// Prints the results of one test on each filesystem.
fn table(out: &mut Out, rows: &[Row]) -> Result<(), Error> {
    writeln!(
        out,
        "{:<22} {:<15} {:>8} {:>9} {:>10} {:>7}",
        rows[0].name, "profile", "observed", "reachable", "never seen", "missing"
    )?;
    for row in rows {
        let number = |count: Option<usize>| match count {
            Some(count) => count.to_string(),
            None => "> 10^6".to_owned(),
        };
        writeln!(
            out,
            "  {:<20} {:<15} {:>8} {:>9} {:>10} {:>7}",
            row.fs,
            row.profile,
            row.observed,
            number(row.reachable),
            number(row.never_seen()),
            row.missing.len(),
        )?;
        for outcome in &row.missing {
            let files = outcome.content.iter();
            let files: Vec<String> = files.map(|(name, runs)| format!("{name}={runs}")).collect();
            let (label, files) = (&outcome.label, files.join("; "));
            writeln!(out, "    {} {label}: {{{files}}}", styled(RED, "missing"))?;
        }
    }
    Ok(())
}
