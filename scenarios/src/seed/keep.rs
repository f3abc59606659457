//! `afterimage keep` turns a failure into a regression test. It reruns the plan, shrinks it, and
//! saves it as a seed file in the directory that `afterimage regress` runs.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use afterimage_disk::numbers::plural;
use afterimage_sim::plan::seed_file::Expectation;
use afterimage_sim::plan::{Plan, SeedFile};
use afterimage_sim::run::RunOptions;
use afterimage_sim::shrink::StopReason;
use afterimage_sim::user_files::plans;
use afterimage_sim::verdict::Verdict;
use anstream::adapter::strip_str;
use clap::Parser;
use serde_json::json;

use super::file;
use super::load::load_plan;
use crate::cli::{self, ClusterOption, JsonOption, KeepArgs};
use crate::cluster::stored::placed;
use crate::error::Error;
use crate::files;
use crate::seed::smallest::{Goal, smallest_with_progress};
use crate::status::Status;

/// With the argument `-`, finds the failure in a campaign's output on standard input.
pub fn keep(args: &KeepArgs) -> Result<Status, Error> {
    if args.seed_or_file != "-" {
        return keep_one(args);
    }
    if let Some(option) = cli::first_given(&[
        ("--scenario", args.scenario.is_some()),
        ("--profile", args.profile.is_some()),
        ("--mutant", args.mutant.is_some()),
        ("--cluster", args.cluster.file.is_some()),
    ]) {
        let what = format!("the log specifies what was run: remove {option}");
        return Err(Error::Other(what));
    }
    let mut log = Vec::new();
    let read = std::io::stdin().read_to_end(&mut log);
    read.map_err(Error::io("read", "standard input"))?;
    // Other programs write to the same log, and may print any bytes.
    let log = files::decode(log.clone()).unwrap_or_else(|_| String::from_utf8_lossy(&log).into());
    let found = from_log(&log, args).ok_or_else(|| {
        let what = "standard input contains no replay command (`... replay SEED ...`)";
        Error::Other(what.to_owned())
    })?;
    keep_one(&found)
}

fn keep_one(args: &KeepArgs) -> Result<Status, Error> {
    let what = args.seed_or_file.parse().map_err(Error::Other)?;
    let loaded = load_plan(&what, args.scenario.as_deref(), args.profile, &args.cluster)?;
    let mutant = args.mutant;
    let runner = loaded.runner(mutant);
    let failed = runner.run_with(&loaded.plan, RunOptions::with_mutant(mutant));
    if let Some(refusal) = failed.refusal {
        return Err(Error::Refused(refusal));
    }
    let Verdict::Fail(invariant) = failed.verdict else {
        let how = match failed.verdict {
            Verdict::Pass => "the run passes".to_owned(),
            _ => format!("the run is {}", failed.verdict_name()),
        };
        return Err(Error::Other(format!("{how}: nothing to keep")));
    };
    files::prepare_dir(&args.dir)?;
    let (sink, mut out) = args.json.open()?;
    // If the plan passes without the planted bug (`mutant`), the shrunk plan must do so too.
    // `goal.others` lists such further runs, each as (planted bug, verdict).
    let passes =
        |plan: &Plan| runner.run_with(plan, RunOptions::default()).verdict == Verdict::Pass;
    let passes_without_mutant = mutant.is_some() && passes(&failed.resolved);
    let mut goal = Goal {
        mutant,
        invariant,
        others: Vec::new(),
    };
    if passes_without_mutant {
        goal.others.push((None, Verdict::Pass));
    }
    let budget = args.budget.unwrap_or(runner.budgets().shrink_alone);
    let smallest =
        smallest_with_progress(runner.clone(), &goal, failed, cli::jobs(args.jobs), budget);

    let detail = smallest.report.detail();
    let plan = &smallest.report.resolved;
    let mut file = file::of_failure(&smallest.report, mutant);
    // `file` expects this failure. Keep that only for a planted bug: a real one is to be fixed.
    file.expect.retain(|expected| expected.mutant.is_some());
    if mutant.is_none() || passes_without_mutant {
        file.expect.push(Expectation {
            mutant: None,
            verdict: Verdict::Pass,
        });
    }
    if mutant.is_none() {
        // Once the bug is fixed, only these show that the plan still gets to where the bug was.
        let calm = Plan {
            steps: Vec::new(),
            ..plan.clone()
        };
        let (reached, anyway) = (
            smallest.report.points(),
            runner.run_with(&calm, RunOptions::default()).points(),
        );
        file.reaches = reached
            .difference(&anyway)
            .map(|it| (*it).to_owned())
            .collect();
    }
    let rule = smallest.report.rule().unwrap_or(invariant.into());
    let write_report = |path: &Path, is_new: bool| {
        let report = json!({
            "file": path.to_string_lossy(),
            "new": is_new,
            "scenario": plan.scenario,
            "mutant": mutant.map(|mutant| mutant.name),
            "invariant": invariant.name(),
            "rule": rule.name(),
            "detail": detail,
            "steps": plan.steps.len(),
            "minimal": smallest.end == StopReason::Minimum,
            "interrupted": smallest.end == StopReason::Stopped,
        });
        crate::json::write(sink, &report);
    };
    if let Some(known) = find_duplicate(&args.dir, &file)? {
        writeln!(out, "{} already has this plan", known.display())?;
        out.flush()?;
        write_report(&known, false);
        return Ok(Status::Ok);
    }
    let name = mutant.map_or(rule.name(), |mutant| mutant.name);
    let wanted = args.dir.join(format!("{name}-{}.toml", plan.scenario));
    let path = files::write_new(&wanted, &placed(file, &wanted))?;
    let steps = plural(plan.steps.len() as u64, "step");
    writeln!(out, "{}: {steps}, {rule}: {detail}", path.display())?;
    if smallest.end == StopReason::Stopped {
        writeln!(
            out,
            "Shrinking was interrupted, so the plan may not be minimal."
        )?;
    }
    if mutant.is_none() {
        let what = "The file expects a pass, so `regress` fails until the bug is fixed.";
        writeln!(out, "{what}")?;
    }
    writeln!(
        out,
        "Now describe what went wrong in the file's `about` field, for later readers."
    )?;
    out.flush()?;
    write_report(&path, true);
    Ok(Status::Ok)
}

/// Finds a file that already has this plan and these expectations, whatever its seed.
fn find_duplicate(dir: &Path, file: &SeedFile) -> Result<Option<PathBuf>, Error> {
    for path in plans::list(dir)?.plans {
        let mut other = match file::peek(&path) {
            Ok(other) => other,
            // The new failure is worth keeping, whatever is wrong with an older file.
            Err(error) => {
                crate::out::print_error(&error.to_string());
                continue;
            }
        };
        other.plan.seed = file.plan.seed;
        other.plan.cluster_file.clone_from(&file.plan.cluster_file);
        let has_same_programs = other.cluster.as_ref().map(|it| &it.file)
            == file.plan.cluster_file.as_ref().map(|it| &it.text);
        if other.plan == file.plan
            && has_same_programs
            && file.expect.iter().all(|e| other.expect.contains(e))
        {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Parses the first `replay` command in a campaign's output that names a seed or an existing file.
/// A `portable` command comes before the others, because only failures have one.
/// Its arguments are read as those of `keep`, which has no `--trace`.
fn from_log(log: &str, args: &KeepArgs) -> Option<KeepArgs> {
    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: KeepArgs,
    }
    let log = strip_str(log).to_string();
    let mut commands = Vec::from_iter(
        log.split(['\n', '\r'])
            .filter_map(|line| line.rsplit_once(" replay ")),
    );
    commands.sort_by_key(|(before, _)| !before.contains("portable "));
    commands
        .into_iter()
        .filter_map(|(_, rest)| {
            let words = shlex::split(rest)?
                .into_iter()
                .filter(|word| word != "--trace");
            Line::try_parse_from(["keep".to_owned()].into_iter().chain(words)).ok()
        })
        .map(|line| line.args)
        .find(|found| {
            let is_path = found.seed_or_file.contains(['/', '.']);
            !is_path || Path::new(&found.seed_or_file).exists()
        })
        .map(|found| KeepArgs {
            dir: args.dir.clone(),
            budget: args.budget,
            jobs: args.jobs,
            json: JsonOption {
                path: args.json.path.clone(),
            },
            // A log can't consent to its own commands.
            cluster: ClusterOption {
                file: found.cluster.file,
                is_from_log: true,
                trust: args.cluster.trust,
            },
            ..found
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_names_the_seed_that_failed() {
        let log = "\
12:00 FAIL raft-3 0x7 converges: it does not
12:00   replay    cargo sim replay target/afterimage/is-not-here.toml --mutant vote-twice
12:00   anywhere  cargo sim replay 0x7 --scenario raft-3 --mutant vote-twice
";
        let Ok(cli::Command::Keep(args)) = cli::parse(["afterimage", "keep", "-"].map(Into::into))
        else {
            panic!("it is a command");
        };
        let found = from_log(log, &args).expect("a command");
        assert_eq!(found.seed_or_file, "0x7");
        assert_eq!(found.scenario.as_deref(), Some("raft-3"));
        assert_eq!(found.mutant.map(|bug| bug.name), Some("vote-twice"));
        assert_eq!(found.dir, Path::new("seeds"));
        assert!(from_log("all is well", &args).is_none());
    }
}
