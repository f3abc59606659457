//! `afterimage run --twice`, the determinism check: after each run, the campaign calls [`compare`],
//! which repeats the seed in a child process. The child runs [`again`].

use std::fmt;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::str::FromStr;

use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::{Heal, Plan};
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{Detail, run_fresh};
use afterimage_sim::trace::first_difference;
use afterimage_sim::verdict::Verdict;

use super::options;
use crate::cli::AgainArgs;
use crate::error::Error;
use crate::json::hex;
use crate::out::Out;
use crate::seed::load::draw;
use crate::status::Status;

/// The running executable. Its usual path is not used, because a rebuild may have replaced it.
const CURRENT_EXE: &str = "/proc/self/exe";

/// The values in which two runs of a seed must agree. The text form is the first line that the
/// second process prints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fingerprint {
    verdict: Verdict,
    digest: u64,
    events: u64,
}

impl From<&RunReport> for Fingerprint {
    fn from(report: &RunReport) -> Self {
        Fingerprint {
            verdict: report.verdict,
            digest: report.digest,
            events: report.events,
        }
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.verdict, hex(self.digest), self.events)
    }
}

impl FromStr for Fingerprint {
    type Err = String;
    fn from_str(line: &str) -> Result<Self, String> {
        // The error's text continues that of `Error::SecondProcess`.
        let bad = || format!("it answered `{line}`");
        let parts: Vec<&str> = line.split(' ').collect();
        let [verdict, digest, events] = parts[..] else {
            return Err(bad());
        };
        let digest = digest.strip_prefix("0x").ok_or_else(bad)?;
        Ok(Fingerprint {
            verdict: verdict.parse().map_err(|_| bad())?,
            digest: u64::from_str_radix(digest, 16).map_err(|_| bad())?,
            events: events.parse().map_err(|_| bad())?,
        })
    }
}

/// Two runs of a seed that were not the same.
#[derive(Debug)]
pub struct Difference {
    pub first: Fingerprint,
    pub second: Fingerprint,
    /// The first event that differs, with the events around it.
    pub event: String,
}

/// Runs the seed again in a fresh process. Returns `None` if that run matches `report`.
///
/// State that leaks from one run to the next (a counter, a hasher's keys) makes a run depend on
/// those before it. In a fresh process there are none before it, so the leak shows up as a
/// difference. That is why each seed gets a process of its own.
pub fn compare(
    plan: &Plan,
    mutant: Option<&'static MutantInfo>,
    report: &RunReport,
) -> Result<Option<Difference>, Error> {
    let failed = |what: String| Error::SecondProcess {
        scenario: plan.scenario.clone(),
        seed: plan.seed,
        what,
    };
    let run_again = |options: &[&str]| second_process(plan, mutant, options).map_err(failed);
    let first = Fingerprint::from(report);
    let (second, _) = run_again(&[])?;
    if first == second {
        return Ok(None);
    }
    // Tracing is expensive, so both runs are repeated with a trace only now that they differ.
    let traced = run_fresh(plan, options(mutant, Some(Detail::Everything)));
    let (_, trace) = run_again(&["--trace"])?;
    let equal = "the traces of two more runs are equal: the difference comes and goes, or is in \
                 an event that a trace leaves out";
    let event = first_difference(traced.trace.as_deref().unwrap_or(""), &trace)
        .unwrap_or_else(|| equal.to_owned());
    Ok(Some(Difference {
        first,
        second,
        event,
    }))
}

/// Runs `afterimage again` (see [`again`]) with arguments that make it generate the same plan.
/// Returns the child's fingerprint and its trace, which is empty unless `options` has `--trace`.
fn second_process(
    plan: &Plan,
    mutant: Option<&'static MutantInfo>,
    options: &[&str],
) -> Result<(Fingerprint, String), String> {
    let mut command = Command::new(CURRENT_EXE);
    command
        .args(["again", "--scenario", &plan.scenario, "--seed"])
        .arg(plan.seed.to_string())
        .args(["--profile", plan.disk.profile.name])
        .args(options)
        .stdin(Stdio::null())
        // Ctrl-C in the terminal must reach only the parent, so that a seed under way is finished.
        .process_group(0);
    if let Some(mutant) = mutant {
        command.args(["--mutant", mutant.name]);
    }
    // Only plans that were drawn with `--unbounded` heal no member at the end.
    if plan.cluster.heal == Heal::Nobody {
        command.arg("--unbounded");
    }
    let io = |error: io::Error| format!("it cannot be started: {error}");
    let output = command.output().map_err(io)?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(format!("it ended with {}: {stderr}", output.status));
    }
    let text = String::from_utf8(output.stdout).map_err(|error| error.to_string())?;
    let (line, trace) = text.split_once('\n').unwrap_or((&text, ""));
    Ok((line.parse()?, trace.to_owned()))
}

/// The second process: runs one seed, and prints its fingerprint and, with `--trace`, its trace.
pub fn again(args: &AgainArgs) -> Result<Status, Error> {
    let profile = args.profile.unwrap_or_default();
    let plan = draw(&args.scenario, args.seed, profile, args.unbounded)?;
    let trace = args.trace.then_some(Detail::Everything);
    let report = run_fresh(&plan, options(args.mutant, trace));
    let mut out = Out::stdout();
    writeln!(out, "{}", Fingerprint::from(&report))?;
    if let Some(trace) = &report.trace {
        out.write_all(trace.as_bytes())?;
    }
    out.flush()?;
    // The verdict does not matter here: it is in the fingerprint.
    Ok(Status::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_survives_its_text_form() {
        for verdict in ["pass", "vacuous", "fail(acked-durable)"] {
            let fingerprint = Fingerprint {
                verdict: verdict.parse().expect("a verdict"),
                digest: 0x2a,
                events: 7,
            };
            assert_eq!(fingerprint.to_string().parse(), Ok(fingerprint));
        }
        for bad in [
            "",
            "pass",
            "pass 2a 7",
            "pass 0x2a",
            "pass 0x2a 7 7",
            "great 0x2a 7",
        ] {
            assert!(bad.parse::<Fingerprint>().is_err(), "{bad}");
        }
    }
}
