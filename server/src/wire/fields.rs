//! The optional fields that may follow the value of any frame, from version 2 on.
//!
//! Each is a number, a length and that many bytes. A reader skips the numbers that it does not
//! know, so adding a field needs no new version.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_bytes::Bytes;

use super::{WireError, decode};

/// The numbers are part of the format, and are never used again for something else.
#[derive(Debug, Clone, Copy)]
pub enum Field {
    /// In a status.
    IsDiskStalled = 1,
    /// In a status.
    IsRemoved = 2,
    /// In a status, and in the origin of a peer: its hello, its welcome, or a message.
    ClusterId = 3,
    /// In an origin.
    Founders = 4,
    /// In an origin.
    Format = 5,
    /// In a status.
    HasSessions = 6,
    /// In a client's hello.
    IsOperator = 7,
    /// In a message: the attachment of its `Envelope`.
    Attachment = 8,
    /// In a status.
    Repair = 9,
    /// In a call and its answer, on a shared connection.
    CallNumber = 10,
    /// In a client's hello: its calls overlap.
    IsShared = 11,
    /// In a client's hello: any server will do, and is to forward the calls.
    IsBalanced = 12,
    /// In the welcome of such a client, and in the hello of a server that forwards.
    Node = 13,
    /// In a refusal: the same hello will always be refused.
    IsPermanent = 14,
    /// In a status.
    Members = 15,
    /// In a status.
    CertificateExpiry = 16,
    /// In a status.
    CertificateError = 17,
    /// In a client's hello: it asks for `ClusterId`. In the welcome: the server gives that here, or
    /// else with its answers once it has one.
    NamesCluster = 18,
    /// In a peer's hello.
    IsLeader = 19,
    /// In a peer's hello or welcome: the members are no longer the founders, and the receiver is one.
    ListsReceiver = 20,
    /// In a peer's hello or welcome: its log has never had an entry.
    IsUnused = 21,
    /// In a status.
    Stuck = 22,
    /// In a status.
    StateAlarm = 23,
    /// In a status.
    IsRebuilding = 24,
    /// In a status.
    Comparisons = 25,
    /// In a status.
    ApplyLag = 26,
    /// In a status: the indexes of the comparisons in which its digest is a vote.
    Votes = 27,
    /// In a status.
    IsDisputed = 28,
    /// In a message: the sender's applied index, or 0 while it can't work.
    ReadyUpto = 29,
    /// In a message: the history of its `Envelope`.
    History = 30,
}

/// A frame can't make its reader remember more fields than this.
const FIELDS_MAX: usize = 256;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fields(BTreeMap<u32, Vec<u8>>);

impl Fields {
    /// Sets a field. A default value is left out.
    pub fn with<T: Serialize + Default + PartialEq>(mut self, field: Field, value: &T) -> Self {
        if *value != T::default() {
            let bytes = postcard::to_allocvec(value).expect("every field can be encoded");
            self.0.insert(field as u32, bytes);
        }
        self
    }

    /// Sets a field whose value the engine has encoded. An empty one is left out.
    pub fn with_bytes(mut self, field: Field, bytes: Vec<u8>) -> Self {
        if !bytes.is_empty() {
            self.0.insert(field as u32, bytes);
        }
        self
    }

    pub fn bytes(&self, field: Field) -> &[u8] {
        self.0.get(&(field as u32)).map_or(&[], Vec::as_slice)
    }

    /// A field that is absent has its default value.
    pub fn get<T: DeserializeOwned + Default>(&self, field: Field) -> Result<T, WireError> {
        let bytes = self.0.get(&(field as u32));
        bytes.map_or_else(|| Ok(T::default()), |bytes| decode(bytes))
    }

    pub(super) fn encode(&self, out: Vec<u8>) -> Vec<u8> {
        self.0.iter().fold(out, |out, (number, bytes)| {
            let out = postcard::to_extend(&(number, Bytes::new(bytes)), out);
            out.expect("a number and bytes can be encoded")
        })
    }

    pub(super) fn decode(mut rest: &[u8]) -> Result<Self, WireError> {
        let mut fields = BTreeMap::new();
        while !rest.is_empty() {
            let ((number, bytes), after) = postcard::take_from_bytes::<(u32, &[u8])>(rest)?;
            if fields.insert(number, bytes.to_vec()).is_some() || fields.len() > FIELDS_MAX {
                let why = format!("it repeats a field, or has over {FIELDS_MAX}");
                return Err(WireError::Garbage(why));
            }
            rest = after;
        }
        Ok(Fields(fields))
    }
}
