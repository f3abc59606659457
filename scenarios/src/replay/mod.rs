//! `afterimage replay` repeats one simulated run, given by its seed or by a file with its plan. It
//! prints the verdict, explains a failure, and writes the requested reports. With `--crash`, it
//! instead recreates the files that a crash of a recorded program left, and with `--into` alone those
//! of a cluster's nodes.

mod cores;
mod node_files;
mod perfetto;

use std::io::Write;
use std::path::Path;

use afterimage_cluster::{Gaps, Halt, ProgramFinding, ProgramOutcome};
use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::numbers::{grouped, plural, seconds};
use afterimage_sim::execute::{Runner, note_failure};
use afterimage_sim::explain::Explained;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::Plan;
use afterimage_sim::plan::seed_file::Expectation;
use afterimage_sim::report::{IdleStep, Refusal, RunReport, idle_steps, require_effects};
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::verdict::{Invariant, RuleId, Verdict};
use serde::Serialize;
use serde_json::Value;

use crate::campaign::excused;
use crate::campaign::report::{assertion_rows, outside_in_words, served_in_words};
use crate::cli::{self, PACKED_PREFIX, ReplayArgs, Seed, SeedOrFile};
use crate::clock::Stopwatch;
use crate::cluster::stored::placed;
use crate::error::Error;
use crate::files::{self, DEFAULT_DIR};
use crate::json::{self, hex};
use crate::out::style::{GREEN, RED, YELLOW, styled};
use crate::out::{Out, Sink, delivered, note, packed, sinks};
use crate::seed::load::{LoadedPlan, load_plan};
use crate::status::Status;
use crate::{program, seed};

pub fn replay(args: &ReplayArgs) -> Result<Status, Error> {
    if let (Some(crash), Some(into)) = (&args.crash, args.into.as_ref().or(args.out.as_ref())) {
        return program::replay(
            &args.seed_or_file,
            &args.disks,
            args.limits.get(),
            crash,
            into,
        );
    }
    let loaded = load_plan(
        &args.seed_or_file,
        args.scenario.as_deref(),
        args.profile,
        &args.cluster,
    )?;
    let needs_programs = args.into.is_some() || args.until_us.is_some() || args.cores.is_some();
    if loaded.plan.cluster_file.is_none() && needs_programs {
        let what = "--cores, --until, and --into without --crash, are for a cluster of programs; \
                    give its seed file, or --cluster";
        return Err(Error::Other(what.to_owned()));
    }
    match &args.into {
        Some(into) => node_files::write_out(args, &loaded, into),
        None => run_and_report(args, loaded),
    }
}

fn run_and_report(args: &ReplayArgs, loaded: LoadedPlan) -> Result<Status, Error> {
    let mutant = args.planted.mutant;
    let mutant_name = mutant.map(|mutant| mutant.name);
    let ([json, history, page, events, perfetto], mut out) = sinks([
        &args.json.path,
        &args.history,
        &args.html,
        &args.events,
        &args.perfetto,
    ])?;
    let dir = args.out.as_deref().unwrap_or(Path::new(DEFAULT_DIR));
    // The default is made only when needed, so that a seed can be replayed in a read-only directory.
    if loaded.file.is_none() && args.out.is_some() {
        files::prepare_dir(dir)?;
    }

    // Trace even without `--trace`: the explanation of a failure needs the events.
    let mut options = RunOptions::with_mutant(mutant).traced(Detail::Story);
    options.history = history.is_some();
    let clock = Stopwatch::start();
    let runner = loaded.runner(mutant);
    let halt = Halt {
        at_us: args.until_us,
        core_dir: args.cores.as_deref().map(cores::create_dir).transpose()?,
        ..Halt::default()
    };
    let halting = loaded.halting_runner(mutant, halt);
    let mut report = run_plan(halting, &loaded.plan, options, args, &mut out)?;
    let wall = clock.elapsed();
    if loaded.is_hand_written {
        require_effects(&mut report);
    }
    let gaps = Gaps::rule_on_replay(&mut report, loaded.is_hand_written);

    let invariant = report
        .violation
        .as_ref()
        .map(|found| found.rule.invariant());
    let has_failed = matches!(report.verdict, Verdict::Fail(_));
    // A failing plan that has no file yet gets one.
    let saved = (loaded.file.is_none() && has_failed).then(|| {
        let path = dir.join(seed::file::name(&report.resolved, mutant));
        files::attach(
            &path,
            &placed(seed::file::of_failure(&report, mutant), &path),
        )
    });
    let (command, file) = match saved.flatten() {
        // The file includes the disk profile, so the command needs no `--profile`.
        Some(path) => (cli::replay_command(&path, mutant_name), Some(path)),
        None => (same_command(args, &report.resolved), loaded.file.clone()),
    };
    let run = runner.explain_report(report, command);
    let report = &run.report;

    for line in run.text() {
        writeln!(out, "{line}")?;
    }
    let applies = |expected: &&Expectation| expected.mutant.as_deref() == mutant_name;
    let expected = loaded.expect.iter().find(applies).map(|e| e.verdict);
    // A file's verdict is that of the whole run.
    let expected = expected.filter(|_| args.until_us != Some(report.simulated_us));
    // A bare plan has no description, and states no verdict.
    let expected = expected.filter(|verdict| *verdict != Verdict::Pass || !loaded.about.is_empty());
    print(&mut out, report, expected, &seconds(wall))?;
    print_notes(&mut out, &loaded, mutant, report, &gaps)?;
    if invariant.is_some() {
        let is_unsaved = has_failed && file.is_none();
        if !is_unsaved {
            writeln!(out, "  replay    {}", run.replay)?;
        }
        if is_unsaved || loaded.file.is_some() && has_failed && loaded.plan.cluster_file.is_none() {
            // The file is local, so also print a command that works on any machine.
            writeln!(out, "  portable  {}", packed_command(report, mutant)?)?;
        }
    }
    write_history(history, report);
    write_events(&run, page, events, perfetto);
    if !crate::out::is_any_lost() {
        print_paths(&mut out, args, &run)?;
    }
    out.flush()?;
    let json_report = JsonReport {
        scenario: &report.resolved.scenario,
        seed: loaded.seed,
        verdict: report.verdict_name(),
        outside_fault_model: report.outside_fault_model().map(|cause| cause.name()),
        waited: report.waited.map(|cause| cause.name()),
        invariant: invariant.map(Invariant::name),
        rule: report.rule().map(RuleId::name),
        unchecked: &report.unchecked,
        digest: hex(report.digest),
        events: report.events,
        file: file.map(|file| file.to_string_lossy().into_owned()),
        detail: invariant.map(|_| report.detail()),
        mutant: mutant_name,
        simulated_s: json::us_to_seconds(report.simulated_us),
        wall_s: json::seconds(wall),
        idle_steps: idle_steps(report),
        refusal: report.refusal.as_ref().map(Refusal::with_log),
        findings: (report.programs().findings.iter())
            .map(JsonFinding::of)
            .collect(),
        gaps,
    };
    json::write(json, &json_report);
    if args.cores.is_some() {
        cores::print(&mut out, &report.programs().cores)?;
    }
    Ok(Status::of(report.verdict))
}

/// Prints the trace if it is asked for. The beginning of a long one is printed during the run.
fn run_plan(
    runner: Runner,
    plan: &Plan,
    options: RunOptions,
    args: &ReplayArgs,
    out: &mut Out,
) -> Result<RunReport, Error> {
    let mut written = Ok(());
    let report = runner.run_bounded(plan, options, |text| {
        if args.trace && written.is_ok() {
            written = write!(out, "{text}");
        }
    });
    written?;
    // The trace of programs that could not be tested shows why.
    if let (Some(refusal), None) = (&report.refusal, &report.trace) {
        return Err(Error::Refused(refusal.clone()));
    }
    if let Some(trace) = report.trace.as_ref().filter(|_| args.trace) {
        writeln!(out, "{}", trace.trim_end_matches('\n'))?;
    }
    let is_exported = args.events.is_some() || args.perfetto.is_some();
    if report.omitted_events() == 0 || report.violation.is_none() && !is_exported {
        return Ok(report);
    }
    // The second run takes more memory, which the machine may not have.
    note(&format!(
        "{}; collecting the events of this long run",
        report.headline()
    ));
    if matches!(report.verdict, Verdict::Fail(_)) {
        note_failure();
    }
    Ok(runner
        .with_all_events(plan, options, &report)
        .unwrap_or(report))
}

#[derive(Serialize)]
struct JsonReport<'a> {
    scenario: &'a str,
    seed: Seed,
    verdict: String,
    outside_fault_model: Option<&'static str>,
    waited: Option<&'static str>,
    invariant: Option<&'static str>,
    rule: Option<&'static str>,
    unchecked: &'a [&'static str],
    digest: String,
    events: u64,
    /// The file that was replayed, or that the plan of a failure was written to.
    file: Option<String>,
    detail: Option<&'a str>,
    mutant: Option<&'static str>,
    simulated_s: f64,
    wall_s: f64,
    idle_steps: Vec<IdleStep>,
    #[serde(skip_serializing_if = "Option::is_none")]
    refusal: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    findings: Vec<JsonFinding<'a>>,
    #[serde(skip_serializing_if = "Gaps::is_empty")]
    gaps: Gaps,
}

#[derive(Serialize)]
struct JsonFinding<'a> {
    rule: &'static str,
    detail: &'a str,
    /// The reason. `None` for a failure.
    excused: Option<&'static str>,
    last_words: &'a [String],
}

impl<'a> JsonFinding<'a> {
    fn of(finding: &'a ProgramFinding) -> Self {
        JsonFinding {
            rule: finding.found.rule.name(),
            detail: &finding.found.detail,
            excused: finding.exemption.map(|it| it.reason),
            last_words: &finding.last_words,
        }
    }
}

/// Says where the run may not be the one that the user meant.
fn print_notes(
    out: &mut Out,
    loaded: &LoadedPlan,
    mutant: Option<&MutantInfo>,
    report: &RunReport,
    gaps: &Gaps,
) -> Result<(), Error> {
    if let Some(served) = served_in_words(&report.programs().served) {
        writeln!(out, "  served    {served}")?;
    }
    for (name, text) in assertion_rows(&report.programs().assertions) {
        writeln!(out, "  {name:<9} {text}")?;
    }
    if let Some(text) = outside_in_words(report.programs().written_outside.iter()) {
        writeln!(out, "  outside   {}", safe_line(&text))?;
    }
    if let Some(names) = loaded.cluster.as_ref().and_then(|it| it.host_names()) {
        writeln!(out, "  machines  {names}")?;
    }
    for name in &report.programs().refused_calls {
        writeln!(out, "  refused   {name}")?;
    }
    for row in gaps.rows_of_replay() {
        writeln!(out, "  {row}")?;
    }
    let verdicts = usize::from(report.violation.is_some());
    for finding in report.programs().findings.iter().skip(verdicts) {
        let name = (finding.exemption).map_or("also", |it| excused::row_name(it.warns));
        writeln!(out, "  {name:<9} {}", safe_line(&finding.describe()))?;
    }
    let nodes = loaded.plan.cluster.nodes;
    if loaded.is_hand_written
        && loaded.plan.cluster_file.is_none()
        && let Some(size) = loaded.plan.size_in_name().filter(|size| *size != nodes)
    {
        let members = plural(nodes.into(), "member");
        writeln!(
            out,
            "  note      the plan has {members}; for {size}, write `cluster nodes={size}`"
        )?;
    }
    if mutant.is_none()
        && report.verdict == Verdict::Pass
        && let Some(mutant) = failing_mutant(&loaded.expect)
    {
        writeln!(
            out,
            "  note      no seeded bug is enabled; this file fails with --mutant {mutant}"
        )?;
    }
    Ok(())
}

/// The seeded bug with which a file expects its plan to fail.
fn failing_mutant(expect: &[Expectation]) -> Option<&str> {
    let fails = |expected: &&Expectation| matches!(expected.verdict, Verdict::Fail(_));
    expect.iter().find(fails)?.mutant.as_deref()
}

/// Rebuilds the user's command line, without the options for output.
fn same_command(args: &ReplayArgs, plan: &Plan) -> String {
    let what = match &args.seed_or_file {
        SeedOrFile::Seed(_) if plan.cluster_file.is_some() => format!("{:#x}", plan.seed),
        SeedOrFile::Seed(_) => format!("{:#x} --scenario {}", plan.seed, plan.scenario),
        SeedOrFile::File(path) => cli::shell_path(&path.to_string_lossy()),
        SeedOrFile::Packed(word) => cli::shell_word(&format!("{PACKED_PREFIX}{word}")),
    };
    let mutant = cli::option("mutant", args.planted.mutant.map(|mutant| mutant.name));
    let profile = cli::option("profile", args.profile);
    let cluster = args
        .cluster
        .file
        .as_ref()
        .map(|it| cli::shell_path(&it.to_string_lossy()));
    let cluster = cli::option("cluster", cluster);
    let until = cli::option("until", args.until_us.map(|us| format!("{us}us")));
    format!(
        "{} replay {what}{cluster}{mutant}{profile}{until}",
        cli::program_name()
    )
}

fn write_history(sink: Option<Sink>, report: &RunReport) {
    let own = report.history.as_ref().map(ToString::to_string);
    if let (Some(sink), Some(text)) = (sink, own.as_ref().or(report.programs().history.as_ref())) {
        sink.write(text.as_bytes());
    }
}

/// Writes all events of the run, in the forms that were asked for.
fn write_events(
    run: &Explained,
    page: Option<Sink>,
    mut events: Option<Sink>,
    mut perfetto: Option<Sink>,
) {
    // A script would take the end of a run for all of it.
    if let Some(omission) = run.omission()
        && events.take().or(perfetto.take()).is_some()
    {
        let what =
            format!("--events and --perfetto need all events, and are not written. {omission}");
        delivered::<()>(Err(Error::Other(what)));
    }
    if page.is_none() && events.is_none() && perfetto.is_none() {
        return;
    }
    let document = run.document();
    if let Some(sink) = events {
        sink.write(json_lines(&document).as_bytes());
    }
    if let Some(sink) = perfetto {
        sink.write(perfetto::trace(&document).as_bytes());
    }
    if let Some(sink) = page {
        sink.write(run.html(&document).as_bytes());
    }
}

/// Names the files that `write_events` has written.
fn print_paths(out: &mut Out, args: &ReplayArgs, run: &Explained) -> Result<(), Error> {
    if args.html.is_some()
        && let Some(omission) = run.omission()
    {
        writeln!(out, "  note      {omission}")?;
    }
    for (name, path) in [
        ("events", &args.events),
        ("perfetto", &args.perfetto),
        ("report", &args.html),
    ] {
        if let Some(path) = path {
            writeln!(out, "  {name:<10}{}", path.display())?;
        }
    }
    Ok(())
}

/// The document as JSON lines: the run first, then one event per line.
fn json_lines(document: &Value) -> String {
    let fields = document.as_object().into_iter().flatten();
    let fields = fields.filter(|(name, _)| *name != "events");
    let run = Value::from_iter(fields.map(|(name, value)| (name.clone(), value.clone())));
    let mut lines = format!("{run}\n");
    for event in document["events"].as_array().into_iter().flatten() {
        lines += &format!("{event}\n");
    }
    lines
}

/// The command that contains the whole plan of a failed run, as one word.
fn packed_command(failed: &RunReport, mutant: Option<&MutantInfo>) -> Result<String, Error> {
    let file = placed(seed::file::of_failure(failed, mutant), Path::new("."));
    let word = packed::word(&file.to_string())?;
    let mutant = cli::option("mutant", mutant.map(|mutant| mutant.name));
    Ok(format!(
        "{} replay {PACKED_PREFIX}{word}{mutant}",
        cli::base_name()
    ))
}

fn print(
    out: &mut Out,
    report: &RunReport,
    expected: Option<Verdict>,
    took: &str,
) -> Result<(), Error> {
    let style = match report.verdict {
        Verdict::Pass => GREEN,
        Verdict::Fail(_) => RED,
        Verdict::Vacuous | Verdict::Nondeterministic => YELLOW,
    };
    let (scenario, seed) = (&report.resolved.scenario, report.resolved.seed);
    let verdict = styled(style, &report.headline());
    let idle = idle_steps(report);
    let mut caveat = match &idle[..] {
        [] => String::new(),
        [step] => format!("; {step}"),
        steps => format!(
            "; {} of {} steps had no effect",
            steps.len(),
            report.resolved.steps.len()
        ),
    };
    if report.verdict == Verdict::Pass && !report.unchecked.is_empty() {
        caveat += &format!("; not checked: {}", report.unchecked.join(", "));
    }
    writeln!(out, "{scenario} {seed:#x}: {verdict}{caveat}")?;
    if idle.len() > 1 {
        for step in &idle {
            writeln!(out, "  step      {step}")?;
        }
    }
    if let Some(violation) = &report.violation {
        writeln!(out, "  observed  {}", violation.detail)?;
        if let Some(cause) = report.outside_fault_model() {
            let rule = violation.rule;
            writeln!(
                out,
                "  reason    {rule} is violated outside the fault model: {cause}"
            )?;
        }
    }
    if let Some(refusal) = &report.refusal {
        writeln!(out, "  reason    {}", refusal.with_log())?;
    }
    if let Some(cause) = report.waited {
        writeln!(out, "  waited    for an operator: {cause}")?;
    }
    if let Some(expected) =
        expected.filter(|expected| expected.to_string() != report.verdict_name())
    {
        writeln!(out, "  expected  {expected}, according to the file")?;
    }
    writeln!(
        out,
        "  run       {} events, {}.{:03} s simulated in {took}",
        grouped(report.events),
        report.simulated_us / 1_000_000,
        report.simulated_us / 1_000 % 1_000,
    )?;
    writeln!(out, "  digest    {}", hex(report.digest))?;
    Ok(())
}
