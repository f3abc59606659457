//! Runs `examples/kv` with few writes: it starts three nodes, kills the leader, and reads all data
//! back. A plain `cargo test` builds the example first; `cargo test --test kv` does not.

use std::process::Command;

#[test]
fn nothing_acknowledged_is_lost_when_the_leader_is_killed() {
    let output = Command::new(afterimage_prerequisites::built("examples/openraft-kv").unwrap())
        .args(["--writes", "900"])
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}{stderr}");
    let nodes = stdout.matches("all 900 are there").count();
    assert_eq!(nodes, 4, "the cluster, and each of three nodes: {stdout}");
    assert!(stdout.contains("kill -9 of node"), "{stdout}");
    assert!(
        stdout.ends_with("nothing that was acknowledged was lost\n"),
        "{stdout}"
    );
}
