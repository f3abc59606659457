//! Builds the HTML report for a recorded program: what a power cut does to its files, and which
//! sync is missing. The data is embedded as JSON, which `program.js` renders. The frame that it shares
//! with the report of a simulated run is in `afterimage_sim::explain::page`.

use afterimage_disk::diagnostic::PLAIN;
use afterimage_disk::explain::FindingsText;
use afterimage_disk::numbers::plural;
use afterimage_recorder::{FindingList, TestResult, TextOptions, listed_findings};
use afterimage_sim::explain::page::Page;
use serde_json::json;

use super::{replay_command, text_options};
use crate::error::Error;

const PAGE: Page = Page::new(
    include_str!("program.html"),
    include_str!("program.css"),
    concat!(include_str!("faults.js"), include_str!("program.js")),
);

pub fn of_program(result: &TestResult<'_>) -> Result<String, Error> {
    let report = &result.report;
    let program = result.recording.command.join(" ");
    // Each part is a recording with its findings.
    let part = |recording, findings| {
        FindingsText {
            recording,
            findings,
        }
        .data()
    };
    let findings = <[_; 2]>::from(result.findings()).concat();
    let mut parts = vec![part(result.recording, &findings)?];
    if let Some(recovery) = &result.found.second.failed {
        parts.push(part(&recovery.recording, &recovery.explained.findings)?);
    }
    let (mut crashes, mut faults) = (Vec::new(), Vec::new());
    let listed = listed_findings(report, &replay_command);
    let count = listed.iter().filter(|it| it.counts()).count();
    for found in listed {
        let (part, index) = match found.list {
            FindingList::Crash => (0, found.index),
            FindingList::PosixOnly => (0, report.causes.len() + found.index),
            FindingList::SecondCrash => (1, found.index),
            FindingList::LaterSave | FindingList::Fault => {
                let is_fault = found.list == FindingList::Fault;
                let mut finding = json!(found.diagnostic);
                finding["cause"] = json!(if is_fault { "Fault" } else { "Crash" });
                faults.push(finding);
                continue;
            }
        };
        crashes.push(json!({ "part": part, "index": index, "diagnostic": found.diagnostic }));
    }
    let options = TextOptions {
        paint: PLAIN,
        ..text_options(/* is_verbose */ true, &replay_command)
    };
    let text = options.render(report);
    let document = json!({
        "program": program,
        "again": crate::cli::command_line(),
        "profile": report.profile,
        "doubtful": !report.complete || !report.warnings.is_empty(),
        "restarts": report.restarts,
        "headline": report.headline(),
        "remarks": report.remarks(),
        "searched": report.totals(),
        "notes": report.notes,
        "parts": parts,
        "crashes": crashes,
        "faults": faults,
        "text": text,
    });
    let title = format!("{program}: {}", plural(count as u64, "finding"));
    Ok(PAGE.render(&title, &text, &document))
}
