//! Runs the commands of the nightly templates on a cluster file.

use afterimage_prerequisites::require;

use super::{cluster_file, toy};
use crate::templates::{github_steps, pod_script, template};

#[test]
fn each_template_runs_the_shards_of_a_cluster_and_merges_them() {
    let shell = require!(toy());
    let file = cluster_file("register", 1, "");
    shell.put("my toy.toml", &format!("faults = []\n{file}"));
    let merges = |report: &str| {
        let merged: serde_json::Value = shell.read(report).parse().unwrap();
        assert_eq!(merged["scenarios"][0], "cluster-my-toy", "{report}");
        assert_eq!(merged["passed"], 2, "{report}");
        shell.sh("rm -f part-*.json campaign.json", 0);
    };
    let shards = |script: &str, variables: &str| {
        shell.put("shard.sh", &script.replace("--seeds 1", "--seeds 2"));
        let shard = format!("CLUSTER='my toy.toml' {variables} bash -e shard.sh");
        shell.sh(&format!("for k in 0 1; do {shard}; done"), 0);
    };

    shards(
        &template("slurm.sh"),
        "SLURM_ARRAY_TASK_ID=$k SHARDS=2 NIGHT=1",
    );
    shell.text("merge part-0.json part-1.json --json campaign.json", 0);
    merges("campaign.json");

    shards(&pod_script(), "JOB_COMPLETION_INDEX=$k NIGHT=1");
    merges("night-1/campaign.json");

    // The other steps prepare the runner.
    let [shard, merge] = github_steps("github-cluster.yml").map(|steps| {
        let own = steps
            .lines()
            .map(str::trim)
            .filter(|step| step.starts_with("afterimage "));
        Vec::from_iter(own).join("\n")
    });
    shards(
        &shard.replace("${{ matrix.shard }}", "$K"),
        "K=$k GITHUB_RUN_ID=1",
    );
    shell.sh(&merge, 0);
    merges("campaign.json");
}
