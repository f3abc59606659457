//! The wire format: frames of a big-endian `u32` length and a value in postcard's encoding.
//!
//! The side that connects sends a [`Hello`], and gets a [`Welcome`]. Then a client sends calls,
//! each after the answer to the one before. A peer sends messages, and gets empty frames as a sign
//! of life.
//!
//! The format grows in two ways. What an older reader may ignore is a [`Field`]. A new call, answer
//! or message is a variant at the end of its enum and a new [`Version`], and is sent only on
//! connections that have agreed on that version.

mod fields;
mod hello;
mod message;
pub mod status;
#[cfg(test)]
mod tests;

use std::io;

use bytes::BytesMut;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_util::codec::{Decoder, LengthDelimitedCodec};

pub use self::fields::{Field, Fields};
pub use self::hello::{Hello, Welcome};
pub use self::message::PeerMessage;

/// The limits of frames, in bytes: before the handshake is done, from a client, and all others.
pub const HELLO_BYTES_MAX: usize = 1024;
pub const CALL_BYTES_MAX: usize = crate::REQUEST_BYTES_MAX + 1024;
pub const FRAME_BYTES_MAX: usize = 16 << 20;

/// The least room for one read, and what a buffer is shrunk to after a large frame.
const BUFFER_BYTES: usize = 8 << 10;

/// Why a connection ends.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    #[error("the connection was closed")]
    Closed,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("timed out {0}")]
    TimedOut(&'static str),
    #[error("a frame is above the limit of {0} bytes")]
    Oversized(usize),
    #[error("a frame can't be decoded: {0}")]
    Garbage(String),
    #[error("{0}")]
    Refused(String),
}

impl From<postcard::Error> for WireError {
    fn from(error: postcard::Error) -> Self {
        WireError::Garbage(error.to_string())
    }
}

/// A version of the wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version(u8);

impl Version {
    pub const V1: Version = Version(1);
    /// Adds the fields.
    pub const V2: Version = Version(2);
    pub const NEWEST: Version = Version::V2;

    /// Reads a frame of this version.
    pub fn decode<'a, T: Deserialize<'a>>(self, frame: &'a [u8]) -> Result<(T, Fields), WireError> {
        if self == Version::V1 {
            return Ok((decode(frame)?, Fields::default()));
        }
        let (value, rest) = postcard::take_from_bytes(frame)?;
        Ok((value, Fields::decode(rest)?))
    }
}

fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, WireError> {
    match postcard::take_from_bytes(bytes)? {
        (value, []) => Ok(value),
        _ => Err(WireError::Garbage("bytes follow its end".to_owned())),
    }
}

/// Reads and writes frames, or with half of a stream only one of the two.
pub struct Framed<S> {
    pub stream: S,
    /// 1 until the handshake has chosen another.
    pub version: Version,
    codec: LengthDelimitedCodec,
    input: BytesMut,
    output: Vec<u8>,
}

impl<S> Framed<S> {
    /// It accepts only frames of a handshake, until [`Framed::allow`] is called.
    pub fn new(stream: S) -> Self {
        let mut codec = LengthDelimitedCodec::new();
        codec.set_max_frame_length(HELLO_BYTES_MAX);
        Framed {
            stream,
            version: Version::V1,
            codec,
            input: BytesMut::new(),
            output: Vec::new(),
        }
    }

    pub fn allow(&mut self, frame_bytes_max: usize) {
        self.codec.set_max_frame_length(frame_bytes_max);
    }

    /// Adds a frame to those that the next [`Framed::flush`] writes.
    pub fn push(&mut self, value: &impl Serialize) {
        self.push_with(value, &Fields::default());
    }

    /// Like [`Framed::push`]. Version 1 has no fields, and leaves them out.
    pub fn push_with(&mut self, value: &impl Serialize, fields: &Fields) {
        let start = self.output.len();
        self.output.extend([0; 4]);
        let output = postcard::to_extend(value, std::mem::take(&mut self.output));
        self.output = output.expect("every value of the wire format can be encoded");
        if self.version > Version::V1 {
            self.output = fields.encode(std::mem::take(&mut self.output));
        }
        let len = u32::try_from(self.output.len() - start - 4).unwrap_or(u32::MAX);
        self.output[start..start + 4].copy_from_slice(&len.to_be_bytes());
    }

    pub fn unflushed_bytes(&self) -> usize {
        self.output.len()
    }
}

impl<S: AsyncRead + Unpin> Framed<S> {
    /// The value and the fields of the next frame. Nothing is lost if this is cancelled.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> Result<(T, Fields), WireError> {
        let frame = self.read().await?;
        self.version.decode(&frame)
    }

    /// The next frame. Nothing is lost if this is cancelled.
    pub async fn read(&mut self) -> Result<BytesMut, WireError> {
        loop {
            let limit = self.codec.max_frame_length();
            let frame = self.codec.decode(&mut self.input);
            if let Some(frame) = frame.map_err(|_| WireError::Oversized(limit))? {
                if frame.len() > 16 * BUFFER_BYTES && self.input.is_empty() {
                    self.input = BytesMut::new();
                }
                return Ok(frame);
            }
            self.input.reserve(BUFFER_BYTES);
            match self.stream.read_buf(&mut self.input).await {
                Ok(0) => return Err(WireError::Closed),
                // TLS without a goodbye. Frames show a truncation by themselves.
                Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => {
                    return Err(WireError::Closed);
                }
                read => read?,
            };
        }
    }
}

impl<S: AsyncWrite + Unpin> Framed<S> {
    /// After an error or a cancellation the stream is of no more use.
    pub async fn flush(&mut self) -> Result<(), WireError> {
        self.stream.write_all(&self.output).await?;
        self.output.clear();
        self.output.shrink_to(16 * BUFFER_BYTES);
        Ok(self.stream.flush().await?)
    }
}

impl<S: AsyncRead + AsyncWrite> Framed<S> {
    /// Halves that can wait at the same time. What was read ahead stays with the first.
    pub fn split(
        self,
    ) -> (
        Framed<tokio::io::ReadHalf<S>>,
        Framed<tokio::io::WriteHalf<S>>,
    ) {
        let (read, write) = tokio::io::split(self.stream);
        let reader = Framed {
            stream: read,
            version: self.version,
            codec: self.codec,
            input: self.input,
            output: Vec::new(),
        };
        let mut writer = Framed::new(write);
        writer.version = self.version;
        (reader, writer)
    }
}
