//! The state machine: a map of strings.

use std::collections::BTreeMap;
use std::io::Cursor;

use afterimage_server::{Index, SnapshotSource, StateMachine};

use crate::command::Command;

#[derive(Default)]
pub struct Kv {
    map: BTreeMap<String, String>,
    /// The pieces of a snapshot, until `restored` decodes them.
    arriving: Vec<u8>,
}

impl StateMachine for Kv {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        let stored = match postcard::from_bytes(command) {
            Ok(Command::Put { key, value }) => {
                let stored = self.map.entry(key.to_owned()).or_default();
                value.clone_into(stored);
                stored
            }
            Ok(Command::Append { key, value }) => {
                let stored = self.map.entry(key.to_owned()).or_default();
                stored.push_str(value);
                stored
            }
            // The command is in the log: a panic here would stop every node, at every start.
            Err(_) => return b"not a command".to_vec(),
        };
        stored.len().to_string().into_bytes()
    }

    /// The request is a key, and the answer an `Option<String>`.
    fn query(&self, key: &[u8]) -> Vec<u8> {
        let value = str::from_utf8(key).ok().and_then(|key| self.map.get(key));
        postcard::to_allocvec(&value).expect("strings can be encoded")
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        let bytes = postcard::to_allocvec(&self.map).expect("strings can be encoded");
        Box::new(Cursor::new(bytes))
    }

    fn reset(&mut self) {
        *self = Kv::default();
    }

    fn restore(&mut self, piece: &[u8]) {
        self.arriving.extend_from_slice(piece);
    }

    fn restored(&mut self) -> Result<(), String> {
        let bytes = std::mem::take(&mut self.arriving);
        self.map = postcard::from_bytes(&bytes).map_err(|error| error.to_string())?;
        Ok(())
    }
}
