//! The commands of the key-value service. They are stored in the log, encoded with postcard, so a
//! new variant goes at the end.

use serde::{Deserialize, Serialize};

/// The answer to either is the new length of the value, in decimal.
#[derive(Serialize, Deserialize)]
pub enum Command<'a> {
    Put {
        key: &'a str,
        value: &'a str,
    },
    /// Unlike a put, this shows whether a retried command took effect twice.
    Append {
        key: &'a str,
        value: &'a str,
    },
}

impl Command<'_> {
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("strings can be encoded")
    }
}
