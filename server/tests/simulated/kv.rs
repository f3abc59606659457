//! The state machine of the campaign: strings by key.
//!
//! A command is `put KEY VALUE PADDING` or `append KEY VALUE PADDING`, and a query is a key. The
//! padding makes entries span sectors, so that power cuts can tear them.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::sync::Arc;

use afterimage_server::{Index, SnapshotSource, StateMachine};

use crate::monitor::Monitor;

pub struct Kv {
    values: BTreeMap<String, String>,
    restoring: Vec<u8>,
    monitor: Arc<Monitor>,
}

impl Kv {
    pub fn new(monitor: Arc<Monitor>) -> Self {
        Kv {
            values: BTreeMap::new(),
            restoring: Vec::new(),
            monitor,
        }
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
        let stored = self.values.entry(key.to_owned()).or_default();
        if verb == "put" {
            stored.clear();
        }
        stored.push_str(value);
        self.monitor.applied(index, value, self.text());
        value.into()
    }
    fn query(&self, key: &[u8]) -> Vec<u8> {
        let value = self.values.get(str::from_utf8(key).unwrap());
        value.cloned().unwrap_or_default().into()
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Cursor::new(self.text()))
    }
    fn reset(&mut self) {
        self.values.clear();
        self.restoring.clear();
    }
    fn restore(&mut self, piece: &[u8]) {
        self.restoring.extend(piece);
    }
    fn restored(&mut self) -> Result<(), String> {
        for line in String::from_utf8_lossy(&self.restoring).lines() {
            let (key, value) = line.split_once(' ').ok_or("a line without a value")?;
            self.values.insert(key.to_owned(), value.to_owned());
        }
        Ok(())
    }
}
