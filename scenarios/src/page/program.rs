//! The page of a recorded program: what a power cut does to its files, and which sync is
//! missing.

use afterimage_disk::explain::{Finding, Kind, Report};
use afterimage_disk::numbers::plural;
use afterimage_disk::recording::Recording;
use afterimage_recorder::ProgramReport;
use serde_json::{Value, json};

use super::Page;
use crate::error::Error;

/// Commands that the page shows.
#[derive(Debug, Default)]
pub struct Commands {
    /// The command that found these results.
    pub again: String,
    /// The command that writes the files of a crash, without the crash and the directory. `None` if
    /// there are no files to write.
    pub replay: Option<String>,
    /// The same for a recovery that was interrupted by a power cut.
    pub replay_recovery: Option<String>,
}

pub fn of_program(told: &ProgramReport<'_>, commands: &Commands) -> Result<String, Error> {
    let program = told.recording.command.join(" ");
    let (mut findings, mut posix) = told.findings();
    // The order is that of the text: first the failures that a sync prevents.
    for part in [&mut findings, &mut posix] {
        part.sort_by_key(|found| found.kind != Kind::MissingSync);
    }
    findings.extend(posix);
    let mut parts = vec![part(told.recording, &findings, None, &commands.replay)?];
    let mut count = findings.len();
    if let Some(recovery) = &told.found.second.failed {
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
    let notes = told.recording.notes.keys();
    let document = json!({
        "program": program,
        "again": commands.again,
        "profile": told.profile.name,
        "restarts": told.restarts,
        // How many failed checks did not count because the failure is known.
        "known": told.found.set_aside,
        "complete": told.found.is_complete(),
        "proof": told.proof(),
        "searched": told.searched(),
        "notes": notes.collect::<Vec<_>>(),
        "parts": parts,
    });
    let page = Page {
        title: &format!("{program}: {}", plural(count as u64, "finding")),
        text: &told.to_string(),
        body: include_str!("program.html"),
        style: include_str!("program.css"),
        script: include_str!("program.js"),
    };
    page.with(&document)
}

/// One recording and what was found in it.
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
