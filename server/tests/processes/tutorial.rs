//! The tutorial's program is the example `counter`, and its shell session prints what the page shows.

use afterimage_server::{Client, ClientConfig, Config, NodeId, Server};

use super::{Ports, command, example, session};
use crate::cluster::{Chain, found_if_missing};

const PAGE: &str = include_str!("../../../docs/raft-tutorial.md");

/// The lines of all code blocks with this info string.
pub fn blocks<'a>(page: &'a str, info: &str) -> Vec<&'a str> {
    let blocks = page.split("```").skip(1).step_by(2);
    let bodies = blocks.filter_map(|block| block.strip_prefix(info)?.strip_prefix('\n'));
    bodies.flat_map(str::lines).collect()
}

#[test]
fn the_page_shows_the_example() {
    let example: Vec<_> = include_str!("../../examples/counter.rs").lines().collect();
    assert_eq!(blocks(PAGE, "rust src/main.rs"), example);
}

#[tokio::test]
async fn the_session_prints_what_the_page_shows() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::reserve());
    let built = dir.path().join("target/debug");
    std::fs::create_dir_all(&built).unwrap();
    std::os::unix::fs::symlink(example("counter"), built.join("counter")).unwrap();

    let mut script = String::new();
    let mut shown = String::new();
    for line in blocks(PAGE, "console") {
        match line.strip_prefix("$ ") {
            Some(command) if command.starts_with("export MEMBERS=") => {
                script += &format!("export MEMBERS={}\n", ports.list());
            }
            Some(command) => script += &format!("{command}\n"),
            None => shown += &format!("{line}\n"),
        }
    }
    assert!(!shown.is_empty(), "the page has no session");

    let output = session(&script, dir.path()).await;
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(String::from_utf8_lossy(&output.stdout), shown, "{errors}");
    assert!(output.status.success(), "{errors}");
}

/// The example of 0.1.0 saved its total as text, as `Chain` does with one command.
#[tokio::test]
async fn the_example_opens_a_snapshot_of_the_released_one() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::reserve());
    let list = ports.list();
    let address = list.split(',').next().unwrap();
    let members = [(NodeId(1), address)];
    let config = Config::new("counter", NodeId(1), dir.path().join("data-1"), members);
    found_if_missing(&config).await;
    let server = Server::start(config, Chain::default()).await.unwrap();
    let mut client = Client::new(ClientConfig::new("counter", members)).unwrap();
    client.propose("-42").await.unwrap();
    server.snapshot().await.unwrap();
    server.shutdown().await.unwrap();

    let mut counter = command(example("counter"));
    counter.args(["serve", "1"]).env("MEMBERS", address);
    let _running = counter.current_dir(&dir).spawn().unwrap();
    assert_eq!(client.propose("2").await.unwrap(), b"-40");
}
