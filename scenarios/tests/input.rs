//! Tests how commands find and decode their files. The number after a command is its exit status.
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

use std::fs;

use afterimage_disk::litmus::Suite;
use afterimage_sim::linear::{History, Model};
use afterimage_sim::plan::Plan;
use afterimage_sim::plan::seed_file::SeedFile;

use crate::shell::{Shell, check_error, root};

const PLAN: &str = "plan 1\nscenario store\ns1 append 1/1:8\ns2 crash op=sync:log-* point=before keep=none\ns3 append 1/2:8\ns4 restart\ns5 check\n";
const HISTORY: &str = r#"{"process":0,"type":"invoke","f":"read"}"#;
const NO_TESTS: &str = r#"{"tests":[]}"#;

#[test]
fn every_command_takes_a_byte_order_mark() {
    let shell = Shell::new();
    let seed_file = format!("about = ''\nexpect = [{{ verdict = 'pass' }}]\nplan = '''\n{PLAN}'''");
    let report = shell.json("run --scenario store --seeds 1 --shard 0/1", 0);
    for (text, line, status) in [
        (PLAN, "replay in.toml", 0),
        (&seed_file, "regress .", 0),
        (HISTORY, "check in.toml --model register", 0),
        (NO_TESTS, "litmus in.toml", 3),
        (&report.to_string(), "merge in.toml", 0),
    ] {
        let text = format!("\u{feff}{text}");
        let little = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [little, big, text.into_bytes()] {
            fs::write(shell.path("in.toml"), bytes).unwrap();
            shell.text(line, status);
        }
    }
    fs::write(shell.path("bad"), b"\n\xe9").unwrap();
    shell.refuses("check bad --model kv", "line 2: not valid UTF-8");
}

#[test]
fn every_parser_takes_a_byte_order_mark() {
    let marked = |text| format!("\u{feff}{text}");
    assert_eq!(marked(PLAN).parse::<Plan>(), PLAN.parse());
    SeedFile::parse(&marked(PLAN)).unwrap();
    History::parse(&marked(HISTORY), Model::Register).unwrap();
    marked(NO_TESTS).parse::<Suite>().unwrap();
}

#[test]
fn empty_input_is_not_a_pass() {
    let shell = Shell::new();
    let nemesis = "{:process :nemesis, :type :info, :f :start}";
    for text in ["", "\u{feff}\n", "[]", "; nothing\n()", nemesis] {
        shell.put("in", text);
        let output = shell.text("check in --model register", 3);
        assert!(output.starts_with("in: nothing checked"), "{output}");
    }
    shell.put("in", NO_TESTS);
    assert!(shell.text("litmus in", 3).contains("nothing compared"));
    shell.put("in", "");
    shell.refuses("litmus in", "not a litmus file");
}

#[test]
fn check_follows_jepsen_unless_told_otherwise() {
    let shell = Shell::new();
    shell.put(
        "in",
        "0 :invoke :cas [0 1]\n0 :fail :cas [0 1]\n0 :invoke :read nil\n0 :ok :read 0",
    );
    shell.text("check in --model register", 1);
    shell.put("lost", "0 :invoke :read nil\n0 :ok :read nil");
    assert!(
        shell
            .text("check lost --model register --initial 0", 1)
            .contains("Knossos")
    );
    shell.text("check in --model cas-register --initial 0", 0);
    let strict = shell.json("check in --model register --initial 0 --strict-cas", 1);
    assert_eq!(strict["prefix"]["lines"], 2);
    shell.refuses("check in --model register --initial x", "double quotes");
    shell.refuses("check in --model mutex", "register and kv");
}

#[test]
fn an_existing_file_is_not_taken_for_a_seed() {
    let shell = Shell::new();
    for name in ["mine", "42"] {
        shell.put(name, PLAN);
        assert_eq!(shell.json(&format!("replay {name}"), 0)["file"], name);
    }
    fs::create_dir(shell.path("plans")).unwrap();
    for command in ["replay", "shrink", "keep"] {
        shell.refuses(&format!("{command} plans"), "cannot read plans");
    }
}

/// The build of that program takes minutes, so a missing `cargo` stands in for it.
#[test]
fn seed_files_of_openraft_go_to_its_program() {
    let shell = Shell::new();
    let seeds = root().join("openraft/sim/seeds");
    fs::copy(seeds.join("leader-restore.toml"), shell.path("theirs.toml")).unwrap();
    let run = |line| {
        shell
            .command(line)
            .env("CARGO", "no-cargo")
            .output()
            .unwrap()
    };
    for line in [
        "replay theirs.toml",
        "replay --mutant leader-restore-outside --trace theirs.toml",
        "shrink theirs.toml --mutant leader-restore-outside",
        "keep theirs.toml",
        "regress .",
    ] {
        let stderr = String::from_utf8(run(line).stderr).unwrap();
        assert!(stderr.contains("cannot run no-cargo"), "{line}: {stderr}");
    }
    shell.put("ours", PLAN);
    check_error(&run("shrink --out theirs.toml ours"), "nothing to shrink");
    check_error(
        &run("replay theirs.toml --scenario store"),
        "cannot be combined",
    );
}
