//! `afterimage log repair`: shows how a store's directory would be repaired, and which entries that
//! would lose. With `--yes`, makes a backup, repairs, and verifies again. The engine's `Inspector`
//! does the work; this file prints it as text and JSON.

use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_disk::numbers::plural;
use afterimage_engine::fs::OsFs;
use afterimage_engine::inspect::{Action, Inspector, Loss, Repair};
use afterimage_engine::threads::SystemEnv;
use afterimage_sim::user_files::atomic::{parent_of, sync_dir};
use serde::Serialize;

use super::verify::{self, Findings, OutlookItem, ProblemItem, VerifyReport};
use crate::cli::LogRepairArgs;
use crate::error::Error;
use crate::json::{self, Number};
use crate::out::Out;
use crate::status::Status;

pub fn repair(args: &LogRepairArgs) -> Result<Status, Error> {
    let mut inspector = if args.yes {
        Inspector::open_to_repair(Arc::new(OsFs), &super::real_path(&args.log.dir)?)?
    } else {
        super::open_to_read(&args.log.dir)?
    };
    let (json, mut out) = args.log.json.open()?;
    if args.yes {
        // A repair that was killed may have left a log that is clean only in the page cache.
        sync_dir(inspector.dir()).map_err(Error::io("sync", inspector.dir()))?;
    }
    let verified = Findings::of(&inspector)?;
    let repair = inspector.propose()?;
    let ends_doubt = args.accept_loss
        && !verified.is_diverged()
        && (verified.lacks_consent() || (verified.has_peers() && !repair.actions.is_empty()));
    let needed = !repair.actions.is_empty() || ends_doubt;
    let is_carried_out = args.yes && needed && repair.is_possible();
    verify::print(&mut out, inspector.dir(), &verified)?;
    if repair.actions.is_empty() && !verified.member_problems().is_empty() {
        writeln!(
            out,
            "  this command cannot repair that; see the remedies above"
        )?;
    } else if !repair.actions.is_empty() || verified.doubt().is_none() && !ends_doubt {
        print(&mut out, &repair, is_carried_out)?;
    }
    print_for_member(&mut out, &verified, ends_doubt)?;
    out.flush()?;

    let backup = is_carried_out.then(|| backup_of(inspector.dir()));
    let mut after = None;
    if let Some(backup) = &backup {
        let bytes = back_up(&inspector, backup)?;
        writeln!(out, "  copied    {bytes} bytes to {}", backup.display())?;
        let env = SystemEnv::unobserved().map_err(Error::io("draw entropy for", "the log"))?;
        inspector.carry_out(&repair, &env)?;
        if ends_doubt {
            inspector.accept_loss(&env)?;
        }
        let verified = Findings::of(&inspector)?;
        writeln!(out, "  done")?;
        verify::print(&mut out, inspector.dir(), &verified)?;
        after = Some(verified);
    } else if needed && repair.is_possible() {
        let (dir, backup) = (inspector.dir(), backup_of(inspector.dir()));
        writeln!(
            out,
            "  nothing was changed. --yes repairs the log, after a backup of"
        )?;
        writeln!(out, "  {} to {}", dir.display(), backup.display())?;
    }
    out.flush()?;
    let report = RepairReport {
        dir: inspector.dir().to_string_lossy().into_owned(),
        done: after.is_some(),
        possible: repair.is_possible(),
        actions: repair.actions.iter().map(ActionItem::new).collect(),
        loss: repair.loss.map(Into::into),
        unmended: repair
            .unmended
            .iter()
            .map(|it| ProblemItem::new(it, &verified))
            .chain(
                after
                    .as_ref()
                    .unwrap_or(&verified)
                    .member_items(inspector.dir()),
            )
            .collect(),
        backup: backup.map(|path| path.to_string_lossy().into_owned()),
        outlook: verified.outlook().map(Into::into),
        after: after
            .as_ref()
            .map(|after| VerifyReport::new(inspector.dir(), after)),
    };
    json::write(json, &report);
    // A repair that leaves the rest to the member's peers has done its part.
    let is_clean = after
        .as_ref()
        .map_or(verified.is_clean(), Findings::has_clean_files);
    Ok(Status::broken_if(!is_clean || verified.is_diverged()))
}

/// The copy gets its name only when it is complete: after a crash, an operator may restore it.
#[allow(clippy::disallowed_methods)] // The user's own files are real.
fn back_up(inspector: &Inspector, backup: &Path) -> Result<u64, Error> {
    // The engine refuses an earlier backup. An empty directory may be a link to a disk with more room.
    if backup.exists() {
        return Ok(inspector.back_up(backup)?);
    }
    let partial = backup.with_added_extension("partial");
    if partial.exists() {
        std::fs::remove_dir_all(&partial).map_err(Error::io("remove", &partial))?;
    }
    let bytes = inspector.back_up(&partial)?;
    std::fs::rename(&partial, backup)
        .and_then(|()| sync_dir(parent_of(backup)))
        .map_err(Error::io("create", backup))?;
    Ok(bytes)
}

/// The backup is next to the directory, so that it is on the same disk.
fn backup_of(dir: &Path) -> PathBuf {
    let mut name = dir
        .file_name()
        .map_or(OsString::from("log"), OsString::from);
    name.push(".before-repair");
    dir.with_file_name(name)
}

fn print_for_member(out: &mut Out, findings: &Findings, ends_doubt: bool) -> Result<(), Error> {
    let lines: &[&str] = match findings.outlook() {
        _ if findings.is_diverged() => &[],
        // `verify::print` has shown the outlook.
        Some(_) if ends_doubt => &[
            "gives up  what the cluster has lost, although it may have been acknowledged, and",
            "          never more than is shown above. Start ALL members: the best log then wins",
        ],
        None if ends_doubt => &[
            "gives up  all entries that no member has, although they may have been acknowledged.",
            "          WHICH ONES IS NOT KNOWN YET: to see that first, let all members run together",
            "          for a few seconds. Either way the cluster waits until all of them are up",
        ],
        _ if findings.has_peers() && !findings.is_clean() => &[
            "safer     start the member instead: it keeps every intact entry for its peers.",
            "          If the cluster then waits for entries of which no copy is left,",
            "          --accept-loss gives them up",
        ],
        _ => &[],
    };
    for line in lines {
        writeln!(out, "  {line}")?;
    }
    Ok(())
}

fn print(out: &mut Out, repair: &Repair, is_carried_out: bool) -> Result<(), Error> {
    if repair.actions.is_empty() && repair.unmended.is_empty() {
        writeln!(out, "  nothing to repair")?;
    }
    if !repair.is_possible() {
        writeln!(out, "  the log cannot be repaired; see the remedies above")?;
        return Ok(());
    }
    for action in &repair.actions {
        let word = if is_carried_out { "will" } else { "would" };
        writeln!(out, "  {word:<9} {}", in_words(action))?;
    }
    if let Some(loss) = &repair.loss {
        print_loss(out, loss)?;
    }
    for problem in &repair.unmended {
        let (path, offset) = (problem.path.display(), problem.offset);
        writeln!(out, "  remains   {path} @{offset}")?;
    }
    Ok(())
}

/// The hard state's file has two slots, and a bad one is overwritten with the current state. The
/// log is ended by a new segment: its higher generation hides older records from `before` on.
fn in_words(action: &Action) -> String {
    match action {
        Action::RewriteSlot { number } => {
            format!("write the hard state that counts into slot {number}, which is bad")
        }
        Action::EndLog {
            before,
            generation,
            last,
            ..
        } => {
            let position = match last {
                Some((name, end)) => format!("behind {name} @{end}"),
                None => "anew".to_owned(),
            };
            format!(
                "begin a segment of generation {generation} at {before}, {position}: it hides all \
                 records from there on"
            )
        }
        Action::Remove { name, why } => format!("remove {name}: {why}"),
    }
}

fn print_loss(out: &mut Out, loss: &Loss) -> Result<(), Error> {
    let terms = match loss.terms {
        Some((low, high)) if low == high => format!(", of term {low}"),
        Some((low, high)) => format!(", of terms {low} to {high}"),
        None => String::new(),
    };
    let records = plural(loss.records, "readable record");
    if loss.from <= loss.to {
        writeln!(
            out,
            "  loses     entries {}..={}: {records}, {} bytes{terms}",
            loss.from, loss.to, loss.bytes
        )?;
    } else {
        writeln!(
            out,
            "  loses     what was written at {}, of which nothing can be read",
            loss.from
        )?;
    }
    let known = if loss.durable_index >= loss.from {
        format!("; up to {} they were durable", loss.durable_index)
    } else {
        String::new()
    };
    writeln!(
        out,
        "            these entries may have been acknowledged{known}"
    )?;
    Ok(())
}

/// What `--json` writes.
#[derive(Serialize)]
struct RepairReport {
    dir: String,
    /// Whether the repair was carried out.
    done: bool,
    /// Whether the store opens after the repair.
    possible: bool,
    actions: Vec<ActionItem>,
    loss: Option<LossItem>,
    /// The problems that the repair does not remove.
    unmended: Vec<ProblemItem>,
    backup: Option<String>,
    /// What the member's cluster keeps if the loss is accepted, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    outlook: Option<OutlookItem>,
    /// The result of a verify after the repair.
    after: Option<VerifyReport>,
}

#[derive(Serialize)]
struct ActionItem {
    /// One of: rewrite-slot, end-log, remove.
    action: &'static str,
    file: Option<String>,
    /// The first index that is no longer in the log.
    before: Option<Number>,
    text: String,
}

impl ActionItem {
    fn new(action: &Action) -> Self {
        let (name, file, before) = match action {
            Action::RewriteSlot { .. } => ("rewrite-slot", Some("hardstate".to_owned()), None),
            Action::EndLog { before, last, .. } => {
                let file = last.as_ref().map(|(name, _)| name.clone());
                ("end-log", file, Some(Number(before.0)))
            }
            Action::Remove { name, .. } => ("remove", Some(name.clone()), None),
        };
        ActionItem {
            action: name,
            file,
            before,
            text: in_words(action),
        }
    }
}

#[derive(Serialize)]
struct LossItem {
    from: Number,
    /// The last lost index. Below `from` if no entry is known to have been there.
    to: Number,
    records: u64,
    bytes: u64,
    term_min: Option<Number>,
    term_max: Option<Number>,
    /// Entries up to here are known to have been durable, so they were most likely acknowledged.
    durable_index: Number,
}

impl From<Loss> for LossItem {
    fn from(loss: Loss) -> Self {
        LossItem {
            from: Number(loss.from.0),
            to: Number(loss.to.0),
            records: loss.records,
            bytes: loss.bytes,
            term_min: loss.terms.map(|(low, _)| Number(low.0)),
            term_max: loss.terms.map(|(_, high)| Number(high.0)),
            durable_index: Number(loss.durable_index.0),
        }
    }
}
