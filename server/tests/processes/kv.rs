//! `kv cluster` serves the example's client, and leaves no process behind.

use std::path::Path;
use std::process::{Output, Stdio};

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use super::{Ports, command, example, patiently};

fn kv(ports: &Ports, args: &[&str]) -> Command {
    let mut command = command(example("kv"));
    command.args(["--nodes", &ports.list()]).args(args);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn spawn_cluster(ports: &Ports, dir: &Path) -> Child {
    let mut command = kv(ports, &["--small", "--election-ms", "200", "cluster"]);
    // A process group of its own, as a shell gives it.
    command.current_dir(dir).process_group(0).spawn().unwrap()
}

async fn start_cluster(ports: &Ports, dir: &Path) -> Child {
    let mut cluster = spawn_cluster(ports, dir);
    let mut lines = BufReader::new(cluster.stdout.as_mut().unwrap()).lines();
    while let Some(line) = patiently("the nodes", lines.next_line()).await.unwrap() {
        if line.contains("Ctrl-C") {
            return cluster;
        }
    }
    panic!("{:?}", all_ended(cluster).await);
}

/// The nodes inherit standard error, so that pipe closes only when the last of them has ended.
async fn all_ended(cluster: Child) -> Output {
    let output = patiently("all processes to end", cluster.wait_with_output());
    output.await.unwrap()
}

async fn printed(ports: &Ports, args: &[&str]) -> String {
    let output = kv(ports, args).output().await.unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn values_outlive_the_cluster_and_processes_do_not() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::reserve());
    let cluster = start_cluster(&ports, dir.path()).await;
    printed(&ports, &["put", "größe", "--small"]).await;
    printed(&ports, &["append", "größe", " or not"]).await;
    let missing = kv(&ports, &["get", "colour"]).output().await.unwrap();
    assert_eq!(missing.status.code(), Some(1));
    assert_eq!(missing.stderr, b"kv: colour has no value\n");

    // Ctrl-C signals the whole group.
    let ctrl_c = format!("kill -INT -- -{}", cluster.id().unwrap());
    let sent = Command::new("bash").args(["-c", &ctrl_c]).status().await;
    assert!(sent.unwrap().success());
    let output = all_ended(cluster).await;
    assert!(output.status.success(), "{output:?}");

    let mut cluster = start_cluster(&ports, dir.path()).await;
    assert_eq!(printed(&ports, &["get", "größe"]).await, "--small or not\n");
    // SIGKILL, for the supervisor alone.
    cluster.start_kill().unwrap();
    all_ended(cluster).await;
}

#[tokio::test]
async fn a_port_in_use_stops_the_nodes_that_started() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::reserve());
    let taken = &ports.addresses()[2];
    let _other_program = tokio::net::TcpListener::bind(taken).await.unwrap();
    let output = all_ended(spawn_cluster(&ports, dir.path())).await;
    assert_eq!(output.status.code(), Some(1));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains(taken), "{errors}");
    assert!(errors.ends_with("kv: node 3 did not start\n"), "{errors}");
}
