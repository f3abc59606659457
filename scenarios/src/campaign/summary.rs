//! Prints the summary at the end of `afterimage run`. `docs/campaigns.md` explains the rows.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::lines::WIDTH;
use afterimage_disk::numbers::{grouped, plural, seconds};
use anstyle::Style;
use textwrap::core::Word;
use textwrap::wrap_algorithms::wrap_first_fit;

use super::labels::Name;
use super::report::{CampaignReport, Counts, Planned, Totals};
use super::{Campaign, excess, known, outside};
use crate::out::style::{RED, YELLOW, styled};
use crate::{cli, interrupt};

/// The width of the column with the names of the rows.
const INDENT: usize = 12;

/// If a campaign has more scenarios than this, they are only counted.
const NAMED_MAX: usize = 6;

/// `stats`: also prints how often each fault and each rare situation came up.
pub fn print(
    out: &mut impl Write,
    campaign: &Campaign,
    report: &CampaignReport,
    stats: bool,
) -> io::Result<()> {
    let totals = &report.totals;
    let wall = Duration::from_secs_f64(totals.wall_s);
    let scenarios = match &campaign.scenarios[..] {
        [only] => (*only).to_owned(),
        [first @ .., last] if first.len() < NAMED_MAX => {
            format!("{} and {last}", first.join(", "))
        }
        many => plural(many.len() as u64, "scenario"),
    };
    writeln!(
        out,
        "{}: {} from {:#x}, in {}, {}, on {}{}",
        scenarios,
        plural(totals.seeds, "seed"),
        campaign.first_seed,
        seconds(wall),
        plural(campaign.jobs as u64, "job"),
        campaign.profile,
        match campaign.mutant {
            Some(mutant) => format!(", with seeded bug {}", mutant.name),
            None => String::new(),
        },
    )?;
    // Colour codes count towards the width of 10, so callers pad a coloured name themselves.
    let mut row = |name: &str, text: &str| writeln!(out, "  {name:<10}{text}");
    row("verdicts", &verdicts(totals))?;
    for what in report
        .early_end()
        .into_iter()
        .chain(report.not_run_in_words())
    {
        row(&format!("{YELLOW}partial{YELLOW:#}   "), &what)?;
    }
    if interrupt::is_overdue() {
        let grace = seconds(interrupt::GRACE);
        row(
            "cut",
            &format!("what was still under way {grace} after --time was given up"),
        )?;
    }
    if let Some(waited) = totals.waited_in_words() {
        row("waited", &waited)?;
    }
    // A single store has no clock, no network and no clients.
    if totals.simulated_us() > 0 {
        row("time", &ratio(totals.simulated_us(), wall))?;
    }
    let fs_ops = plural(totals.activity.fs_ops, "file operation");
    let power_cuts = plural(totals.activity.crashes, "power cut");
    let kills = plural(totals.activity.kills, "kill");
    row("disk", &format!("{fs_ops}, {power_cuts}, {kills}"))?;
    if totals.activity.messages > 0 {
        let elections = plural(totals.activity.elections, "election");
        let messages = plural(totals.activity.messages, "message");
        // Real programs do not show their elections.
        match campaign.cluster {
            Some(_) => row("network", &messages)?,
            None => row("network", &format!("{messages}, {elections}"))?,
        }
    }
    if totals.activity.client_ops > 0 {
        row("clients", &plural(totals.activity.client_ops, "operation"))?;
    }
    for progress in report.searches.values() {
        if progress.runs > 0 {
            row("search", &progress.to_string())?;
        }
        if let Some(corpus) = progress.of_corpus() {
            row("corpus", &corpus)?;
        }
    }
    if let Some(names) = campaign.cluster.as_ref().and_then(|it| it.host_names()) {
        row("machines", &names)?;
    }
    for (name, text) in report.rows_of_programs() {
        row(name, &safe_line(&text))?;
    }
    if let Some(what) = crate::subject::untested() {
        row("untested", what)?;
    }
    if stats {
        print_stats(&mut row, totals)?;
    }
    for missed in &totals.missed {
        row(&format!("{RED}missed{RED:#}    "), &missed.to_string())?;
    }
    for excess in excess::of_scenarios(report) {
        row(&format!("{RED}too many{RED:#}  "), &excess)?;
    }
    row("digest", &report.digest)?;
    out.flush()
}

/// The end of a first look that has passed.
pub fn print_next_steps(out: &mut impl Write, report: &CampaignReport) -> io::Result<()> {
    let (seeds, program) = (plural(report.totals.seeds, "seed"), cli::program_name());
    writeln!(
        out,
        "\nPASS: this first look found no bug in the Raft engine, in {seeds}.\n\
         Run the whole campaign:\n  {program} run\n\
         Or give the engine a bug, and see how that is reported:\n  \
         {program} run --mutant snapshot-renamed-before-sync"
    )
}

fn print_stats(
    row: &mut impl FnMut(&str, &str) -> io::Result<()>,
    totals: &Totals,
) -> io::Result<()> {
    let mut outside = Counts::new();
    for run in &totals.outside_fault_model {
        *outside.entry(run.cause.clone()).or_default() += 1;
    }
    for (name, causes) in [("outside", &outside), ("waits", &totals.waited)] {
        if !causes.is_empty() {
            row(name, &counts(causes, |_| true))?;
        }
    }
    row("faults", &counts(&totals.faults, |_| true))?;
    if totals.programs.is_some() {
        return row("effective", &kinds(&totals.kinds));
    }
    row("covered", &counts(&totals.sometimes, |n| n > 0))?;
    let never: Vec<String> = totals
        .sometimes
        .iter()
        .filter(|&(_, &n)| n == 0)
        .map(|(label, _)| label.to_string())
        .collect();
    if !never.is_empty() && totals.seeds > 0 {
        row(&format!("{YELLOW}uncovered{YELLOW:#} "), &wrap(&never))?;
    }
    row("effective", &kinds(&totals.kinds))?;
    row("maxima", &counts(&totals.watermarks, |_| true))
}

fn verdicts(totals: &Totals) -> String {
    let bad = |n: u64, style: Style, what: &str| match n {
        0 => format!("0 {what}"),
        n => styled(style, &format!("{} {what}", grouped(n))),
    };
    format!(
        "{} passed, {}, {}, {}{}{}",
        grouped(totals.passed),
        bad(totals.failures.len() as u64, RED, "failed"),
        bad(totals.vacuous, YELLOW, "vacuous"),
        bad(totals.nondeterministic, YELLOW, "nondeterministic"),
        outside::count(&totals.outside_fault_model),
        known::count(totals.set_aside),
    )
}

/// Simulated time, and how much faster than real time it passed.
fn ratio(simulated_us: u64, wall: Duration) -> String {
    let simulated = Duration::from_secs(simulated_us / 1_000_000);
    let times = u128::from(simulated_us) / wall.as_micros().max(1);
    if times < 2 {
        return format!("{} simulated", humantime::format_duration(simulated));
    }
    format!(
        "{} simulated, {} times as fast as real time",
        humantime::format_duration(simulated),
        grouped(u64::try_from(times).unwrap_or(u64::MAX)),
    )
}

fn counts(counts: &Counts, shown: impl Fn(u64) -> bool) -> String {
    let items: Vec<String> = counts
        .iter()
        .filter(|&(_, &n)| shown(n))
        .map(|(label, &n)| format!("{label} {}", grouped(n)))
        .collect();
    wrap(&items)
}

/// For each kind of fault: "runs in which it had an effect / runs that planned it".
fn kinds(kinds: &BTreeMap<Name, Planned>) -> String {
    let item = |(name, planned): (&Name, &Planned)| {
        format!("{name} {}/{}", grouped(planned.effect), grouped(planned.on))
    };
    let items: Vec<String> = kinds.iter().map(item).collect();
    wrap(&items)
}

/// Joins the items with commas, and wraps the lines with an indent of `INDENT`.
fn wrap(items: &[String]) -> String {
    if items.is_empty() {
        return "none".to_owned();
    }
    // An item has a space of its own, at which no line may end.
    let items = Vec::from_iter(items.iter().map(|item| format!("{item}, ")));
    let words = Vec::from_iter(items.iter().map(|item| Word::from(item)));
    let lines = wrap_first_fit(&words, &[(WIDTH - INDENT) as f64]);
    let lines = lines
        .iter()
        .map(|line| Vec::from_iter(line.iter().map(|item| item.word)).join(" "));
    let text = Vec::from_iter(lines).join(&format!("\n{:INDENT$}", ""));
    text.trim_end_matches(',').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_fit_a_terminal() {
        let items: Vec<String> = (0..40).map(|i| format!("label-{i} {}", i * 999)).collect();
        let text = wrap(&items);
        let mut lines = text.lines();
        assert!(lines.next().unwrap().len() + INDENT <= WIDTH);
        assert!(lines.clone().count() > 5);
        for line in lines {
            assert!(line.len() <= WIDTH, "{line}");
            assert!(line.starts_with("            label"), "{line}");
        }
        assert_eq!(
            text.split_whitespace().collect::<Vec<_>>().join(" "),
            items.join(", ")
        );
    }
}
