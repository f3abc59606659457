//! Builds the HTML report for a recorded program: what a power cut does to its files, and which
//! sync is missing. The data is embedded as JSON, which `program.js` renders.

use afterimage_disk::explain::{Finding, Kind, Report};
use afterimage_disk::numbers::plural;
use afterimage_disk::recording::Recording;
use afterimage_recorder::TestResult;
use afterimage_sim::runner::page::Page;
use serde_json::{Value, json};

use crate::error::Error;
use crate::program::files_command;

const PAGE: Page = Page::new(
    include_str!("program.html"),
    include_str!("program.css"),
    concat!(include_str!("faults.js"), include_str!("program.js")),
);

/// Commands that the page shows.
#[derive(Debug, Default)]
pub struct Commands {
    /// The command that found these results.
    pub again: String,
    /// The `replay` command that recreates the files of a crash; the page adds the crash's id and
    /// the directory. `None` if there are no files to write.
    pub replay: Option<String>,
    /// The same for a recovery that was interrupted by a power cut.
    pub replay_recovery: Option<String>,
}

pub fn of_program(result: &TestResult<'_>, commands: &Commands) -> Result<String, Error> {
    let report = &result.report;
    let program = result.recording.command.join(" ");
    let (mut findings, mut posix_only) = result.findings();
    // As in the terminal: the chosen filesystem's findings first, and missing syncs first in each.
    for part in [&mut findings, &mut posix_only] {
        part.sort_by_key(|found| found.kind != Kind::MissingSync);
    }
    findings.extend(posix_only);
    let mut parts = vec![part(result.recording, &findings, None, &commands.replay)?];
    let mut count = findings.len();
    if let Some(recovery) = &result.found.second.failed {
        let about = match recovery.of_kill() {
            Some((last, next)) => format!(
                "The program was killed right after {last}. The check recovers, from operation \
                 {next} on, and the power fails."
            ),
            None => "The power failed once before. The check recovers from that, and the power \
                     fails again."
                .to_owned(),
        };
        let findings = &recovery.explained.findings;
        let replay = &commands.replay_recovery;
        parts.push(part(&recovery.recording, findings, Some(about), replay)?);
        count += findings.len();
    }
    let faults = report.io_faults.iter().flat_map(|faults| &faults.findings);
    let faults = faults.map(|finding| {
        let mut shown = json!(finding);
        shown["files"] = json!(files_command(finding));
        shown
    });
    let faults: Vec<Value> = faults.collect();
    count += faults.len();
    let document = json!({
        "program": program,
        "again": commands.again,
        "profile": report.profile,
        "restarts": report.restarts,
        "headline": report.headline(),
        "remarks": report.remarks(),
        "proof": result.proof(),
        "searched": report.totals(),
        "notes": report.notes,
        "parts": parts,
        "faults": faults,
    });
    let title = format!("{program}: {}", plural(count as u64, "finding"));
    Ok(PAGE.render(&title, &result.to_string(), &document))
}

/// One section of the page: a recording and its findings. `about` introduces a recovery's section.
fn part(
    recording: &Recording,
    findings: &[Finding],
    about: Option<String>,
    replay: &Option<String>,
) -> Result<Value, Error> {
    let report = Report {
        recording,
        findings,
    };
    let mut part = report.data()?;
    part["about"] = json!(about);
    part["replay"] = json!(replay);
    Ok(part)
}
