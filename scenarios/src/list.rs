//! `afterimage list`: prints the names of all scenarios, disk profiles, faults, rules and mutants
//! (planted bugs), each with its description.

use std::io::Write;

use afterimage_disk::disk::Profile;
use afterimage_disk::lines::wrapped;
use afterimage_engine_sim::named::NamedPlan;
use afterimage_sim::plan::FAULT_NAMES;
use afterimage_sim::verdict::{Invariant, RuleId};
use anstyle::Style;
use clap::ValueEnum;
use serde_json::{Value, json};

use crate::cli::{Kind, ListArgs, openraft_scenario};
use crate::error::Error;
use crate::openraft;
use crate::out::Out;
use crate::out::style::styled;
use crate::status::Status;
use crate::subject::{SCENARIOS, catalogue};

/// What is wrong when a rule is broken, and the invariants of those rules.
#[rustfmt::skip] // A table.
const RULE_GROUPS: [(&str, &[&str]); 7] = [
    ("a crash has lost data", &["acked-durable", "persist-before-send", "hard-state-monotonic"]),
    ("a recovery fails or is wrong",
        &["recovery-available", "recovery-idempotent", "no-resurrection", "log-contiguous", "snapshot-covers-log"]),
    ("damage is mishandled", &["corruption-reported"]),
    ("the members disagree",
        &["election-safety", "log-matching", "leader-completeness", "membership-safety", "state-machine-safety"]),
    ("a client got a wrong answer", &["fresh-reads", "linearizable"]),
    ("the cluster makes no progress", &["converges"]),
    ("a node panics, hangs or disobeys", &["no-panic"]),
];

pub fn list(args: &ListArgs) -> Result<Status, Error> {
    let (json, mut out) = args.json.open()?;
    for kind in Kind::value_variants() {
        // The rules and the invariants share a section.
        if args
            .kind
            .map_or(*kind != Kind::Rules, |asked| asked == *kind)
        {
            print(&mut out, *kind)?;
        }
    }
    out.flush()?;
    crate::json::write(json, &json_report());
    Ok(Status::Ok)
}

fn print(out: &mut Out, kind: Kind) -> Result<(), Error> {
    let scenarios = |keep: fn(&str) -> bool| {
        let scenarios = SCENARIOS.iter().filter(move |scenario| keep(scenario.name));
        scenarios.map(|scenario| [scenario.name, scenario.about.as_str(), ""])
    };
    match kind {
        Kind::Scenarios => {
            let drawn = scenarios(|name| !is_story(name) && !is_workload(name));
            let openraft = openraft_scenario().map(|name| [name, openraft::ABOUT, ""]);
            let title = "generated scenarios, a different plan for each seed: run --scenario NAME";
            section(out, title, drawn.chain(openraft))?;
            let title = "scripted scenarios: run --scenario NAME";
            section(out, title, scenarios(is_story))?;
            let title = "workloads of one store, for crash-state exploration: explore NAME";
            section(out, title, scenarios(is_workload))
        }
        Kind::Profiles => {
            let profiles = Profile::ALL.iter().map(|p| [p.name, p.about, ""]);
            section(out, "disk profiles: --profile NAME", profiles)
        }
        Kind::Faults => {
            let faults = FAULT_NAMES
                .iter()
                .map(|fault| [fault.name, fault.about, ""]);
            let title = "faults: a plan's steps, and `faults` of a cluster file";
            section(out, title, faults)
        }
        Kind::Rules | Kind::Invariants => RULE_GROUPS.iter().try_for_each(|(group, invariants)| {
            let of = |name| RuleId::all().filter(move |rule| rule.invariant().name() == name);
            let rules = invariants.iter().copied().flat_map(of);
            let rows = rules.map(|rule| [rule.name(), rule.promise(), ""]);
            section(
                out,
                &format!("rules of simulated runs, broken when {group}"),
                rows,
            )
        }),
        Kind::Mutants => {
            let mutants = catalogue().map(|m| [m.name, m.what, m.source]);
            section(out, "seeded bugs: --mutant NAME", mutants)
        }
    }
}

fn is_story(name: &str) -> bool {
    NamedPlan::story(name).is_some()
}

fn is_workload(name: &str) -> bool {
    NamedPlan::workload(name).is_some()
}

/// Prints a title, and rows of `[name, description, source]`. Only mutants have a source.
fn section<'a>(
    out: &mut Out,
    title: &str,
    rows: impl Iterator<Item = [&'a str; 3]>,
) -> Result<(), Error> {
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        return Ok(());
    }
    writeln!(out, "{}", styled(Style::new().bold(), title))?;
    let width = rows.iter().map(|[name, ..]| name.len()).max().unwrap_or(0);
    let indent = " ".repeat(width + 4);
    for [name, about, source] in rows {
        let first = format!("  {name:<width$}  ");
        for line in wrapped(&first, &indent, about) {
            writeln!(out, "{}", line.trim_end())?;
        }
        if !source.is_empty() {
            for line in wrapped(&indent, &indent, &format!("[{source}]")) {
                writeln!(out, "{line}")?;
            }
        }
    }
    writeln!(out)?;
    Ok(())
}

/// What `--json` writes. A scenario's `default` says whether it is run when none is named.
fn json_report() -> Value {
    fn scenario(name: &str, about: &str, default: bool) -> Value {
        json!({"name": name, "about": about, "default": default})
    }
    let own = SCENARIOS
        .iter()
        .map(|s| scenario(s.name, &s.about, s.default));
    let openraft = openraft_scenario().map(|name| scenario(name, openraft::ABOUT, false));
    let profiles = Profile::ALL
        .iter()
        .map(|p| json!({"name": p.name, "about": p.about}));
    let invariants = Invariant::ALL
        .iter()
        .map(|i| json!({"name": i.name(), "about": i.about()}));
    let mutants = catalogue().map(|m| json!({"name": m.name, "source": m.source, "what": m.what}));
    let rules = RuleId::all().map(
        |r| json!({"name": r.name(), "about": r.promise(), "invariant": r.invariant().name()}),
    );
    let faults = FAULT_NAMES
        .iter()
        .map(|fault| json!({"name": fault.name, "about": fault.about, "step": fault.step}));
    json!({
        "faults": Value::from_iter(faults),
        "scenarios": Value::from_iter(own.chain(openraft)),
        "profiles": Value::from_iter(profiles),
        "invariants": Value::from_iter(invariants),
        "rules": Value::from_iter(rules),
        "mutants": Value::from_iter(mutants),
    })
}
