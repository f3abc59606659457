//! The state machine of the campaign: strings by key.
//!
//! A command is `put KEY VALUE PADDING` or `append KEY VALUE PADDING`, and a query is a key. The
//! padding makes entries span sectors, so that power cuts can tear them. `work MICROSECONDS NAME
//! PADDING` only takes time.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use afterimage_madsim::spend;
use afterimage_server::{Index, SnapshotSource, StateMachine};

use crate::monitor::{Monitor, Seen};
use crate::resources::{Resources, SLOW_CALL, Slow};

/// Reading it is a slow call.
pub const SLOW_KEY: &str = "slow";
const APPLY_TIME: Duration = Duration::from_micros(200);

pub struct Kv {
    values: BTreeMap<String, String>,
    restoring: Vec<u8>,
    monitor: Arc<Monitor>,
    resources: Resources,
    has_saved: Cell<bool>,
}

impl Kv {
    pub fn new(monitor: Arc<Monitor>) -> Self {
        Kv {
            values: BTreeMap::new(),
            restoring: Vec::new(),
            monitor,
            resources: Resources::default(),
            has_saved: Cell::new(false),
        }
    }

    pub fn with(self, resources: &Resources) -> Self {
        let resources = resources.clone();
        Kv { resources, ..self }
    }

    fn text(&self) -> String {
        let lines = self
            .values
            .iter()
            .map(|(key, value)| format!("{key} {value}\n"));
        lines.collect()
    }
}

impl StateMachine for Kv {
    fn apply(&mut self, index: Index, command: &[u8]) -> Vec<u8> {
        let words: Vec<&str> = str::from_utf8(command).unwrap().splitn(4, ' ').collect();
        let [verb, key, value, _] = words[..] else {
            panic!("no client has sent {words:?}");
        };
        if self.resources.slow.is_some() {
            spend(APPLY_TIME);
        }
        match verb {
            "work" => spend(Duration::from_micros(key.parse().unwrap())),
            "put" => drop(self.values.insert(key.to_owned(), value.to_owned())),
            _ => self
                .values
                .entry(key.to_owned())
                .or_default()
                .push_str(value),
        }
        self.monitor.applied(index, value, self.text());
        value.into()
    }
    fn query(&self, key: &[u8]) -> Vec<u8> {
        if key == SLOW_KEY.as_bytes() {
            spend(SLOW_CALL);
        }
        let value = self.values.get(str::from_utf8(key).unwrap());
        value.cloned().unwrap_or_default().into()
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        // Only the first: snapshots are so frequent here that no time would be left for calls.
        if self.resources.slow == Some(Slow::Snapshot) && !self.has_saved.replace(true) {
            spend(SLOW_CALL);
            self.monitor.count(Seen::SlowSnapshot);
        }
        Box::new(Cursor::new(
            "#".repeat(self.resources.ballast_bytes) + &self.text(),
        ))
    }
    fn reset(&mut self) {
        self.values.clear();
        self.restoring.clear();
    }
    fn restore(&mut self, piece: &[u8]) {
        self.restoring.extend(piece);
    }
    fn restored(&mut self) -> Result<(), String> {
        if self.resources.slow == Some(Slow::Restore) {
            spend(SLOW_CALL);
            self.monitor.count(Seen::SlowRestore);
        }
        let text = String::from_utf8_lossy(&self.restoring);
        let ballast = "#".repeat(self.resources.ballast_bytes);
        for line in text
            .strip_prefix(&ballast)
            .ok_or("the ballast is damaged")?
            .lines()
        {
            let (key, value) = line.split_once(' ').ok_or("a line without a value")?;
            self.values.insert(key.to_owned(), value.to_owned());
        }
        Ok(())
    }
}
