//! Clients that write one key and read it at any member, and the check of their history.

use std::path::Path;
use std::process::Command;

use afterimage_prerequisites::{built, require};
use afterimage_server::{Client, Error, Freshness};
use serde_json::json;
use tokio::sync::watch;

use super::{History, command, propose};

const KEY: &str = "register";

pub async fn call(process: u64, mut client: Client, history: watch::Sender<History>) {
    let record = |kind: &str, f: &str, value: Option<&str>| {
        let line = json!({"process": process, "type": kind, "f": f, "value": value});
        history.send_modify(|history| history.calls.push(line.to_string()));
    };
    for number in (0..).take_while(|_| !history.borrow().is_over) {
        let value = &format!("{process}.{number}");
        record("invoke", "write", Some(value));
        propose(&mut client, &command::Command::Put { key: KEY, value }).await;
        record("ok", "write", Some(value));
        record("invoke", "read", None);
        let answer = match number % 2 {
            0 => client.read(KEY).await,
            _ => client.read_any(KEY, Freshness::Linearizable).await,
        };
        match answer {
            Ok(bytes) => record("ok", "read", postcard::from_bytes(&bytes).unwrap()),
            Err(Error::Unavailable(_)) => record("fail", "read", None),
            Err(error) => panic!("{error}"),
        }
    }
}

/// The checker is a program, so that installing an example does not build the simulator.
pub fn check(calls: &[String], dir: &Path) {
    let checker = require!(built("afterimage"));
    let path = dir.join("history.json");
    std::fs::write(&path, calls.join("\n")).unwrap();
    let output = Command::new(checker)
        .args(["check", "--model", "register"])
        .arg(path)
        .output()
        .unwrap();
    let printed = [output.stdout, output.stderr].concat();
    println!("{}", String::from_utf8_lossy(&printed));
    assert!(
        output.status.success(),
        "the register's history is rejected"
    );
}
