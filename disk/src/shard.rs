//! Divides the items of a search or a campaign among several machines: each works on one shard.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Every `of`-th item, beginning with item `number`, which is below `of`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shard {
    pub number: u64,
    pub of: u64,
}

impl Shard {
    pub const ALL: Shard = Shard { number: 0, of: 1 };

    /// Whether the item with this number is in the shard.
    pub fn has(self, item: usize) -> bool {
        item as u64 % self.of == self.number
    }

    /// A suffix such as `-0of8`, which keeps the output files of the shards apart.
    pub fn in_file_name(self) -> String {
        format!("-{}of{}", self.number, self.of)
    }
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (number, of) = text.split_once('/').unwrap_or_default();
        match (number.parse(), of.parse()) {
            (Ok(number), Ok(of)) if number < of => Ok(Shard { number, of }),
            _ => Err("write K/N, with K from 0 to N-1: 0/8".to_owned()),
        }
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.of)
    }
}
