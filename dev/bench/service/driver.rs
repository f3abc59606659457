//! What turmoil and madsim leave to their user: the faults, the workload and the check.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use settings::Connection;

pub const HOSTS: [&str; 3] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];

#[derive(Debug, Clone, Copy)]
pub enum Fault {
    Crash,
    Isolate,
}

fn draw(seed: u64, purpose: &str, number: u64, bound: u64) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, purpose, number)) % bound
}

/// Each with the wait before it, its node and its length.
pub fn faults(seed: u64) -> impl Iterator<Item = (Duration, Fault, usize, Duration)> {
    (0..8).map(move |number| {
        let draw = |purpose, bound| draw(seed, purpose, number, bound);
        let fault = [Fault::Crash, Fault::Crash, Fault::Isolate][draw("fault", 3) as usize];
        let length = Duration::from_millis([10, 300, 2000][draw("length", 3) as usize]);
        let wait = Duration::from_millis(draw("wait", 1500));
        (wait, fault, draw("node", 3) as usize, length)
    })
}

async fn ask(
    connections: &mut BTreeMap<&str, Connection>,
    host: &'static str,
    key: &str,
    value: Option<&str>,
) -> io::Result<Option<String>> {
    let connection = match connections.entry(host) {
        Entry::Occupied(known) => known.into_mut(),
        Entry::Vacant(place) => place.insert(Connection::open(host).await?),
    };
    match value {
        Some(value) => connection.set(key, value).await.map(|()| None),
        None => connection.get(key).await,
    }
}

/// A read must see the last acknowledged write, or one whose outcome is unknown.
pub async fn client(seed: u64, is_done: &AtomicBool) {
    let mut connections = BTreeMap::new();
    let mut keys = vec![(None, Vec::new()); 16];
    for number in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        let draw = |purpose, bound| draw(seed, purpose, number, bound);
        tokio::time::sleep(Duration::from_millis(draw("pause", 30))).await;
        let (host, key) = (HOSTS[draw("host", 3) as usize], draw("key", 16) as usize);
        let value = (draw("write", 2) == 0).then(|| number.to_string());
        let (last, unknown) = &mut keys[key];
        match ask(&mut connections, host, &format!("k{key}"), value.as_deref()).await {
            Ok(_) if value.is_some() => *last = value,
            Ok(seen) => assert!(seen == *last || unknown.contains(&seen), "stale read"),
            Err(_) => {
                connections.remove(host);
                unknown.extend(value.map(Some));
            }
        }
    }
}
