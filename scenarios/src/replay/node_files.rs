//! `afterimage replay --into` for a cluster of programs: writes out each node's files as they were at
//! one time, and beside them the clients' history until then.
#![allow(clippy::disallowed_methods)] // The user's own files are real.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use afterimage_cluster::{
    Halt, NodeFiles, ProgramOutcome, Start, TellingTime, millis, telling_time,
};
use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::disk::Kind;
use afterimage_disk::recording::Rights;
use afterimage_recorder::lay_out_entries;
use afterimage_sim::report::{Refusal, RunReport};
use afterimage_sim::run::{Detail, RunOptions};

use crate::cli::ReplayArgs;
use crate::error::Error;
use crate::out::{Out, note};
use crate::seed::load::LoadedPlan;
use crate::status::Status;

const HISTORY_FILE: &str = "history.jsonl";

pub fn write_out(args: &ReplayArgs, loaded: &LoadedPlan, into: &Path) -> Result<Status, Error> {
    // A run takes long, so a directory that can't be made is reported first.
    fs::create_dir(into).map_err(Error::io("create", into))?;
    let (run, occasion) = chosen_run(args, loaded).inspect_err(|_| {
        // It was made just now, and is empty. The other error is the one to report.
        let _ = fs::remove_dir(into);
    })?;
    let mut lines = vec![format!(
        "The files at {}{occasion}:",
        millis(run.simulated_us)
    )];
    for files in &run.programs().files {
        let dir = into.join(files.role.to_string());
        write_node(files, &dir).map_err(Error::io("write to", &dir))?;
        let state = describe(files, run.simulated_us);
        lines.push(format!("{}: {state}", dir.display()));
    }
    if let Some(history) = run.programs().history.as_ref().filter(|it| !it.is_empty()) {
        let path = into.join(HISTORY_FILE);
        let written = File::create_new(&path).and_then(|mut it| it.write_all(history.as_bytes()));
        written.map_err(Error::io("write", &path))?;
        let path = path.display();
        lines.push(format!("{path}: the clients' operations until then"));
    }
    let mut out = Out::stdout();
    writeln!(out, "{}", lines.join("\n"))?;
    out.flush()?;
    Ok(Status::Ok)
}

/// A run that has ended at the wanted time, and a clause that says why this time was chosen.
fn chosen_run(args: &ReplayArgs, loaded: &LoadedPlan) -> Result<(RunReport, String), Error> {
    if let Some(at_us) = args.until_us {
        let run = run_until(args, loaded, Some(at_us), None)?;
        if run.simulated_us < at_us {
            let reason = run.refusal.as_ref().map(|it| format!(" ({it})"));
            return Err(Error::Other(format!(
                "--until is too late: the run ends at {} with {}{}",
                millis(run.simulated_us),
                run.headline(),
                reason.unwrap_or_default()
            )));
        }
        return Ok((run, String::new()));
    }
    let whole = run_until(args, loaded, None, None)?;
    let (at_us, telling) = telling_time(&whole);
    let verdict = whole.headline();
    let mut at_start = None;
    let occasion = match telling {
        TellingTime::FailedStart(start) => {
            at_start = Some(start);
            format!(", when {} begins the start that fails", start.role)
        }
        TellingTime::WrongResult => format!(", when the operation ends that shows {verdict}"),
        TellingTime::End => format!(", when the run ends with {verdict}"),
    };
    if let TellingTime::End = telling {
        return Ok((whole, occasion));
    }
    let part = run_until(args, loaded, Some(at_us), at_start)?;
    let [whole_history, part_history] =
        [&whole, &part].map(|run| run.programs().history.as_deref().unwrap_or_default());
    if part.simulated_us != at_us || !whole_history.starts_with(part_history) {
        return Err(Error::Other(format!(
            "the programs do not repeat their run, so their files at {} can't be made again",
            millis(at_us)
        )));
    }
    Ok((part, occasion))
}

fn run_until(
    args: &ReplayArgs,
    loaded: &LoadedPlan,
    at_us: Option<u64>,
    at_start: Option<Start>,
) -> Result<RunReport, Error> {
    let mutant = args.planted.mutant;
    let mut options = RunOptions::with_mutant(mutant);
    options.history = true;
    // Only the trace has the times of the operations.
    options.trace = at_us.is_none().then_some(Detail::Story);
    let halt = Halt {
        at_us,
        at_start,
        keeps_files: true,
        core_dir: None,
    };
    let runner = loaded.halting_runner(mutant, halt);
    let run = runner.run_bounded(&loaded.plan, options, |_| {});
    match &run.refusal {
        Some(Refusal::Untestable { .. }) | None if !run.programs().files.is_empty() => Ok(run),
        Some(refusal) => Err(Error::Refused(refusal.clone())),
        None => Err(Error::Other("the run has left no files".to_owned())),
    }
}

fn describe(files: &NodeFiles, now_us: u64) -> String {
    let state = match files.is_running {
        true if files.last.start.is_some_and(|it| it.at_us == now_us) => "starting",
        true => "running",
        false => "down",
    };
    let writes = if files.disk.pending().is_empty() {
        "no unsynced changes"
    } else {
        "unsynced changes included"
    };
    let cut = files.last.power_cut_us;
    let cut = cut.map(|us| format!(", last power cut at {}", millis(us)));
    format!("{state}, {writes}{}", cut.unwrap_or_default())
}

fn write_node(files: &NodeFiles, dir: &Path) -> io::Result<()> {
    let mut entries = files.disk.entries();
    entries.retain_mut(|entry| {
        let Kind::Symlink { target } = &mut entry.kind else {
            return true;
        };
        let link = format!("{} -> {target}", dir.join(&entry.path).display());
        let Some(confined) = confined(Path::new(&entry.path), Path::new(target), &files.data_dir)
        else {
            note(&safe_line(&format!(
                "left out the symbolic link {link}, which may lead out of the node's files"
            )));
            return false;
        };
        if confined != Path::new(target) {
            note(&safe_line(&format!(
                "made the symbolic link {link} relative"
            )));
            *target = confined.to_string_lossy().into_owned();
        }
        true
    });
    let rights = Rights {
        modes: files.modes.clone(),
        owners: &BTreeMap::new(),
    };
    fs::create_dir(dir)?;
    lay_out_entries(&files.disk, entries, &rights, dir)?;
    fs::set_permissions(dir, Permissions::from_mode(files.root_mode))
}

/// A target for `link` that stays among the node's files wherever they are, if there is one. A real
/// server would follow any other link to the user's own files.
fn confined(link: &Path, target: &Path, data_dir: &Path) -> Option<PathBuf> {
    let depth = link.components().count() - 1;
    let relative = match target.strip_prefix(data_dir) {
        Ok(inner) if depth == 0 && inner == Path::new("") => PathBuf::from("."),
        Ok(inner) => Path::new(&"../".repeat(depth)).join(inner),
        Err(_) => target.to_owned(),
    };
    let parts = Vec::from_iter(relative.components().filter(|it| *it != Component::CurDir));
    let ups = parts.iter().take_while(|it| **it == Component::ParentDir);
    let ups = ups.count();
    // A `..` after a name may begin at the target of another link.
    let only_descends = (parts[ups..].iter()).all(|it| matches!(it, Component::Normal(_)));
    (ups <= depth && only_descends).then_some(relative)
}
