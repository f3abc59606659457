//! What a snapshot has before the user's bytes. Lengths are little-endian.
//!
//! ```text
//! version 1   length u32, the addresses (postcard)
//! version 2   ff ff ff ff, 2, length u32, the addresses, cluster ID and sessions (postcard)
//! ```
//! Version 1 is written until the sessions are switched on.

use std::collections::BTreeMap;

use super::sessions::Stored;

/// No head of version 1 is this long.
const VERSIONED: [u8; 4] = [0xff; 4];

#[derive(Debug)]
pub struct Head {
    pub added: BTreeMap<u64, String>,
    /// The cluster's ID and its sessions.
    pub upgraded: Option<(u64, Stored)>,
}

impl Head {
    pub fn encode(&self) -> Vec<u8> {
        let (version, body) = match &self.upgraded {
            None => (Vec::new(), postcard::to_vec(&self.added)),
            Some(upgraded) => (
                [&VERSIONED[..], &[2]].concat(),
                postcard::to_vec(&(&self.added, upgraded)),
            ),
        };
        let body = body.expect("maps of numbers and strings can be encoded");
        let len = u32::try_from(body.len()).expect("members and sessions are limited");
        [&version[..], &len.to_le_bytes(), &body].concat()
    }

    /// The head and what follows it, or `None` if more bytes are needed.
    pub fn split(bytes: &[u8]) -> Result<Option<(Head, &[u8])>, String> {
        let (is_upgraded, rest) = match bytes.strip_prefix(&VERSIONED) {
            None => (false, bytes),
            Some([]) => return Ok(None),
            Some([2, rest @ ..]) => (true, rest),
            Some([version, ..]) => {
                return Err(format!(
                    "the server's snapshot has version {version}, but this server reads 1 and 2"
                ));
            }
        };
        let parts = (rest.split_first_chunk())
            .and_then(|(len, rest)| rest.split_at_checked(u32::from_le_bytes(*len) as usize));
        let Some((body, rest)) = parts else {
            return Ok(None);
        };
        let decoded = if is_upgraded {
            postcard::from_bytes(body).map(|(added, upgraded)| (added, Some(upgraded)))
        } else {
            postcard::from_bytes(body).map(|added| (added, None))
        };
        let (added, upgraded) = decoded.map_err(|error| {
            format!("the snapshot's addresses or sessions are damaged: {error}")
        })?;
        Ok(Some((Head { added, upgraded }, rest)))
    }
}
