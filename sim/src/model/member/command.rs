//! A simulated client's request as opaque bytes, which the protocol under test can send, store and
//! apply without knowing their contents.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Request, RequestKind};
use crate::model::kv;

/// Before the body: the kind of the request (1 byte), the client (8) and the sequence number (8).
const HEADER_BYTES: usize = 17;

/// A client's request as bytes, to be applied by a [`Service`](super::Service). Clones share the
/// bytes. The default is empty and changes nothing: a new leader can use it as its first entry.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Command(Arc<[u8]>);

impl From<&Request> for Command {
    fn from(request: &Request) -> Self {
        let kind = u8::from(request.kind == RequestKind::Query);
        let numbers = [request.client, request.sequence].map(u64::to_le_bytes);
        let bytes = [&[kind], numbers.as_flattened(), &request.body].concat();
        Command(bytes.into())
    }
}

impl From<&[u8]> for Command {
    fn from(bytes: &[u8]) -> Self {
        Command(bytes.into())
    }
}

impl Deref for Command {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Command {
    /// Decodes the request. `None` for the empty command.
    ///
    /// # Panics
    ///
    /// If the command is shorter than its header, which means that it was corrupted.
    pub fn request(&self) -> Option<Request> {
        if self.is_empty() {
            return None;
        }
        assert!(self.len() >= HEADER_BYTES, "no client has sent {self:?}");
        let (header, body) = self.split_at(HEADER_BYTES);
        let number = |offset: usize| {
            let bytes = header[offset..offset + 8].try_into().expect("eight bytes");
            u64::from_le_bytes(bytes)
        };
        Some(Request {
            client: number(1),
            sequence: number(9),
            kind: match header[0] {
                0 => RequestKind::Command,
                _ => RequestKind::Query,
            },
            body: body.to_vec(),
        })
    }
}

/// Traces show messages, so the text is short: the client, the sequence number and the operation.
impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.len() {
            0 => f.write_str("nothing"),
            HEADER_BYTES.. => {
                let request = self.request().ok_or(fmt::Error)?;
                let operation = kv::decode(request.kind, &request.body);
                write!(f, "c{}#{} ", request.client, request.sequence)?;
                match operation {
                    Some(operation) => write!(f, "{operation}"),
                    None => write!(f, "{:?}", request.body),
                }
            }
            _ => write!(f, "{:?}", self.0),
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
