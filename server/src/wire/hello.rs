//! The two frames of a handshake, in which the sides agree on a version.
//!
//! A hello names the newest version of its sender, and the welcome the newest that both speak. So
//! these frames keep their layout up to version 127, and grow only by fields. Higher numbers are
//! refused: they are left for another layout. A server of version 1 refuses any other hello, and is
//! then greeted again in its own version.

use serde::{Deserialize, Serialize};

use super::{Fields, Version, WireError};

const MAGIC: [u8; 8] = *b"aftrimge";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub cluster: String,
    /// The server that the sender means to reach.
    pub to: u64,
    /// A peer's ID and address. `None` for a client.
    pub from: Option<(u64, String)>,
}

impl Hello {
    pub fn framed(&self, version: Version) -> impl Serialize {
        (MAGIC, version, self)
    }

    /// The version in which to answer a hello, and the rest of its frame.
    pub fn split_version(frame: &[u8]) -> Result<(Version, &[u8]), WireError> {
        match frame.strip_prefix(&MAGIC) {
            Some([offered @ (0 | 128..), ..]) => Err(WireError::Refused(format!(
                "the wire format has version {offered}, but this server speaks 1 to {}",
                Version::NEWEST.0
            ))),
            Some([offered, rest @ ..]) => Ok((Version(*offered).min(Version::NEWEST), rest)),
            _ => Err(WireError::Garbage("it is not a handshake".to_owned())),
        }
    }
}

/// The answer to a [`Hello`]. The order of the variants is part of the format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Welcome {
    AcceptedV1,
    RefusedV1(String),
    Accepted(Version),
    Refused(String),
}

impl Welcome {
    pub fn new(version: Version, verdict: Result<(), String>) -> Self {
        match (version, verdict) {
            (Version::V1, Ok(())) => Welcome::AcceptedV1,
            (Version::V1, Err(why)) => Welcome::RefusedV1(why),
            (_, Ok(())) => Welcome::Accepted(version),
            (_, Err(why)) => Welcome::Refused(why),
        }
    }

    /// Reads the answer to a hello of version `offered`.
    pub fn decode(offered: Version, frame: &[u8]) -> Result<(Self, Fields), WireError> {
        match offered.decode(frame)? {
            (Welcome::Accepted(chosen), _) if !(Version::V2..=offered).contains(&chosen) => {
                let why = format!("version {} was not offered", chosen.0);
                Err(WireError::Garbage(why))
            }
            welcome => Ok(welcome),
        }
    }
}
