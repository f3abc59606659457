//! Runs the `afterimage` binary and checks its exit statuses, errors, reports and determinism. Each
//! `Shell` has its own directory. `text(args, status)` and `json(args, status)` assert the exit
//! status (0: passed, 1: found a failure), and return the output or the JSON report.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::shell::{Shell, check_error, has_fields, same_fields};

/// A passing plan, as a seed file that expects `verdict`.
fn seed_file(shell: &Shell, name: &str, verdict: &str) {
    let file = afterimage_sim::plan::SeedFile::new(
        "written by a test".to_owned(),
        vec![afterimage_sim::plan::seed_file::Expectation {
            mutant: None,
            verdict: verdict.parse().expect("a verdict"),
        }],
        afterimage_engine_sim::generate::plan_of_seed("raft-3", 1, false).expect("a scenario"),
    );
    fs::create_dir_all(shell.path("seeds")).expect("a directory");
    shell.put(&format!("seeds/{name}"), &file.to_string());
}

/// The arguments of the `cargo sim` command in this line.
fn arguments_in(line: &str) -> &str {
    let (_, arguments) = line.split_once("cargo sim ").expect("a command");
    arguments
}

#[test]
fn wrong_usage_is_one_line_and_status_2() {
    let shell = Shell::new();
    fs::create_dir(shell.path("empty")).expect("created");
    shell.put("bad.toml", "this is\nno plan\nat all");
    shell.put("file", "");
    for (line, expected) in [
        ("run --seeds 0", "'--seeds <N>': 0 is not in 1.."),
        ("run --jobs 0", "'--jobs <J>': 0 is not in 1.."),
        ("run --jobs 1000000", "not in 1..=1024"),
        ("run --time soon", "5m"),
        ("run --time 0s", "greater than zero"),
        ("run --scenario raft-33", "a similar value exists: 'raft-3'"),
        (
            "run --mutant no-such-bug",
            "'--mutant <M>' (`list` prints the valid names)",
        ),
        ("--sedes 5", "similar argument"),
        ("repaly 5", "'replay'"),
        ("run --no-such-option", "--no-such-option"),
        ("no-such-command", "no-such-command"),
        ("run --seeds 1 --out file", "file"),
        ("run --seeds 1 --out /proc/afterimage", "/proc/afterimage"),
        ("run --seeds 1 --json empty", "empty"),
        ("run --seeds 1 --json file/dir.json", "file/dir.json"),
        ("run --seeds 1 --junit file/dir.xml", "file/dir.xml"),
        ("run --seeds 1 --json - --junit -", "--junit"),
        ("run --seeds 1 --json report --junit report", "report"),
        ("replay 1 --html page --events page", "--html and --events"),
        (
            "run --scenario=openraft-3 --scenario raft-3",
            "cannot be combined with raft-3",
        ),
        ("run --scenario store,OpenRaft-3", "combined with store"),
        ("run --scenario store,raft-33", "raft-33"),
        ("replay", "SEED_OR_FILE"),
        ("replay 0xzz", "hexadecimal"),
        ("keep 7", "the run passes: nothing to keep"),
        ("keep -", "no replay command"),
        ("keep - --mutant vote-twice", "remove --mutant"),
        ("explore one.rec other.rec", "one recording at a time"),
        ("explore append one.rec", "one recording at a time"),
        ("explore one.rec --mutant vote-twice", "remove --mutant"),
        ("explore append --check false", "--check is for a recorded"),
        ("replay a.rec --crash 1 --into d --json -", "--json"),
        ("replay no/such.toml", "no/such.toml"),
        ("replay bad.toml", "bad.toml"),
        ("replay ./empty", "empty"),
        ("regress", "seeds"),
        ("regress empty", "empty"),
        ("mutants --only no-such-bug", "no-such-bug"),
        ("list --json file/dir.json", "file/dir.json"),
        ("check file", "--model"),
        ("check file --model mutex", "mutex"),
        ("check no/such --model kv", "no/such"),
        ("check bad.toml --model kv", "line 1: not a history"),
    ] {
        shell.refuses(line, expected);
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the log is a real file")]
fn keep_searches_a_log_that_is_not_utf8() {
    let shell = Shell::new();
    fs::write(shell.path("log"), b"\xff\xfd\ncargo sim replay 7\n").expect("written");
    let log = fs::File::open(shell.path("log")).expect("opened");
    let output = shell
        .command("keep -")
        .stdin(log)
        .output()
        .expect("it ends");
    check_error(&output, "the run passes: nothing to keep");
}

#[test]
fn a_campaign_is_the_same_with_any_number_of_jobs_and_in_another_process() {
    let shell = Shell::new();
    let one = shell.json("run --seeds 2 --jobs 1", 0);
    let four = shell.json("--seeds 2 --jobs 4 --twice", 0);
    has_fields(
        &one,
        "seeds passed failures vacuous nondeterministic simulated_s wall_s fs_ops messages \
         crashes kills elections client_ops faults sometimes missed kinds watermarks digest",
    );
    assert_eq!(one["seeds"], 14, "two seeds of each of seven scenarios");
    same_fields(
        &one,
        &four,
        "seeds passed digest faults sometimes kinds watermarks fs_ops simulated_s",
    );
    assert_ne!(one["client_ops"], 0);
    assert_ne!(one["elections"], 0);
    let other = shell.json("run --seeds 2 --first-seed 100", 0);
    assert_ne!(one["digest"], other["digest"]);
}

#[test]
fn scenarios_may_be_separated_by_commas() {
    let report = Shell::new().json("run --seeds 1 --scenario store,raft-3", 0);
    assert_eq!(report["scenarios"], json!(["raft-3", "store"]));
}

#[test]
fn a_failure_comes_last_with_a_command_for_any_machine() {
    let shell = Shell::new();
    let output = shell.text("run --scenario store --mutant ack-before-sync", 1);
    let lines: Vec<&str> = output.lines().collect();
    let failure = lines.iter().position(|line| line.starts_with("FAIL"));
    let failure = failure.expect("it fails");
    // Only a short summary precedes the failure.
    assert!(failure <= 11, "{output}");
    Shell::new().text(arguments_in(lines[lines.len() - 1]), 1);

    // Replaying the seed file prints a command with the whole plan packed into one argument.
    let output = shell.text(arguments_in(lines[lines.len() - 2]), 1);
    let (_, packed) = output
        .rsplit_once("  portable  cargo sim ")
        .expect("a command");
    let again = Shell::new().text(packed.trim(), 1);
    let digest = |output: &str| {
        let line = output.lines().find(|line| line.contains("digest"));
        line.map(str::to_owned)
    };
    assert!(digest(&output).is_some());
    assert_eq!(digest(&again), digest(&output));
}

#[test]
fn a_replay_is_the_same_run() {
    let shell = Shell::new();
    let replayed = shell.json("replay 0x7", 0);
    has_fields(
        &replayed,
        "scenario seed verdict invariant digest events file",
    );
    assert_eq!(replayed["seed"], 7);
    assert_eq!(replayed["scenario"], "raft-3");
    assert_eq!(replayed["verdict"], "pass");
    let mut traced = shell.json("replay 7 --trace", 0);
    traced["wall_s"] = replayed["wall_s"].clone();
    assert_eq!(replayed, traced);
    let five = shell.json("replay 7 --scenario raft-5", 0);
    assert_ne!(five["digest"], replayed["digest"]);
    // A word, such as the name of a commit, may serve as a seed.
    let hashed = shell.json("replay a-commit", 0);
    assert_eq!(hashed["seed"], "a-commit");
    let big = shell.json("replay 18446744073709551615", 0);
    assert_eq!(big["seed"], "18446744073709551615");
}

/// The first line of `--events` has a replay command, which must not drop the profile or mutant.
#[test]
fn the_command_of_a_run_repeats_it() {
    let shell = Shell::new();
    let check = |line: &str, status: i32| {
        let run = |line: &str| {
            let replayed = shell.json(&format!("{line} --events events"), status);
            let events = shell.read("events");
            let first = events.lines().next().expect("the run");
            let first: Value = serde_json::from_str(first).expect("JSON");
            let command = first["run"]["replay"].as_str().expect("a command");
            (replayed["digest"].clone(), arguments_in(command).to_owned())
        };
        let (digest, command) = run(line);
        assert_eq!(run(&command).0, digest, "{line}: {command}");
    };
    let mutant = "--mutant ack-before-sync";
    // This seed catches the bug on the default profile, not on xfs. That failure writes `file`.
    let seed = format!("replay 41 --scenario store {mutant}");
    check(&format!("{seed} --profile xfs"), 0);
    check(&seed, 1);
    let file = "target/afterimage/store-0x29-ack-before-sync.toml";
    check(&format!("replay {file} --profile xfs"), 0);

    // A handwritten plan can't be regenerated from a seed, so the command must contain it.
    let plan = "plan 1\nscenario store\ns1 append 1/1:900\ns2 append 1/2:900\n\
                s3 crash op=write nth=1 point=after\ns4 append 1/3:900\ns5 restart\n";
    shell.put("a.plan", plan);
    let output = shell.text(&format!("replay a.plan {mutant}"), 1);
    let packed = output
        .split_whitespace()
        .find(|word| word.starts_with("plan:"));
    check(&format!("replay {}", packed.expect("a packed plan")), 0);
}

#[test]
fn a_planted_bug_is_caught_and_its_file_replays() {
    let shell = Shell::new();
    // This bug is found without a lucky crash: the checkers see that the vote is not durable.
    let mutant = "vote-before-durable";
    let hunt_with = |jobs| shell.json(&format!("mutants --only {mutant} --jobs {jobs}"), 0);
    let (hunt, again) = (hunt_with(1), hunt_with(3));
    let bug = &hunt["mutants"][0];
    has_fields(
        bug,
        "name source caught by invariant seeds states wall_s impossible",
    );
    assert_eq!(bug["by"], "run");
    assert_eq!(hunt["survived"], Value::Array(Vec::new()));
    same_fields(bug, &again["mutants"][0], "seeds invariant");

    let line = format!("run --mutant {mutant} --no-shrink --out found --junit report.xml");
    let run = shell.json(&line, 1);
    assert_eq!(
        run["seeds"], bug["seeds"],
        "both count up to the first failure"
    );
    let failure = &run["failures"][0];
    has_fields(failure, "seed scenario invariant file");
    assert_eq!(failure["invariant"], bug["invariant"]);
    let file = failure["file"].as_str().expect("a path");
    assert!(file.starts_with("found/raft-"), "{file}");
    let xml = shell.read("report.xml");
    assert!(xml.contains("failures=\"1\""), "{xml}");

    let replayed = shell.json(&format!("replay {file} --mutant {mutant}"), 1);
    assert_eq!(replayed["invariant"], failure["invariant"]);
    assert_eq!(replayed["file"].as_str(), Some(file));
    // Not only the same verdict: the file is the same run as the seed.
    let (seed, scenario) = (&failure["seed"], failure["scenario"].as_str());
    let scenario = scenario.expect("a name");
    let line = format!("replay {seed} --scenario {scenario} --mutant {mutant}");
    let drawn = shell.json(&line, 1);
    same_fields(&drawn, &replayed, "digest events detail");
    let regress = shell.json("regress found", 0);
    assert_eq!(regress["passed"], 1, "the file expects what was found");
}

#[test]
fn regress_tells_which_expectation_was_missed() {
    let shell = Shell::new();
    seed_file(&shell, "a.toml", "pass");
    let report = shell.json("regress", 0);
    has_fields(&report, "files passed failures");
    seed_file(&shell, "b.toml", "fail(acked-durable)");
    let report = shell.json("regress seeds", 1);
    assert_eq!(report["files"], 2);
    assert_eq!(report["passed"], 1);
    let missed = &report["failures"][0];
    assert_eq!(missed["file"], "seeds/b.toml");
    assert_eq!(missed["mutant"], Value::Null);
    assert_eq!(missed["expected"], "fail(acked-durable)");
    assert_eq!(missed["got"], "pass");
}

#[test]
fn any_number_of_disks_may_go_bad_where_only_safety_is_asked() {
    let shell = Shell::new();
    let report = shell.json("run --first-seed 40 --seeds 5 --unbounded --twice", 0);
    // One seed rolls a member back while no witness is in reach.
    let outside = report["outside_fault_model"].as_array().expect("a list");
    assert_eq!(outside.len(), 1, "{report}");
    assert_eq!(
        report["passed"].as_u64().map(|it| it + 1),
        report["seeds"].as_u64()
    );
    let kinds = &report["kinds"];
    let on = |kind: &str| kinds[kind]["on"].as_u64().unwrap_or(0);
    assert!(on("rot") + on("unreadable") >= 5, "{report}");
    assert_eq!(report["watermarks"]["ms-to-converge"], Value::Null);
}

#[test]
fn a_plan_carries_its_profile() {
    let shell = Shell::new();
    let line = "run --scenario store --seeds 50 --mutant ack-before-sync --profile xfs";
    let report = shell.json(line, 1);
    assert_eq!(report["profile"], "xfs");
    let file = report["failures"][0]["file"].as_str().expect("a file");
    let plan = shell.read(file);
    assert!(plan.contains(" profile=xfs\n"), "{plan}");
    shell.json(&format!("replay {file} --mutant ack-before-sync"), 1);
    shell.refuses("run --profile ntfs", "posix-worst");
}

#[test]
fn a_closed_pipe_changes_no_status() {
    let shell = Shell::new();
    for (line, status) in [
        ("run --seeds 1 --scenario raft-3", 0),
        ("run --seeds 1 --scenario raft-3 --json -", 0),
        ("list", 0),
        ("--help", 0),
        ("run --no-such-option", 2),
    ] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let status_got = shell
            .command(line)
            .stdout(writer.try_clone().expect("a second end"))
            .stderr(writer)
            .status()
            .expect("it ends");
        // A panic would be 101.
        assert_eq!(status_got.code(), Some(status), "{line}");
    }
}

#[test]
fn ctrl_c_ends_with_the_report_of_what_ran() {
    let shell = Shell::new();
    // A campaign without an end, stopped as soon as it says that a seed is done.
    let mut child = shell
        .command("run --time 1h --jobs 1 --twice --json report.json")
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let mut lines = std::io::BufReader::new(child.stderr.take().expect("piped"));
    let mut line = String::new();
    // On a busy machine, reminders that it still runs may come first.
    while line.is_empty() || line.contains("still running") {
        line.clear();
        let len = std::io::BufRead::read_line(&mut lines, &mut line).expect("text");
        assert_ne!(len, 0, "it ended by itself");
    }
    assert!(line.contains(" seed"), "{line}");
    let killed = Command::new("sh")
        .args(["-c", &format!("kill -INT {}", child.id())])
        .status()
        .expect("kill is there");
    assert!(killed.success());
    let mut rest = String::new();
    std::io::Read::read_to_string(&mut lines, &mut rest).expect("text");
    assert_eq!(child.wait().expect("it ends").code(), Some(130), "{rest}");
    let text = shell.read("report.json");
    let report: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(report["seeds"], report["passed"], "{report}");
    assert_ne!(report["seeds"], 0);
}

/// (start, end). Of two slices with the same start, the longer one sorts first.
type Slice = (u64, Reverse<u64>);

/// Perfetto drops a slice that overlaps another one of its track, and is not within it.
#[test]
fn the_slices_of_a_perfetto_track_lie_within_each_other() {
    let shell = Shell::new();
    // It has partitions that overlap, among other things.
    shell.text("replay 2 --scenario raft-5 --perfetto trace.json", 0);
    let trace = shell.read("trace.json");
    let trace: Value = serde_json::from_str(&trace).expect("JSON");
    let mut tracks: BTreeMap<(u64, u64), Vec<Slice>> = BTreeMap::new();
    for event in trace["traceEvents"].as_array().expect("a list") {
        let number = |key: &str| event[key].as_u64().expect(key);
        if event["ph"] == "X" {
            let track = tracks.entry((number("pid"), number("tid"))).or_default();
            track.push((number("ts"), Reverse(number("ts") + number("dur"))));
        }
    }
    assert!(tracks.len() > 10, "{} tracks", tracks.len());
    for (track, mut slices) in tracks {
        slices.sort_unstable();
        let mut open: Vec<u64> = Vec::new();
        for (from, Reverse(to)) in slices {
            open.retain(|end| *end > from);
            let is_within = open.iter().all(|end| *end >= to);
            assert!(is_within, "{track:?}: {from} to {to} in {open:?}");
            open.push(to);
        }
    }
}
