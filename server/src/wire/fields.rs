//! The optional fields that may follow the value of any frame.
//!
//! Each is a number, a length and that many bytes. A reader skips the numbers that it does not
//! know, so adding a field needs no new version.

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
    // Older releases send 20 and 21.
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
    /// In a call: for how many more milliseconds its client waits.
    TimeLeft = 31,
    /// In a message: the sender's applied index, and for how many more entries it has room.
    Headway = 32,
    /// In a leader's heartbeat: a commit waits for the receiver, whose log is behind.
    IsNeeded = 33,
    /// In an origin.
    Tickets = 34,
    /// In a status.
    Blank = 35,
    /// In a status.
    Waiting = 36,
    /// In a call for the status, which it turns into a `Call::Offer`: the size of the command.
    Offer = 37,
}

/// A frame can't make its reader remember more fields than this.
const FIELDS_MAX: usize = 256;
/// The fields of a message between peers mostly fit into this many bytes.
const USUAL_BYTES: usize = 256;
/// Two numbers fit into this many bytes.
const SMALL_BYTES: usize = 20;

/// They stay encoded, so that a frame needs one allocation for all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fields(Vec<u8>);

impl Fields {
    /// Sets a field. A default value is left out.
    pub fn with<T: Serialize + Default + PartialEq>(self, field: Field, value: &T) -> Self {
        if *value == T::default() {
            return self;
        }
        // Each call and each answer has a few numbers, which need no allocation of their own.
        if let Ok(bytes) = postcard::to_slice(value, &mut [0; SMALL_BYTES]) {
            return self.with_bytes(field, bytes);
        }
        let bytes = postcard::to_vec(value).expect("every field can be encoded");
        self.with_bytes(field, &bytes)
    }

    /// Sets a field whose value the engine has encoded. An empty one is left out.
    pub fn with_bytes(mut self, field: Field, bytes: &[u8]) -> Self {
        if bytes.is_empty() {
            return self;
        }
        // The order of the numbers makes the bytes of a frame independent of the order of the calls.
        let number = field as u32;
        let [at, end] = [number, number + 1].map(|least| {
            let next = split(&self.0).find(|it| it.number >= least);
            next.map_or(self.0.len(), |it| it.offset)
        });
        self.0.drain(at..end);
        let len = self.0.len();
        self.0.reserve(USUAL_BYTES.saturating_sub(len));
        postcard::to_extend(&(number, Bytes::new(bytes)), &mut self.0)
            .expect("a number and bytes can be encoded");
        self.0[at..].rotate_left(len - at);
        self
    }

    fn find(&self, field: Field) -> Option<&[u8]> {
        Some(split(&self.0).find(|it| it.number == field as u32)?.bytes)
    }

    pub fn bytes(&self, field: Field) -> &[u8] {
        self.find(field).unwrap_or_default()
    }

    /// A field that is absent has its default value.
    pub fn get<T: DeserializeOwned + Default>(&self, field: Field) -> Result<T, WireError> {
        self.find(field).map_or_else(|| Ok(T::default()), decode)
    }

    pub(super) fn encode(&self, mut out: Vec<u8>) -> Vec<u8> {
        out.extend_from_slice(&self.0);
        out
    }

    pub(super) fn decode(all: &[u8]) -> Result<Self, WireError> {
        let (mut rest, mut count, mut highest) = (all, 0, None);
        while !rest.is_empty() {
            let ((number, _), after) = postcard::take_from_bytes::<(u32, &[u8])>(rest)?;
            let is_repeated =
                Some(number) <= highest && split(all).take(count).any(|it| it.number == number);
            if is_repeated || count == FIELDS_MAX {
                let why = format!("it repeats a field, or has over {FIELDS_MAX}");
                return Err(WireError::Garbage(why));
            }
            (rest, count, highest) = (after, count + 1, highest.max(Some(number)));
        }
        Ok(Fields(all.to_vec()))
    }
}

struct Encoded<'a> {
    offset: usize,
    number: u32,
    bytes: &'a [u8],
}

fn split(all: &[u8]) -> impl Iterator<Item = Encoded<'_>> {
    let mut rest = all;
    std::iter::from_fn(move || {
        let offset = all.len() - rest.len();
        let ((number, bytes), after) = postcard::take_from_bytes(rest).ok()?;
        rest = after;
        Some(Encoded {
            offset,
            number,
            bytes,
        })
    })
}

#[test]
fn fields_are_sorted_and_the_last_value_counts() {
    let fields = (Fields::default().with(Field::Format, &1u8))
        .with(Field::Node, &2u8)
        .with(Field::IsRemoved, &3u8)
        .with(Field::Format, &(4u8, 4u8));
    assert_eq!(fields.encode(vec![]), [2, 1, 3, 5, 2, 4, 4, 13, 1, 2]);
    let unsorted = Fields::decode(&[13, 1, 2, 2, 1, 3]).unwrap();
    assert_eq!(unsorted.bytes(Field::IsRemoved), [3]);
    assert!(Fields::decode(&[2, 0, 13, 0, 2, 0]).is_err());
}
