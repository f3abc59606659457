//! No trouble with an output or with the machine costs a verdict, an input or an earlier file.

use afterimage_prerequisites::{program, require};
use serde_json::Value;

use crate::corpus::{PLAN, with_corpus};
use crate::machine;
use crate::shell::{Shell, root};

const BUG: &str = "--scenario store --mutant ack-before-sync";
/// After this, each write to a regular file fails.
const FULL: &str = "trap '' XFSZ; ulimit -f 0";
const HISTORY: &str = "0 :invoke :write 1\n0 :ok :write 1\n0 :invoke :read nil\n0 :ok :read 2\n";

#[test]
fn a_full_disk_costs_no_verdict_and_no_earlier_report() {
    let shell = with_corpus();
    shell.put("h.txt", HISTORY);
    shell.put("old", "earlier");
    for (line, status, verdict) in [
        (&*format!("run {BUG}"), 1, "portable"),
        (
            &format!("replay 1 {BUG} --html page --events events"),
            1,
            "portable",
        ),
        (&format!("shrink 1 {BUG} --budget 1"), 2, "fail("),
        (
            "explore append --level 1 --depth 1 --mutant ack-before-sync",
            1,
            "FAIL",
        ),
        ("check h.txt --model register", 1, "not linearizable"),
        // This seed draws a new plan, so its run does not change with the regression tests.
        ("run --seeds 1 --first-seed 2 --corpus c", 2, "1 passed"),
    ] {
        let text = shell.sh(&format!("{FULL}; afterimage {line} --json old"), status);
        assert!(
            text.contains(verdict) && text.contains("cannot write old"),
            "{text}"
        );
        assert!(!text.contains("replay target/"), "{text}");
        assert_eq!(shell.read("old"), "earlier");
        assert_eq!(shell.sh("find . -type f | sort", 0), "./h.txt\n./old\n");
    }
    let report = shell
        .script(&format!(
            "{FULL}; afterimage run {BUG} --junit old --json -"
        ))
        .stdout;
    let failure = &serde_json::from_slice::<Value>(&report).unwrap()["failures"][0];
    assert_eq!(failure["file"], "");
    shell.text(
        &failure["portable"]
            .as_str()
            .unwrap()
            .replace("cargo sim", ""),
        1,
    );

    let text = shell.sh(
        &format!("afterimage run {BUG} --no-shrink --json new > /dev/full"),
        1,
    );
    assert!(
        text.contains("FAIL store") && shell.read("new").contains("invariant"),
        "{text}"
    );
}

#[test]
fn a_seed_is_replayed_where_its_plan_cannot_be_saved() {
    let shell = Shell::new();
    shell.put("target", "");
    let text = shell.sh(&format!("afterimage replay 1 {BUG}"), 1);
    assert!(
        text.contains(": fail(") && text.contains("portable"),
        "{text}"
    );
    let text = shell.sh("afterimage replay 1 --scenario store", 0);
    assert!(
        text.contains(": pass") && !text.contains("cannot"),
        "{text}"
    );
    shell.refuses(
        &format!("replay 1 {BUG} --out target/plans"),
        "cannot write",
    );
}

#[test]
fn no_output_overwrites_an_input_under_any_name() {
    let shell = with_corpus();
    shell.put("c/dense/a.plan", PLAN);
    shell.put("in", HISTORY);
    shell.sh("ln -s in link; ln in hard", 0);
    let before = shell.sh("find . -type f | sort | xargs cksum", 0);
    for line in [
        "check in --model register --json ./in",
        "check in --model register --json link",
        "check link --model register --json hard",
        "check in --model register --json new/../in",
        "check - --model register --json in < in",
        "litmus in --json in",
        "merge in --json in",
        "replay in --events in",
        "shrink in --json in",
        "explore ./in --html in",
        "regress c/dense --json c/dense/a.plan",
        "run --corpus c --seeds 1 --junit c/dense/a.plan",
        "log dump . --json in",
        "record -o in -- sh in",
        "test --check 'sh in' --json in -- true",
        "test --copy c --html c/dense/a.plan -- true",
        "test --json in -- true < in",
        "test --resume in --json in -- true",
    ] {
        let text = shell.sh(&format!("afterimage {line}"), 2);
        assert!(text.contains("would overwrite"), "{line}: {text}");
    }
    shell.refuses("run --seeds 1 --json new/x --junit ./new/x", "cannot both");
    assert_eq!(shell.sh("find . -type f | sort | xargs cksum", 0), before);
}

#[test]
fn an_earlier_report_among_the_inputs_is_replaced() {
    require!(machine::recorder());
    let shell = Shell::new();
    let log = root().join("engine/tests/golden/v1/segments");
    shell.sh(
        &format!("cp -r '{}' log; mkdir d; echo old > d/f", log.display()),
        0,
    );
    for _ in 0..2 {
        shell.text("log dump log --json log/report", 0);
        shell.text("log verify log --json log/report", 0);
        shell.sh(
            "afterimage test --copy d --json d/j --html d/h -- sh -c 'echo new > d/f'",
            1,
        );
        shell.sh(
            "{ echo x; afterimage test --copy d --json /dev/stdout -- cp d/j d/f; } > d/log",
            1,
        );
        shell.text("record --copy d -o d/new/r -- touch x", 0);
    }
}

#[test]
fn directories_are_created_and_links_modes_and_descriptors_stay() {
    let shell = Shell::new();
    let run = "afterimage run --scenario store --seeds 1 --json";
    let modes = shell.sh(
        &format!(
            "umask 022; {run} a/b/r > log; stat -c %a a/b/r
             chmod 640 a/b/r; : > a/b/r; ln -s a/b/r link
             {run} link > log; test -L link -a -s a/b/r; stat -c %a a/b/r
             {run} /dev/stdout > log"
        ),
        0,
    );
    assert!(modes.starts_with("644\n640\n"), "{modes}");
    let log = shell.read("log");
    assert!(
        log.contains("1 passed") && log.contains("\"passed\": 1"),
        "{log}"
    );
    shell.refuses("record -o log/r -- false", "cannot write log/r");
}

#[test]
fn a_file_that_is_mounted_into_a_container_is_written() {
    require!(machine::namespaces());
    let shell = Shell::new();
    shell.sh(
        "touch a b; unshare -rm sh -ec 'mount --bind a b; afterimage list --json b'",
        0,
    );
    assert!(shell.read("a").contains("scenarios"));
}

#[test]
fn a_refused_thread_is_no_verdict() {
    require!(program("prlimit"));
    let shell = with_corpus();
    shell.put("c/a.plan", PLAN);
    // The stacks are so large that only this many fit. The first is that of the signal handler.
    let with = |threads: u64, line: &str| {
        let (stack, all) = (1_u64 << 32, (threads << 32) + (3 << 30));
        let text = shell.sh(
            &format!("RUST_MIN_STACK={stack} prlimit --as={all} afterimage {line}"),
            2,
        );
        assert!(
            text.contains("refused a thread") && !text.contains("panic"),
            "{text}"
        );
    };
    for line in [
        "replay 1",
        "keep 1",
        "shrink 1",
        "renew c",
        "explore append --jobs 2",
    ] {
        with(1, line);
    }
    for threads in [1, 2] {
        with(threads, "regress c");
        with(threads, "run --corpus c --shard 0/1 --json r --junit j");
        assert!(
            shell
                .read("j")
                .contains("<error message=\"ended by an error")
        );
        assert!(shell.text("merge r", 3).contains("refused a thread"));
    }
}

#[test]
fn a_file_that_a_command_names_itself_never_replaces_another() {
    let failing = "--scenario store --mutant ack-before-sync";
    for (line, status) in [
        (format!("run {failing} --seeds 1"), 1),
        (format!("replay 1 {failing}"), 1),
        (format!("shrink 1 {failing} --budget 1"), 0),
        (format!("keep 1 {failing} --budget 1"), 0),
        ("explore append --mutant ack-before-sync".to_owned(), 1),
    ] {
        let shell = Shell::new();
        let run = || shell.sh(&format!("afterimage {line} --out o/"), status);
        let sums = || shell.sh("cksum o/*", 0);
        run();
        let first = sums();
        run();
        assert_eq!(sums(), first, "{line}: the same files are used again");
        shell.sh("for file in o/*; do echo mine > $file; done", 0);
        let changed = sums();
        let printed = run();
        let now = sums();
        assert!(
            changed.lines().all(|old| now.contains(old)),
            "{line}: {now}"
        );
        assert_eq!(now.lines().count(), 2 * first.lines().count(), "{line}");
        // `keep` also complains of the spoilt file.
        let printed = printed.split("afterimage: ").next().unwrap();
        let named = printed
            .split_whitespace()
            .map(|word| word.trim_end_matches(':'));
        let named = Vec::from_iter(named.filter(|word| word.starts_with("o/")));
        assert!(!named.is_empty(), "{printed}");
        assert!(
            named.iter().all(|path| shell.read(path) != "mine\n"),
            "{printed}"
        );
    }
}

#[test]
fn a_history_without_any_result_is_inconclusive() {
    let shell = Shell::new();
    shell.put(
        "h",
        "0 :invoke :write 1\n0 :ok :write 1\n1 :invoke :cas [2 3]\n1 :fail :cas [2 3]\n",
    );
    assert_eq!(
        shell.json("check h --model register", 3)["conclusive"],
        false
    );
    assert_eq!(
        shell.json("check h --model register --strict-cas", 0)["conclusive"],
        true
    );
}

#[test]
fn keep_reads_the_log_of_any_campaign() {
    let shell = Shell::new();
    shell.sh(
        &format!("afterimage run {BUG} --unbounded --no-shrink --out 'my dir' > log"),
        1,
    );
    shell.sh(
        "grep -v portable log | afterimage keep - --budget 1 --dir a",
        0,
    );
    // Neither a missing artifact nor an unreadable older test loses the failure.
    shell.sh(
        "rm -r 'my dir'; mkdir b; : > b/x.toml; afterimage keep - --budget 1 --dir b < log",
        0,
    );
    shell.sh("rm b/x.toml; diff -r a b; afterimage regress b", 0);
}

#[test]
fn the_report_of_a_history_has_the_gaps_of_its_text() {
    const WRITE: &str = "0 :invoke :write 1\n0 :ok :write 1\n";
    const READ: &str = "0 :invoke :read nil\n0 :ok :read 1\n";
    let shell = Shell::new();
    for (model, history, status, class) in [
        ("register", &[WRITE, READ][..], 0, None),
        ("register", &[WRITE, READ, WRITE], 0, Some("sampled")),
        ("register", &[WRITE], 3, Some("blind")),
        ("register", &[READ, WRITE], 1, None),
        (
            "set",
            &["0 :invoke :add 1\n0 :ok :add 1\n"],
            3,
            Some("blind"),
        ),
        ("log", &[], 3, Some("blind")),
    ] {
        shell.put("h", &history.concat());
        let line = format!("check h --model {model}");
        let (text, report) = (shell.text(&line, status), shell.json(&line, status));
        let gaps = report["gaps"].as_array().unwrap();
        let classes = Vec::from_iter(gaps.iter().map(|gap| gap["class"].as_str().unwrap()));
        assert_eq!(classes, class.as_slice(), "{text}");
        for gap in gaps {
            assert!(text.contains(gap["text"].as_str().unwrap()), "{text}");
        }
    }
}
