//! Each model passes on a service that keeps its data, and fails on the same service when it loses some.

use afterimage_prerequisites::require;
use afterimage_service::blocking::{
    KvClient, ListAppendClient, LogClient, QueueClient, RegisterClient, SetClient,
};
use afterimage_service::{ClientResult, Cluster, Isolation, NoEffect, TransactionPart};

use crate::journal::{Journal, SKIPS_SYNC, serve};
use crate::{KILL, POWER_CUT, assert_has, cluster, machines, plan};

fn forgetful<'a>() -> Cluster<'a> {
    (cluster().nodes(1, |node| serve(node.dir()))).env(SKIPS_SYNC, "1")
}

#[track_caller]
fn assert_only_loss_breaks(cluster: &Cluster, rule: &str) {
    cluster.run_plan(&plan(KILL)).assert();
    let outcome = cluster.run_plan(&plan(POWER_CUT));
    assert_eq!(outcome.expect_violation().rule(), rule, "{outcome}");
}

/// The value after these entries, each of which is a key, an operation and its arguments.
fn value_of(key: &str, entries: &[String]) -> Option<String> {
    let mut value: Option<String> = None;
    for entry in entries {
        match Vec::from_iter(entry.split('|'))[..] {
            [other, ..] if other != key => {}
            [_, "write", new] => value = Some(new.to_owned()),
            [_, "cas", old, new] if value.as_deref() == Some(old) => value = Some(new.to_owned()),
            [_, "append", more] => *value.get_or_insert_default() += more,
            _ => {}
        }
    }
    value
}

impl RegisterClient for Journal {
    fn write(&mut self, key: &str, value: &str) -> ClientResult<()> {
        self.call(&format!("{key}|write|{value}")).map(drop)
    }

    fn read(&mut self, key: &str) -> ClientResult<Option<String>> {
        Ok(value_of(key, &self.call("")?))
    }

    fn cas(&mut self, key: &str, old: &str, new: &str) -> ClientResult<bool> {
        let entries = self.call(&format!("{key}|cas|{old}|{new}"))?;
        Ok(value_of(key, &entries).as_deref() == Some(new))
    }
}

#[test]
fn register() {
    require!(machines());
    let cluster = forgetful().register(Journal::connect);
    assert_only_loss_breaks(
        &cluster.operations(["read", "write", "cas"]),
        "linearizable",
    );
}

impl KvClient for Journal {
    fn put(&mut self, key: &str, value: &str) -> ClientResult<()> {
        self.write(key, value)
    }

    fn get(&mut self, key: &str) -> ClientResult<Option<String>> {
        RegisterClient::read(self, key)
    }

    fn append(&mut self, key: &str, value: &str) -> ClientResult<()> {
        self.call(&format!("{key}|append|{value}")).map(drop)
    }
}

#[test]
fn kv() {
    require!(machines());
    let cluster = forgetful().kv(Journal::connect);
    assert_only_loss_breaks(
        &cluster.operations(["get", "put", "append"]),
        "linearizable",
    );
}

impl SetClient for Journal {
    fn add(&mut self, value: &str) -> ClientResult<()> {
        self.call(value).map(drop)
    }

    fn read(&mut self) -> ClientResult<Vec<String>> {
        self.call("")
    }
}

#[test]
fn set() {
    require!(machines());
    assert_only_loss_breaks(&forgetful().set(Journal::connect), "elements-kept");
}

/// The elements that are left after these entries, and those that the last entry has taken.
fn queue_of(entries: Vec<String>) -> (Vec<String>, Vec<String>) {
    let (mut left, mut taken) = (Vec::new(), Vec::new());
    for entry in entries {
        match entry.as_str() {
            "dequeue" => taken = left.drain(..left.len().min(1)).collect(),
            "drain" => taken = std::mem::take(&mut left),
            _ => left.push(entry),
        }
    }
    (left, taken)
}

impl QueueClient for Journal {
    fn enqueue(&mut self, value: &str) -> ClientResult<()> {
        self.add(value)
    }

    fn dequeue(&mut self) -> ClientResult<Option<String>> {
        Ok(queue_of(self.call("dequeue")?).1.pop())
    }

    fn drain(&mut self) -> ClientResult<Vec<String>> {
        Ok(queue_of(self.call("drain")?).1)
    }
}

#[test]
fn queue() {
    require!(machines());
    assert_only_loss_breaks(&forgetful().queue(Journal::connect), "elements-kept");
}

impl LogClient for Journal {
    fn append(&mut self, value: &str) -> ClientResult<Option<u64>> {
        Ok(Some(self.call(value)?.len() as u64 - 1))
    }

    fn read(&mut self, start: u64) -> ClientResult<Vec<(u64, String)>> {
        Ok((0..).zip(self.call("")?).skip(start as usize).collect())
    }
}

#[test]
fn log() {
    require!(machines());
    let cluster = forgetful().log(Journal::connect);
    assert_only_loss_breaks(
        &cluster.lag_limit(std::time::Duration::from_secs(1)),
        "elements-kept",
    );
}

impl ListAppendClient for Journal {
    fn transact(&mut self, parts: &[TransactionPart]) -> ClientResult<Vec<Vec<String>>> {
        let words = parts.iter().map(|part| match part {
            TransactionPart::Append { key, value } => format!("{key}={value}"),
            TransactionPart::Read { key } => key.to_string(),
        });
        let entries = self.call(&Vec::from_iter(words).join(" "))?;
        let words = Vec::from_iter(entries.iter().flat_map(|entry| entry.split(' ')));
        let own = words.len() - parts.len()..words.len();
        let list_at = |read: usize| {
            let appends = words[..read].iter().filter_map(|word| word.split_once('='));
            let of_key = appends.filter(|(key, _)| *key == words[read]);
            of_key.map(|(_, value)| value.to_owned()).collect()
        };
        Ok(own
            .filter(|at| !words[*at].contains('='))
            .map(list_at)
            .collect())
    }
}

#[test]
fn list_append() {
    require!(machines());
    let cluster = forgetful().list_append(Isolation::StrictSerializable, Journal::connect);
    assert_only_loss_breaks(&cluster, "isolated");
}

/// Its writes take effect, but it reports an error for each even value.
struct Doubting(Journal);

impl SetClient for Doubting {
    fn add(&mut self, value: &str) -> ClientResult<()> {
        self.0.add(value)?;
        match std::env::var("ERROR")?.as_str() {
            _ if value.parse::<u64>()? % 2 == 1 => Ok(()),
            "certain" => Err(NoEffect("refused".to_owned()).into()),
            _ => Err("timed out".into()),
        }
    }

    fn read(&mut self) -> ClientResult<Vec<String>> {
        // An answer of the adapter looks like this.
        println!(r#"{{"type":"ok","value":[]}}"#);
        self.0.call("")
    }
}

#[test]
fn an_error_leaves_a_write_open_unless_it_is_no_effect() {
    require!(machines());
    let cluster = forgetful().set(|node| Journal::connect(node).map(Doubting));
    let cluster = cluster.env("ERROR", "unknown");
    cluster.run_plan(&plan(KILL)).assert();
    let outcome = cluster.env("ERROR", "certain").run_plan(&plan(KILL));
    assert_has(outcome.expect_violation(), &["FAIL elements-added"]);
}
