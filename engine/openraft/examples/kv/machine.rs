//! The example's state machine: a key-value map. OpenRaft applies commands to one `Kv`, and the
//! application reads from a clone, which shares the map.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use afterimage_engine::store::SnapshotSource;
use afterimage_openraft::{LogId, Machine};
use serde::{Deserialize, Serialize};

use crate::Types;

pub type Map = BTreeMap<String, String>;

/// The one command.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Put {
    pub key: String,
    pub value: String,
}

impl fmt::Display for Put {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {}", self.key, self.value)
    }
}

#[derive(Clone, Default)]
pub struct Kv {
    map: Arc<Mutex<Map>>,
    /// The pieces of a snapshot that `restore` has collected. `restored` decodes them.
    arriving: Vec<u8>,
}

impl Kv {
    fn lock(&self) -> MutexGuard<'_, Map> {
        self.map.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn read(&self) -> Map {
        self.lock().clone()
    }
}

impl Machine<Types> for Kv {
    fn apply(&mut self, _: LogId, command: Option<Put>) {
        if let Some(Put { key, value }) = command {
            self.lock().insert(key, value);
        }
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        let bytes = postcard::to_vec(&*self.lock()).expect("a map of strings");
        Box::new(std::io::Cursor::new(bytes))
    }

    fn reset(&mut self) {
        self.lock().clear();
        self.arriving.clear();
    }

    fn restore(&mut self, piece: &[u8]) {
        self.arriving.extend(piece);
    }

    fn restored(&mut self) -> Result<(), String> {
        let bytes = std::mem::take(&mut self.arriving);
        *self.lock() = postcard::from_bytes(&bytes).map_err(|e| e.to_string())?;
        Ok(())
    }
}
