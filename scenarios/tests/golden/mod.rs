//! Tests against the files in `v1` to `v7`, which released programs wrote (see `write`). They must
//! keep opening, and each report must keep its fields. Never change them to make a test pass.
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use afterimage_disk::recording::Recording;
use afterimage_prerequisites::require;
use afterimage_sim::plan::SeedFile;
use serde_json::{Deserializer, Value};

use crate::machine::recorder;
use crate::shell::Shell;

/// The sets of golden files, oldest first.
const SETS: [&str; 7] = ["v1", "v2", "v3", "v4", "v5", "v6", "v7"];
/// How many of the first sets repeat the cases and files of the earlier ones. A later set has only
/// what was new in its release.
const FULL_SETS: usize = 5;
/// How many of the first sets have plans whose seeded bug ran on nodes that did not repair themselves.
const SETS_WITHOUT_REPAIR: usize = 3;
/// Objects whose keys depend on what a run happened to do.
const MAPS: [&str; 10] = [
    "assertions",
    "faults",
    "kinds",
    "reached",
    "refused_calls",
    "sometimes",
    "untested",
    "waited",
    "warnings",
    "watermarks",
];
/// Fields whose values scripts compare with a fixed word, sorted. Other texts may be reworded.
const KEYWORDS: [&str; 24] = [
    "action",
    "by",
    "call",
    "comparison",
    "effect",
    "f",
    "format",
    "header",
    "invariant",
    "isolation",
    "kind",
    "model",
    "mutant",
    "name",
    "outcome",
    "ph",
    "positions",
    "profile",
    "relation",
    "role",
    "scenario",
    "state",
    "type",
    "verdict",
];

fn golden(name: &str) -> PathBuf {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    directory.join(name)
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The files with this extension in a directory of each full set. Each has at least one.
fn files(directory: &str, extension: &str) -> Vec<PathBuf> {
    let of_set = |set| {
        let entries = fs::read_dir(golden(set).join(directory)).expect(directory);
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.retain(|path| path.extension().is_some_and(|end| end == extension));
        assert!(!paths.is_empty(), "no {set}/{directory}/*.{extension}");
        paths
    };
    SETS.into_iter().take(FULL_SETS).flat_map(of_set).collect()
}

/// Runs a helper program, and returns what it printed.
fn output_of(command: &mut Command) -> String {
    let output = command.output().expect("it starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// What a later report must have in common with a released one.
#[derive(Clone, Copy, PartialEq)]
enum Compare {
    /// The fields and their types, and the values of [`KEYWORDS`].
    Fields,
    Values,
}

fn add_facts(path: &str, value: &Value, compare: Compare, facts: &mut BTreeSet<String>) {
    let field = path.rsplit('.').next().unwrap_or_default();
    let is_exact = compare == Compare::Values;
    // The names of Perfetto's events are text for people.
    let is_keyword = KEYWORDS.binary_search(&field).is_ok() && path != ".traceEvents[].name";
    facts.insert(path.to_owned());
    let what = match value {
        Value::Null => return,
        Value::Object(fields) => {
            for (name, value) in fields {
                let is_data = !is_exact && MAPS.contains(&field);
                let name = if is_data { "*" } else { name };
                add_facts(&format!("{path}.{name}"), value, compare, facts);
            }
            "an object".to_owned()
        }
        Value::Array(elements) => {
            for value in elements {
                add_facts(&format!("{path}[]"), value, compare, facts);
            }
            "an array".to_owned()
        }
        // This `effect` is a count.
        _ if is_exact || (is_keyword && path != ".kinds.*.effect") => value.to_string(),
        Value::Number(number) if number.is_f64() => "a number".to_owned(),
        Value::Number(_) => "an integer".to_owned(),
        Value::String(_) => "a string".to_owned(),
        Value::Bool(_) => "a boolean".to_owned(),
    };
    facts.insert(format!("{path} is {what}"));
}

/// The facts of a file with one JSON value, or with one a line.
fn facts(file: &Path, compare: Compare) -> BTreeSet<String> {
    let mut facts = BTreeSet::new();
    for value in Deserializer::from_str(&read(file)).into_iter::<Value>() {
        let value = value.expect("JSON");
        // Each kind of event has fields of its own.
        let kind = value["k"].as_str().unwrap_or_default();
        add_facts(kind, &value, compare, &mut facts);
    }
    assert!(!facts.is_empty(), "{} is empty", file.display());
    facts
}

/// Runs the lines of `cases.txt` whose arguments are selected, on the files of each set.
fn check_cases(is_selected: impl Fn(&str) -> bool) {
    check_cases_since(SETS[0], Shell::new, is_selected);
}

/// The same for cases that the sets before `first_set` lack.
fn check_cases_since(
    first_set: &str,
    new_shell: impl Fn() -> Shell,
    is_selected: impl Fn(&str) -> bool,
) {
    let all = read(&golden("cases.txt"));
    let heading = |set: &str| all.find(&format!("\n[{set}]\n")).expect("its heading");
    let mut events = EventFacts::default();
    let mut written = Written::new();
    let sets = SETS.into_iter().enumerate();
    for (position, set) in sets.skip_while(|(_, set)| *set != first_set) {
        let start = (position >= FULL_SETS).then(|| heading(set));
        let end = SETS.get(position + 1).map(|next| heading(next));
        let cases = &all[start.unwrap_or(0)..end.unwrap_or(all.len())];
        check_set(
            &new_shell(),
            set,
            cases,
            &is_selected,
            &mut events,
            &mut written,
        );
    }
    let lost: Vec<_> = events.released.difference(&events.now).collect();
    assert!(lost.is_empty(), "no longer in the events: {lost:#?}");
}

/// A plan's run may change between versions, and with it the kinds of its events. So each released
/// kind must keep its fields in any of the cases.
#[derive(Default)]
struct EventFacts {
    released: BTreeSet<String>,
    now: BTreeSet<String>,
}

/// For each case that has run, the facts of the files that it has written, by their names.
type Written = BTreeMap<String, BTreeMap<String, BTreeSet<String>>>;

fn check_set(
    shell: &Shell,
    set: &str,
    cases: &str,
    is_selected: impl Fn(&str) -> bool,
    events: &mut EventFacts,
    written: &mut Written,
) {
    let sources = [golden("inputs"), golden(set).join(".")];
    output_of(
        Command::new("cp")
            .arg("-r")
            .args(sources)
            .arg(shell.path("")),
    );
    fs::create_dir(shell.path("out")).expect("a directory");

    let mut cases_run = 0;
    let mut lost = Vec::new();
    for case in cases
        .lines()
        .filter(|line| line.starts_with(char::is_numeric))
    {
        let (status, line) = case.split_once(' ').expect("a status and arguments");
        let command = line.split(' ').next().expect("a word");
        if !is_selected(line) {
            continue;
        }
        cases_run += 1;
        if line == "regress plans" && SETS[..SETS_WITHOUT_REPAIR].contains(&set) {
            check_plans_without_repair(shell);
            continue;
        }
        // `merge` reads released reports, and must lose nothing of them.
        let compare = match command {
            "merge" => Compare::Values,
            _ => Compare::Fields,
        };
        // A case that reads no file of its set would do the same for each set.
        let is_of_set = |word: &str| golden(set).join(word).exists();
        if line.split(' ').any(is_of_set) || !written.contains_key(case) {
            shell.text(line, status.parse().expect("a status"));
            let names = line.split(' ').filter_map(|word| word.strip_prefix("out/"));
            let of_file = |name: &str| {
                (
                    name.to_owned(),
                    facts(&shell.path("out").join(name), compare),
                )
            };
            written.insert(case.to_owned(), names.map(of_file).collect());
        }
        for (name, now) in written[case].clone() {
            let mut released = facts(&golden(set).join("reports").join(&name), compare);
            if name.starts_with("events") {
                events.released.extend(released);
                events.now.extend(now);
                continue;
            }
            if name == "test-disk.json" {
                // Its check opens nothing. That was a warning, and is now a blind gap.
                released.retain(|fact| !fact.starts_with(".warnings[]"));
                assert!(now.contains(".coverage.blind[]"), "{now:?}");
            }
            if command == "run" {
                // A seed's plan may change, and with it the invariant that a bug breaks first.
                let is_name = |fact: &String| fact.starts_with(".failures[].invariant is ");
                events
                    .released
                    .extend(released.iter().filter(|it| is_name(it)).cloned());
                events
                    .now
                    .extend(now.iter().filter(|it| is_name(it)).cloned());
                released.retain(|it| !is_name(it));
            }
            lost.extend(
                released
                    .difference(&now)
                    .map(|fact| format!("{set}/reports/{name}: {fact}")),
            );
        }
    }
    assert!(cases_run > 0);
    assert!(lost.is_empty(), "no longer in the reports: {lost:#?}");
}

/// Each plan still catches its bug. Where a node refused to open, it now reports the damage.
fn check_plans_without_repair(shell: &Shell) {
    let report = shell.json("regress plans", 1);
    assert_eq!(
        (&report["files"], &report["passed"]),
        (&5.into(), &2.into())
    );
    for missed in report["failures"].as_array().expect("a list") {
        let expected = missed["expected"].as_str().expect("a verdict");
        assert!(expected.starts_with("fail(recovery-"), "{missed}");
        assert_eq!(missed["got"], "fail(corruption-reported)", "{missed}");
    }
}

/// Whether the command mounts a filesystem: to record a program, or its recovery from a crash.
fn records(line: &str) -> bool {
    let has_second_crash = line.contains(".rec ") && line.contains("--depth 2");
    line.starts_with("test ") || line.starts_with("record ") || has_second_crash
}

fn runs_a_cluster(line: &str) -> bool {
    line.contains("cluster") && !line.starts_with("merge ")
}

#[test]
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
fn commands_on_clusters_keep_their_statuses_and_report_fields() {
    require!(crate::clusters::toy());
    let with_toy = || {
        let shell = crate::clusters::toy().expect("it was built");
        shell.sh("mkdir inputs; mv toy inputs", 0);
        shell
    };
    check_cases_since("v5", with_toy, runs_a_cluster);
}

#[test]
fn commands_keep_their_statuses_and_report_fields() {
    check_cases(|line| !records(line) && !runs_a_cluster(line) && !line.starts_with("merge "));
}

#[test]
fn commands_that_record_keep_their_statuses_and_report_fields() {
    require!(recorder());
    check_cases(records);
}

#[test]
fn released_shard_reports_merge_to_the_same_values() {
    check_cases(|line| line.starts_with("merge "));
}

/// A `plan 2` with a section `node` becomes a `plan 3`, which says it if the nodes borrow nothing.
fn as_written_today(text: &str) -> String {
    if !text.contains("\nplan 2\n") || !text.contains("\nnode ") {
        return text.to_owned();
    }
    let text = text.replace("\nplan 2\n", "\nplan 3\n");
    if text.contains(" backlog_max=") {
        return text;
    }
    text.replace("\nnode ", "\nnode plain ")
}

#[test]
fn released_seed_files_and_plans_are_read_whole() {
    let later = ["v3/plans-2", "v4/plans-3", "v5/plans-4"].into_iter();
    let later = later.flat_map(|name| fs::read_dir(golden(name)).expect(name));
    let later = later.map(|entry| entry.unwrap().path()).collect();
    for path in [files("seeds", "toml"), files("plans", "toml"), later].concat() {
        let text = read(&path);
        let full: SeedFile = text.parse().expect("a seed file");
        assert_eq!(full.to_string(), as_written_today(&text));
        assert_eq!(full.to_string().parse(), Ok(full));
        let bare = text.split("'''\n").nth(1).expect("a plan");
        if bare.starts_with("plan 1\n") {
            let file = text.parse::<SeedFile>().expect("a seed file");
            assert_eq!(file.to_string(), text);
            assert_eq!(bare.parse(), Ok(file.plan));
        }
    }
}

/// Only the command line reads the table `cluster`, so this takes the plans alone.
#[test]
fn released_plans_for_real_programs_are_read_whole() {
    for set in ["v6", "v7"] {
        for name in ["adapter.toml", "generated.toml"] {
            let text = read(&golden(set).join("cluster-seeds").join(name));
            let bare = text.split("'''\n").nth(1).expect("a plan");
            let plan: afterimage_sim::plan::Plan = bare.parse().expect("a plan");
            assert_eq!(plan.to_string(), bare);
        }
    }
}

/// The file is read before its images are looked for.
#[test]
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
fn a_released_conversion_of_a_compose_file_lacks_only_its_image() {
    let shell = Shell::new();
    shell.put("composed.toml", &read(&golden("v7/composed.toml")));
    let mut command = shell.command("cluster composed.toml");
    let output = command.env("PATH", "").output().expect("it starts");
    crate::shell::check_error(&output, "image absent");
}

#[test]
fn a_plan_of_version_2_is_read_whole() {
    let text = read(&golden("plan-2.toml"));
    let file: SeedFile = text.parse().expect("a seed file");
    let node = file.plan.node;
    assert_eq!(
        (
            node.plain,
            node.snapshot_bytes,
            node.backlog_max,
            node.apply_us
        ),
        (true, 4096, 16, 2000)
    );
    assert_eq!(file.to_string(), as_written_today(&text));
}

#[test]
fn a_plan_of_version_3_is_read_whole() {
    let text = read(&golden("plan-3.toml"));
    let file: SeedFile = text.parse().expect("a seed file");
    assert_eq!(file.plan.steps[0].action.name(), "wipe");
    assert_eq!(file.to_string(), text);
}

#[test]
fn a_plan_of_version_4_is_read_whole() {
    let file: SeedFile = read(&golden("plan-4.plan")).parse().expect("a plan");
    let spelled_out = "plan 3\nscenario raft-5\nseed 0x0\ncluster nodes=5 duration_ms=2000\n\
                       node apply_us=100 lends_reads\ns1 @500 wipe n5 down=200\n";
    assert_eq!(file.plan.to_string(), spelled_out);
    let text = read(&golden("plan-4-store.toml"));
    let file: SeedFile = text.parse().expect("a seed file");
    assert!(text.contains(&file.plan.to_string()));
}

#[test]
fn a_plan_of_version_5_is_read_whole() {
    for name in ["plan-5.plan", "plan-5-series.plan"] {
        let text = read(&golden(name));
        let plan: afterimage_sim::plan::Plan = text.parse().expect("a plan");
        assert_eq!(plan.to_string(), text);
    }
}

/// Reports name their recording by its fingerprint, and `merge` compares it.
#[test]
fn released_recordings_keep_their_fingerprints() {
    for path in files("recordings", "fingerprint") {
        let recording = Recording::load(&path.with_extension("rec")).expect("a recording");
        let fingerprint = format!("{:#018x}\n", recording.fingerprint());
        assert_eq!(fingerprint, read(&path));
    }
}

#[test]
fn a_released_recording_keeps_what_its_fingerprint_leaves_out() {
    let recording = Recording::load(&golden("v1/recordings/operations.rec")).expect("a recording");
    assert_eq!(recording.command, ["operations"]);
    assert_eq!(recording.end, afterimage_disk::recording::End::Exit(0));
    let write = &recording.events[0];
    assert_eq!(write.process.as_deref(), Some("operations"));
    let stack = &recording.stacks[write.stack.expect("a stack") as usize];
    let own = stack.iter().find(|frame| !frame.library).expect("a frame");
    assert!(own.place.ends_with("operations.c:14 in fill"), "{own:?}");
}

#[test]
fn released_crash_ids_give_the_same_files() {
    for path in files("recordings", "crashes") {
        let released = read(&path);
        let mut script = Command::new("sh");
        script
            .arg(golden("crash-files"))
            .arg(env!("CARGO_BIN_EXE_afterimage"))
            .arg(path.with_extension("rec"))
            .args(released.lines().filter_map(|l| l.strip_prefix("crash ")));
        let now = output_of(&mut script);
        for (now, released) in now.split("crash ").zip(released.split("crash ")) {
            assert_eq!(now, released, "{}", path.display());
        }
        assert_eq!(now.len(), released.len());
    }
}
