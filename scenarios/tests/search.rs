//! The scenario `search` with its corpus, and `renew`.
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

use std::fs;

use crate::shell::{Shell, root, same_fields};

fn files(shell: &Shell, dir: &str) -> Vec<String> {
    let entries = fs::read_dir(shell.path(dir).join("dense")).unwrap();
    let mut names =
        Vec::from_iter(entries.map(|it| it.unwrap().file_name().into_string().unwrap()));
    names.sort();
    names
}

#[test]
fn a_search_is_the_same_with_any_number_of_jobs_and_in_another_process() {
    let shell = Shell::new();
    let one = shell.json("run --corpus one --seeds 100 --jobs 1", 0);
    let many = shell.json("run --corpus many --seeds 100 --jobs 9 --twice", 0);
    same_fields(&one, &many, "digest searches passed");
    assert_eq!(files(&shell, "one"), files(&shell, "many"));
    assert_eq!(
        one["searches"]["search"]["plans"],
        files(&shell, "one").len()
    );
}

#[test]
fn the_corpora_of_shards_merge_and_carry_their_states_on() {
    let shell = Shell::new();
    let states = [0, 1].map(|shard| {
        let run = format!("run --corpus {shard} --seeds 20 --shard {shard}/2");
        shell.json(&run, 0)["searches"]["search"]["states"]
            .as_u64()
            .unwrap()
    });
    for name in files(&shell, "1") {
        let [from, to] = [1, 0].map(|shard| shell.path(&format!("{shard}/dense/{name}")));
        fs::copy(from, to).unwrap();
    }
    // Neither file is needed afterwards, but a search removes only its own.
    let plan = "plan 3\nscenario dense\ncluster duration_ms=900\ns1 @500 kill n1\n";
    let stored = files(&shell, "0").len();
    let first = shell.read(&format!("0/dense/{}", files(&shell, "0")[0]));
    shell.put(
        "0/dense/00000000000000ff.plan",
        &first.replace('\n', "\r\n"),
    );
    shell.put("0/dense/mine.plan", plan);

    let search = &shell.json("run --corpus 0 --seeds 1", 0)["searches"]["search"];
    assert_eq!(search["replayed"], stored + 2);
    let carried = search["states"].as_u64().unwrap() - search["new_states"].as_u64().unwrap();
    assert!(carried > states[0].max(states[1]), "{search} {states:?}");
    let left = files(&shell, "0");
    assert!(
        left.contains(&"mine.plan".to_owned())
            && !left.contains(&"00000000000000ff.plan".to_owned())
    );
}

#[test]
fn a_corpus_of_version_1_is_read_and_a_later_one_is_refused() {
    let shell = Shell::new();
    let golden = fs::read_to_string(root().join("scenarios/tests/golden/corpus-1.plan")).unwrap();
    fs::create_dir_all(shell.path("corpus/dense")).unwrap();
    shell.put("corpus/dense/a.plan", &golden);
    let text = shell.text("run --corpus corpus --seeds 1", 0);
    assert!(text.contains("states in 2 runs"), "{text}");
    for (text, error) in [
        (
            golden.replace("corpus 1", "corpus 2"),
            "a.plan: this is of a corpus of version 2",
        ),
        (
            golden.replace("dense", "swarm"),
            "a plan of swarm, not of dense",
        ),
        (golden.replace("plan 3", "plan 9"), "a.plan: line 2"),
    ] {
        shell.put("corpus/dense/a.plan", &text);
        shell.refuses("run --corpus corpus", error);
        assert_eq!(shell.read("corpus/dense/a.plan"), text);
    }
    shell.refuses("run --scenario raft-3 --corpus corpus", "needs a search");
    shell.refuses("replay 5 --scenario search", "give its file");
}

#[test]
fn a_failure_of_a_search_replays_from_its_portable_command() {
    let shell = Shell::new();
    let text = shell.text(
        "run --scenario search --no-shrink --mutant read-joins-a-round",
        1,
    );
    let portable = text
        .lines()
        .find_map(|line| line.strip_prefix("  portable  cargo sim "));
    assert_eq!(
        Shell::new().json(portable.unwrap(), 1)["invariant"],
        "fresh-reads"
    );
}

#[test]
fn regress_names_the_command_that_renews_a_file() {
    let shell = Shell::new();
    fs::create_dir(shell.path("seeds")).unwrap();
    let head = "# A comment.\nabout = \"Why.\"\nexpect = [\n  \
        { mutant = \"read-joins-a-round\", verdict = \"fail(fresh-reads)\" },\n  { verdict = \"pass\" },\n]\n";
    let plan = "plan = '''\nplan 3\nscenario dense\ncluster duration_ms=60\ns1 @50 kill n1\n'''\n";
    let stale = format!("{head}{plan}");
    shell.put("seeds/a.toml", &stale);
    let text = shell.text("regress", 1);
    let (_, renew) = text
        .lines()
        .find_map(|line| line.split_once("expectations: cargo sim "))
        .unwrap();

    shell.text(renew, 0);
    assert!(shell.read("seeds/a.toml").starts_with(head));
    shell.text("regress", 0);
    assert!(shell.text(renew, 0).contains("it meets its expectations"));

    // No plan is found; the engine itself is not as expected.
    for (from, to) in [
        ("fresh-reads", "acked-durable"),
        ("\"pass\"", "\"fail(no-panic)\""),
    ] {
        shell.put("seeds/a.toml", &stale.replace(from, to));
        assert!(
            shell
                .text(&format!("{renew} --budget 7"), 1)
                .contains("left as it is")
        );
        assert_eq!(shell.read("seeds/a.toml"), stale.replace(from, to));
    }
}
