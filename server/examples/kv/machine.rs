//! The state: a map of strings in memory.

use std::sync::Arc;

use afterimage_server::{Index, State};
use serde::{Deserialize, Serialize};

use super::command::Command;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Kv {
    /// A clone shares the nodes and the values, so a snapshot holds up no command.
    map: imbl::OrdMap<Arc<str>, Arc<String>>,
}

impl State for Kv {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        let len = match postcard::from_bytes(command) {
            Ok(Command::Put { key, value }) => {
                self.map.insert(key.into(), Arc::new(value.to_owned()));
                value.len()
            }
            Ok(Command::Append { key, value }) => {
                let stored = Arc::make_mut(self.map.entry(key.into()).or_default());
                stored.push_str(value);
                stored.len()
            }
            // The command is in the log: a panic here would stop every node, at every start.
            Err(_) => return b"not a command".to_vec(),
        };
        len.to_string().into_bytes()
    }

    /// The request is a key, and the answer an `Option<String>`.
    fn query(&self, key: &[u8]) -> Vec<u8> {
        let value = str::from_utf8(key).ok().and_then(|key| self.map.get(key));
        postcard::to_vec(&value).expect("strings can be encoded")
    }

    /// Version 0.1.0 of this example wrote its own snapshots.
    fn migrate(snapshot: &[u8]) -> Result<Self, String> {
        postcard::from_bytes(snapshot).map_err(|error| error.to_string())
    }
}
