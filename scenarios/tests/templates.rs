//! Runs the commands of the nightly templates for two nights. `.ci/schedulers` has real schedulers.
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

use std::fs;

use serde_json::Value;

use crate::shell::{Shell, root};

/// A night is one round, on two shards.
pub fn template(name: &str) -> String {
    let text = fs::read_to_string(root().join("docs/campaigns").join(name)).unwrap();
    assert!(text.contains("--time 1h"));
    text.replace("--time 1h", "--seeds 1")
        .replace("/8", "/2")
        .replace("-lt 8", "-lt 2")
}

pub fn pod_script() -> String {
    let template = template("kubernetes.yaml");
    let (_, pod) = template.split_once("- |\n").unwrap();
    pod.split_once("resources:").unwrap().0.to_owned()
}

/// The commands of the jobs `shard` and `merge`, each on a line.
pub fn github_steps(name: &str) -> [String; 2] {
    let unfolded = template(name)
        .replace(">-\n", "")
        .replace("\n          --", " --")
        .replace("cargo sim", "afterimage");
    let (shard, merge) = unfolded.split_once("\n  merge:").unwrap();
    [shard, merge].map(|job| {
        let steps = job
            .lines()
            .filter_map(|it| Some(it.split_once(" run: ")?.1));
        Vec::from_iter(steps).join("\n")
    })
}

fn report(shell: &Shell, name: &str) -> Value {
    serde_json::from_str(&shell.read(name)).unwrap()
}

/// `first` are the reports of the first night's shards, and `second` is one of the next night.
fn check(merged: &Value, first: &[Value; 2], second: &Value) {
    assert_eq!(merged["scenarios"].as_array().unwrap().len(), 9);
    assert_eq!(merged["shares"][6], 100);
    assert_ne!(second["first_seed"], merged["first_seed"]);
    let count = |report: &Value, name| report["searches"]["search"][name].as_u64().unwrap();
    assert_eq!(count(second, "not_replayed"), 0);
    let carried = count(second, "states") - count(second, "new_states");
    assert!(carried > count(&first[0], "states") && carried >= count(&first[1], "states"));
}

#[test]
fn slurm_carries_the_corpus_and_runs_one_shard_again() {
    let shell = Shell::new();
    shell.put("slurm.sh", &template("slurm.sh"));
    let task = |job: u32, task: u32, rest: &str| {
        let ids = format!("SLURM_ARRAY_JOB_ID={job} SLURM_ARRAY_TASK_ID={task}");
        shell.sh(
            &format!("{ids} SLURM_ARRAY_TASK_COUNT={rest} bash slurm.sh"),
            0,
        );
        report(&shell, &format!("part-{task}.json"))
    };
    // Slurm counts only the tasks of the array that was submitted.
    let first = [task(1, 0, "2"), task(2, 1, "1 SHARDS=2 NIGHT=1")];
    check(
        &shell.json("merge part-0.json part-1.json", 0),
        &first,
        &task(3, 0, "2"),
    );
}

#[test]
fn kubernetes_carries_the_corpus_and_its_last_pod_merges() {
    let shell = Shell::new();
    let pod = pod_script();
    shell.put("pod.sh", &pod);
    let run = |night: &str, index: u32, status| {
        shell.sh(
            &format!("NIGHT={night} JOB_COMPLETION_INDEX={index} sh pod.sh"),
            status,
        );
        report(&shell, &format!("night-{night}/part-{index}.json"))
    };
    let first = [run("a", 0, 0), run("a", 1, 0)];
    check(
        &report(&shell, "night-a/campaign.json"),
        &first,
        &run("b", 0, 0),
    );
    shell.put(
        "pod.sh",
        &pod.replace("--keep-going", "--no-shrink --mutant ack-before-sync"),
    );
    run("c", 0, 1);
}

#[test]
fn github_merges_the_corpora_of_its_shards() {
    let shell = Shell::new();
    let [shard, merge] = github_steps("github.yml");
    // Copies stand in for the actions that move caches and artifacts.
    let run = |night: u32, number: &str| {
        let steps = shard.replace("${{ matrix.shard }}", number);
        let script = format!(
            "mkdir {night}{number}; cd {night}{number}; [ ! -e ../corpus ] || cp -r ../corpus .
             GITHUB_RUN_ID={night}; {steps}
             cp part-*.json corpus-*.tgz removed-*.txt .."
        );
        shell.sh(&script, 0);
        report(&shell, &format!("part-{number}.json"))
    };
    let first = [run(1, "0"), run(1, "1")];
    shell.sh(&merge, 0);
    check(&report(&shell, "campaign.json"), &first, &run(2, "0"));
    // Whether one night supersedes a plan depends on its seeds.
    for next_night in 3..10 {
        shell.sh(&merge.replace("afterimage merge", ":"), 0);
        if !shell.read("removed-0.txt").is_empty() {
            break;
        }
        run(next_night, "0");
    }
    let removed = shell.read("removed-0.txt");
    assert!(!removed.is_empty() && removed.lines().all(|file| !shell.path(file).exists()));
}

#[test]
fn this_repository_runs_the_github_template() {
    let below_header = |path: &str| {
        let text = fs::read_to_string(root().join(path)).expect(path);
        Vec::from_iter(text.lines().skip_while(|line| line.starts_with('#'))).join("\n")
    };
    let nightly = below_header(".github/workflows/nightly.yml");
    let (campaign, long) = nightly.split_once("\n\n  long:").unwrap();
    assert_eq!(campaign, below_header("docs/campaigns/github.yml"));
    assert!(long.ends_with(".ci/long"), "{long}");
}
