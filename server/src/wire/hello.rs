//! The two frames of a handshake.
//!
//! A hello names the newest version of its sender, and the welcome the newest that both speak. So
//! these frames keep their layout up to version 127, and grow only by fields. Higher numbers are
//! refused: they are left for another layout.

use serde::{Deserialize, Serialize};

use super::{VERSION, WireError};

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
    pub fn framed(&self) -> impl Serialize {
        (MAGIC, VERSION, self)
    }

    /// The version that a hello offers, and the rest of its frame.
    pub fn split_version(frame: &[u8]) -> Result<(u8, &[u8]), WireError> {
        match frame.strip_prefix(&MAGIC) {
            Some([offered @ (0 | 128..), ..]) => Err(WireError::Refused(format!(
                "the wire format has version {offered}, but this server speaks {VERSION}"
            ))),
            Some([offered, rest @ ..]) => Ok((*offered, rest)),
            _ => Err(WireError::Garbage("it is not a handshake".to_owned())),
        }
    }
}

/// The answer to a [`Hello`]. The order of the variants is part of the format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Welcome {
    AcceptedV1,
    /// The only refusal that version 1 can read, and its answer to any later hello. It has no fields.
    RefusedV1(String),
    Accepted(u8),
    Refused(String),
}

/// Both sides of a connection log this, so it must read well on either.
pub fn too_old(version: u8) -> String {
    format!(
        "one side speaks version {version} of the wire format, and the other only {VERSION}. Upgrade \
         the older servers and clients to release 0.1.5 first, one at a time, or stop all servers and \
         start them on the newer release (docs/operating.md#upgrade)"
    )
}
