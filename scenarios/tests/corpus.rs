//! A corpus is the user's data: no run weakens it, and no file in it is ignored silently.
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use afterimage_prerequisites::require;

use crate::machine;
use crate::shell::Shell;

pub const PLAN: &str = "plan 3\nscenario dense\ncluster duration_ms=300\ns1 @200 kill n1 down=10\n";
/// A regression test that no longer reaches its seeded bug.
pub const STALE: &str = "about = \"It isn’t synced\"\nexpect = [{ mutant = \"ack-before-sync\", \
    verdict = \"fail(recovery-idempotent)\" }, { verdict = \"pass\" }]\nplan = '''\nplan 1\n\
    scenario store\ns1 append 1/1:8\ns2 kill\ns3 restart\ns4 check\n'''\n";

pub fn with_corpus() -> Shell {
    let shell = Shell::new();
    fs::create_dir_all(shell.path("c/dense")).unwrap();
    shell
}

fn files(shell: &Shell) -> BTreeMap<PathBuf, String> {
    let paths = fs::read_dir(shell.path("c/dense"))
        .unwrap()
        .map(|it| it.unwrap().path());
    paths
        .map(|path| {
            (
                path.file_name().unwrap().into(),
                fs::read_to_string(path).unwrap(),
            )
        })
        .collect()
}

fn encodings(text: &str) -> [Vec<u8>; 6] {
    let marked = format!("\u{feff}{text}");
    [
        text.into(),
        marked.replace('\n', "\r\n").into(),
        text.replace('\n', "\r").into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        format!("# caf\u{e9}\n{text}").into(),
    ]
}

#[test]
fn a_run_with_other_options_neither_replaces_plans_nor_passes_its_own_on() {
    for option in ["--unbounded", "--profile xfs", "--mutant hint-ahead"] {
        let shell = with_corpus();
        shell.text("run --corpus c --seeds 4", 0);
        let before = files(&shell);
        shell.run(&format!(
            "run --corpus c --seeds 4 --first-seed 9 --keep-going --no-shrink {option}"
        ));
        let mixed = files(&shell);
        assert!(mixed.len() > before.len(), "{option}");
        assert!(
            before
                .iter()
                .all(|(name, text)| mixed.get(name) == Some(text)),
            "{option}"
        );
        // Its only new plan is the second one of the first run.
        let report = shell.json("run --corpus c --seeds 1", 0);
        assert_eq!(report["searches"]["search"]["replayed"], mixed.len());
        assert_eq!(files(&shell), mixed, "{option}");
    }
}

#[test]
fn plans_without_healing_are_restored_or_have_no_offspring() {
    let shell = with_corpus();
    let weak = format!(
        "# corpus 1\n{}",
        PLAN.replace("cluster", "cluster heal=nobody")
    );
    shell.put("c/dense/00000000000000ff.plan", &weak);
    shell.put("c/dense/mine.plan", &weak.replace("n1", "n2"));
    shell.text("run --corpus c --seeds 1", 0);
    let mut left = files(&shell);
    assert!(left.values().any(|text| text.contains("@200 kill n1")));
    left.retain(|_, text| text.contains("heal=nobody"));
    assert_eq!(
        Vec::from_iter(left.into_keys()),
        [PathBuf::from("mine.plan")]
    );
}

#[test]
fn each_file_is_run_as_regress_runs_it_or_is_named() {
    let shell = with_corpus();
    for (number, bytes) in encodings(&format!("# corpus entry: it isn’t fixed\n{PLAN}"))
        .iter()
        .enumerate()
    {
        fs::write(shell.path(&format!("c/dense/{number}.plan")), bytes).unwrap();
    }
    shell.put(
        "c/dense/a.toml",
        &format!("about = ''\nexpect = [{{ verdict = 'pass' }}]\nplan = '''\n{PLAN}'''"),
    );
    for name in ["top.plan", "dense/UPPER.PLAN", "dense/a.txt"] {
        shell.put(&format!("c/{name}"), PLAN);
    }
    shell.put("c/store.toml", STALE);
    shell.put("c/dense/._a.plan", "\0\x05");
    shell.sh("mkdir c/shard-1; mkfifo c/dense/pipe.plan", 0);
    assert_eq!(shell.json("regress c/top.plan", 0)["passed"], 1);
    assert_eq!(shell.json("regress c/dense", 0)["passed"], 8);
    assert_eq!(
        shell.text("renew c/dense", 0).matches("meets its").count(),
        8
    );

    let text = shell.text("run --corpus c --seeds 1 --shard 0/1 --json r --junit j", 0);
    assert!(shell.read("j").contains("a.txt") && shell.text("merge r", 0).contains("a.txt"));
    assert!(text.contains("ran 9 stored plans"), "{text}");
    let skipped = text
        .lines()
        .filter_map(|it| it.strip_prefix("skip c/")?.split(':').next());
    assert_eq!(
        Vec::from_iter(skipped),
        ["shard-1", "dense/a.txt", "dense/pipe.plan", "store.toml"]
    );
    shell.refuses("replay /dev/zero", "more than 64 MiB");
}

#[test]
fn a_short_run_takes_new_plans_and_other_stored_ones_each_night() {
    let shell = with_corpus();
    // A plan that fails ends a night as a time limit would, but at a fixed place.
    let bug = "--mutant read-joins-a-round --no-shrink";
    let found = shell.json(&format!("run --scenario search {bug}"), 1);
    let failing = shell.read(found["failures"][0]["file"].as_str().unwrap());
    shell.put("c/dense/failing.toml", &failing);
    for number in 0..3 {
        shell.put(
            &format!("c/dense/{number}.plan"),
            &PLAN.replace("s1", "workload reads=0/1\ns1"),
        );
    }
    let ends = BTreeSet::from_iter((1..=8).filter_map(|night| {
        shell.sh("rm -rf copy; cp -r c copy", 0);
        let report = shell.json(&format!("run --corpus copy --first-seed {night} {bug}"), 1);
        let count = |name| report["searches"]["search"][name].as_u64().unwrap();
        assert_eq!(count("replayed") + count("not_replayed"), 4);
        assert_eq!(count("replayed"), count("runs").div_ceil(2));
        (count("runs") % 2 == 1).then(|| count("replayed"))
    }));
    assert!(ends.len() > 1, "{ends:?}");
    let text = shell.text("run --corpus c --time 1ns", 3);
    assert!(
        text.contains("ran 0 of 4 stored plans") && !text.contains("only stored"),
        "{text}"
    );
}

#[test]
fn containers_with_one_process_id_share_a_corpus() {
    require!(machine::namespaces());
    let shell = with_corpus();
    // The other container is in the middle of a write.
    shell.put("c/dense/.1.tmp", "half a plan");
    // These seeds draw new plans, so their runs do not change with the regression tests.
    shell.sh(
        "unshare -rpf afterimage run --corpus c --seeds 2 --first-seed 2",
        0,
    );
    assert_eq!(shell.read("c/dense/.1.tmp"), "half a plan");
    assert_eq!(files(&shell).len(), 3);
}

#[test]
fn renew_keeps_the_line_ends_and_writes_utf_8() {
    let shell = Shell::new();
    shell.put("a.toml", STALE);
    shell.text("renew a.toml", 0);
    let renewed = shell.read("a.toml");
    assert_ne!(renewed, STALE);
    let written = [
        renewed.clone(),
        renewed.replace('\n', "\r\n"),
        renewed.replace('\n', "\r"),
        renewed.clone(),
        renewed.clone(),
        format!("# caf\u{e9}\n{renewed}"),
    ];
    for (old, new) in encodings(STALE).into_iter().zip(written) {
        fs::write(shell.path("a.toml"), old).unwrap();
        shell.text("renew a.toml", 0);
        assert_eq!(fs::read(shell.path("a.toml")).unwrap(), new.as_bytes());
    }
}

#[test]
fn failures_that_are_written_into_the_corpus_stay_as_they_are() {
    let shell = with_corpus();
    let line = "run --corpus c --out c/dense --mutant ack-before-sync --no-shrink";
    let file = shell.json(line, 1)["failures"][0]["file"].clone();
    let text = format!("# Mine.\n{}", shell.read(file.as_str().unwrap()));
    shell.put(file.as_str().unwrap(), &text);
    assert_eq!(
        shell.json(&format!("{line} --first-seed 77"), 1)["failures"][0]["file"],
        file
    );
    assert_eq!(shell.read(file.as_str().unwrap()), text);
}
