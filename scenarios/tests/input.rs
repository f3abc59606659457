//! Tests how commands find and decode their files. The number after a command is its exit status.
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

use std::fs;

use crate::shell::{Shell, check_error, root};

const PLAN: &str = "plan 1\nscenario store\ns1 append 1/1:8\ns2 crash op=sync:log-* point=before keep=none\ns3 append 1/2:8\ns4 restart\ns5 check\n";
const HISTORY: &str = r#"{"process":0,"type":"invoke","f":"write","value":1}
{"process":0,"type":"ok","f":"write","value":1}
{"process":0,"type":"invoke","f":"read"}
{"process":0,"type":"ok","f":"read","value":1}"#;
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
    shell.refuses("merge bad", "line 2: not valid UTF-8");
    fs::write(shell.path("bad"), b"\n\xe9\0").unwrap();
    shell.refuses("check bad --model kv", "line 2: not valid UTF-8");
    shell.refuses("replay bad", "not a plan: line 2: not valid UTF-8");
    fs::write(shell.path("bad"), b"\xff\xfe\0\0p\0\0\0").unwrap();
    shell.refuses("replay bad", "UTF-32");
    let unmarked = Vec::from_iter(PLAN.encode_utf16().flat_map(u16::to_le_bytes));
    fs::write(shell.path("bad"), unmarked).unwrap();
    shell.refuses("replay bad", "UTF-16 without a byte order mark");
}

fn latin_1(text: &str) -> Vec<u8> {
    text.chars().map(|c| u8::try_from(c).unwrap()).collect()
}

/// The text in other encodings, and with other line ends.
fn variants(text: &str) -> [Vec<u8>; 6] {
    let marked = format!("\u{feff}{text}");
    [
        marked.clone().into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        text.replace('\n', "\r\n").into(),
        text.replace('\n', "\r").into(),
        text.trim_end().into(),
    ]
}

#[test]
fn a_plan_gives_the_same_run_however_it_was_saved() {
    let shell = Shell::new();
    let plan = format!("# caf\u{e9}\n{PLAN}");
    let seed_file = format!(
        "# caf\u{e9}\nabout = 'caf\u{e9}'\nexpect = [{{ verdict = 'pass' }}]\nplan = '''\n{plan}'''\n"
    );
    shell.put("in.toml", PLAN);
    let digest = shell.json("replay in.toml", 0)["digest"].clone();
    for bytes in [plan, seed_file].iter().flat_map(|text| variants(text)) {
        fs::write(shell.path("in.toml"), bytes).unwrap();
        assert_eq!(shell.json("replay in.toml", 0)["digest"], digest);
        assert_eq!(shell.json("regress .", 0)["passed"], 1);
        check_error(&shell.run("shrink in.toml"), "nothing to shrink");
        check_error(&shell.run("keep in.toml"), "nothing to keep");
    }
}

#[test]
fn no_encoding_hides_a_wrong_value() {
    let shell = Shell::new();
    let write = "; caf\u{e9}\n{:process 0 :type :invoke :f :write :value \"\u{e9}\"}\n\
                 {:process 0 :type :ok :f :write}\n";
    let read = |seen| {
        format!(
            "{{:process 1 :type :invoke :f :read}}\n{{:process 1 :type :ok :f :read :value \"{seen}\"}}"
        )
    };
    for (seen, status) in [('\u{e9}', 0), ('\u{e8}', 1)] {
        for bytes in variants(&format!("{write}{}", read(seen))) {
            fs::write(shell.path("in"), bytes).unwrap();
            shell.text("check in --model register", status);
        }
    }
    // One letter in two encodings could be taken for one value or for two.
    fs::write(
        shell.path("in"),
        [latin_1(write), read('\u{e9}').into()].concat(),
    )
    .unwrap();
    shell.refuses("check in --model register", "line 1: not valid UTF-8");
}

#[test]
fn a_rounded_number_is_a_wrong_value() {
    let shell = Shell::new();
    shell.put(
        "in",
        r#"{"process":0,"type":"invoke","f":"write","value":18446744073709551617}
           {"process":1,"type":"invoke","f":"read"}
           {"process":1,"type":"ok","f":"read","value":18446744073709551618}"#,
    );
    let output = shell.text("check in --model register", 1);
    let note = "18446744073709551618 is not the written 18446744073709551617";
    assert!(output.contains(note), "{output}");
}

#[test]
fn a_plan_without_its_first_line_is_told_so() {
    let shell = Shell::new();
    shell.put("in.plan", PLAN.trim_start_matches("plan 1\n"));
    for line in [
        "replay in.plan",
        "shrink in.plan",
        "keep in.plan",
        "regress .",
    ] {
        shell.refuses(line, "line 1: expected `plan 5`, found `scenario store`");
    }
}

#[test]
fn regress_runs_or_names_each_file() {
    let shell = Shell::new();
    fs::create_dir_all(shell.path("seeds/old")).unwrap();
    for name in [
        "a.toml",
        "c.Plan",
        "d.toml.txt",
        "e",
        "README.md",
        ".gitkeep",
    ] {
        shell.put(&format!("seeds/{name}"), PLAN);
    }
    let fails = format!("about = ''\nexpect = [{{ verdict = 'vacuous' }}]\nplan = '''\n{PLAN}'''");
    shell.put("seeds/B.TOML", &fails);
    let report = shell.json("regress", 1);
    assert_eq!(report["failures"][0]["file"], "seeds/B.TOML");
    assert_eq!(
        report["skipped"],
        serde_json::json!(["seeds/d.toml.txt", "seeds/e", "seeds/old"])
    );
    let output = shell.text("regress", 1);
    assert!(output.contains("skip seeds/old: a directory"), "{output}");
    assert!(
        output.ends_with("3 files: 2 passed, 1 failed; 3 more skipped\n"),
        "{output}"
    );
}

#[test]
fn empty_input_is_not_a_pass() {
    let shell = Shell::new();
    let nemesis = "{:process :nemesis, :type :info, :f :start}";
    for text in ["", "\u{feff}\n", "[]", "; nothing\n()", nemesis] {
        shell.put("in", text);
        let output = shell.text("check in --model register", 3);
        assert!(output.starts_with("in: not proved"), "{output}");
    }
    shell.put("in", NO_TESTS);
    assert!(shell.text("litmus in", 3).contains("nothing compared"));
    shell.put("in", "");
    shell.refuses("litmus in", "not a litmus file");
}

#[test]
fn a_history_is_blind_unless_each_written_key_is_read_afterwards() {
    let shell = Shell::new();
    let check = |operations: &[(&str, &str, &str)], status, expected: &str| {
        let entries = operations.iter().flat_map(|(f, key, value)| {
            ["invoke", "ok"].map(|kind| {
                format!(
                    r#"{{"process":0,"type":"{kind}","f":"{f}","key":"{key}","value":"{value}"}}"#
                )
            })
        });
        shell.put("in", &Vec::from_iter(entries).join("\n"));
        let output = shell.text("check in --model kv", status);
        assert!(output.contains(expected), "{output}");
    };
    let [put_a, get_a, put_b] = [("put", "a", "1"), ("get", "a", "1"), ("put", "b", "1")];
    check(&[put_a, get_a], 0, "linearizable");
    check(
        &[("get", "a", ""), put_a],
        3,
        "no read succeeded after a write",
    );
    check(&[put_a, put_b, get_a], 3, "for 1 key, such as b");
    check(
        &[put_a, get_a, put_a],
        0,
        "no read has followed 1 acknowledged write",
    );
    check(
        &[put_a, get_a, put_a, put_a],
        3,
        "no read has followed 2 of 3 acknowledged writes",
    );
}

#[test]
fn a_history_is_blind_unless_a_read_follows_its_first_fault() {
    let shell = Shell::new();
    let operation = |f: &str| {
        let entry = |kind| format!("{{:process 0, :type {kind}, :f {f}, :value 1}}\n");
        entry(":invoke") + &entry(":ok")
    };
    let (write, read) = (operation(":write"), operation(":read"));
    let kill = "{:process :nemesis, :type :info, :f :kill}\n";
    shell.put("in", &format!("{write}{read}{kill}"));
    let output = shell.text("check in --model register", 3);
    assert!(output.contains("first fault"), "{output}");
    shell.put("in", &format!("{write}{kill}{read}"));
    shell.text("check in --model register", 0);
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
    let in_vain = shell.text("check in --model cas-register --initial 0", 3);
    assert!(in_vain.contains("no write was acknowledged"), "{in_vain}");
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
        shell.refuses(&format!("{command} plans"), "plans: this is a directory");
    }
}

/// The build of that program takes minutes, so a missing `cargo` stands in for it.
#[test]
fn seed_files_of_openraft_go_to_its_program() {
    let shell = Shell::new();
    let seeds = root().join("engine/openraft/sim/seeds");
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
        "replay --mutant adapter-vote-not-saved --trace theirs.toml",
        "shrink theirs.toml --mutant adapter-vote-not-saved",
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
