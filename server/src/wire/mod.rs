//! The wire format: frames of a big-endian `u32` length and a value in postcard's encoding.
//!
//! The side that connects sends a [`Hello`], and gets a [`Welcome`]. Then a client sends calls,
//! each after the answer to the one before, unless the connection is shared. A peer sends messages,
//! and gets empty frames as a sign of life.
//!
//! The format grows in two ways. What an older reader may ignore is a [`Field`]. A new call, answer
//! or message is a variant at the end of its enum and a new [`VERSION`], and is sent only on
//! connections that have agreed on that version.

mod fields;
mod hello;
mod message;
pub mod status;
#[cfg(test)]
mod tests;

use std::io;

use bytes::{Buf, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

pub use self::fields::{Field, Fields};
pub use self::hello::{Hello, Welcome, too_old};
pub use self::message::decode_envelope;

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
    /// The settings or certificates of the two sides do not fit, so no retry will help.
    #[error("{0}")]
    Permanent(String),
    /// The peer is of another cluster, or too old for this one.
    #[error("{0}")]
    Incompatible(String),
}

type DecodeError = postcard::DeserializerError<postcard::UnexpectedEnd, !>;

impl From<DecodeError> for WireError {
    fn from(error: DecodeError) -> Self {
        WireError::Garbage(match error {
            // postcard's own words for these are "Pop" and "SerdeCustomError(...)".
            DecodeError::Decode(postcard::DecodeError::Pop(_)) => "it ends too early".to_owned(),
            DecodeError::Custom(_) => "it has an unknown kind or value".to_owned(),
            other => other.to_string(),
        })
    }
}

/// The only version of the wire format that this release speaks.
pub const VERSION: u8 = 6;

/// The value and the fields of a frame.
pub fn decode_frame<'a, T: Deserialize<'a>>(frame: &'a [u8]) -> Result<(T, Fields), WireError> {
    let (value, rest) = postcard::take_from_bytes(frame)?;
    Ok((value, Fields::decode(rest)?))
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
    frame_bytes_max: usize,
    input: BytesMut,
    output: Vec<u8>,
    /// How much of `output` the stream has taken.
    written: usize,
    bytes_moved: u64,
}

impl<S> Framed<S> {
    /// It accepts only frames of a handshake, until [`Framed::allow`] is called.
    pub fn new(stream: S) -> Self {
        Framed {
            stream,
            frame_bytes_max: HELLO_BYTES_MAX,
            input: BytesMut::new(),
            output: Vec::new(),
            written: 0,
            bytes_moved: 0,
        }
    }

    pub fn allow(&mut self, frame_bytes_max: usize) {
        self.frame_bytes_max = frame_bytes_max;
    }

    /// Adds a frame to those that the next [`Framed::flush`] writes.
    pub fn push(&mut self, value: &impl Serialize) {
        self.push_with(value, &Fields::default());
    }

    /// Like [`Framed::push`], with fields.
    pub fn push_with(&mut self, value: &impl Serialize, fields: &Fields) {
        let start = self.output.len();
        self.output.extend([0; 4]);
        postcard::to_extend(value, &mut self.output)
            .expect("every value of the wire format can be encoded");
        self.output = fields.encode(std::mem::take(&mut self.output));
        let len = u32::try_from(self.output.len() - start - 4).unwrap_or(u32::MAX);
        self.output[start..start + 4].copy_from_slice(&len.to_be_bytes());
    }

    /// Whether the next bytes are a TLS handshake or alert, which look like an enormous length.
    pub fn has_tls_record(&self) -> bool {
        matches!(self.input[..], [0x15 | 0x16, 3, ..])
    }

    pub fn unflushed_bytes(&self) -> usize {
        self.output.len() - self.written
    }

    /// All that was read and written so far.
    pub fn bytes_moved(&self) -> u64 {
        self.bytes_moved
    }

    /// Frees what large frames have left of the output buffer.
    pub fn shrink(&mut self) {
        self.output.shrink_to(BUFFER_BYTES);
    }
}

impl<S: AsyncRead + Unpin> Framed<S> {
    /// The value and the fields of the next frame. Nothing is lost if this is cancelled.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> Result<(T, Fields), WireError> {
        let frame = self.read().await?;
        decode_frame(&frame)
    }

    /// The next frame. Nothing is lost if this is cancelled.
    pub async fn read(&mut self) -> Result<BytesMut, WireError> {
        let len = self.next_len().await?;
        self.fill().await?;
        self.input.advance(4);
        let frame = self.input.split_to(len);
        if len > BUFFER_BYTES {
            // The large buffer is then freed with the frame.
            self.input = BytesMut::from(&self.input[..]);
        }
        Ok(frame)
    }

    /// The length of the next frame. Little of its content is read.
    pub async fn next_len(&mut self) -> Result<usize, WireError> {
        self.buffer(4).await?;
        match (&self.input[..]).get_u32() as usize {
            len if len > self.frame_bytes_max => Err(WireError::Oversized(self.frame_bytes_max)),
            len => Ok(len),
        }
    }

    /// Waits until all of the next frame is there.
    pub async fn fill(&mut self) -> Result<(), WireError> {
        let len = self.next_len().await?;
        self.buffer(4 + len).await
    }

    async fn buffer(&mut self, bytes: usize) -> Result<(), WireError> {
        while self.input.len() < bytes {
            let missing = bytes - self.input.len();
            if self.input.capacity() < bytes || self.input.is_empty() {
                self.input.reserve(missing.max(BUFFER_BYTES));
            }
            self.bytes_moved += match self.stream.read_buf(&mut self.input).await {
                Ok(0) => return Err(WireError::Closed),
                // TLS without a goodbye. Frames show a truncation by themselves.
                Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => {
                    return Err(WireError::Closed);
                }
                read => read? as u64,
            };
        }
        Ok(())
    }
}

impl<S: AsyncWrite + Unpin> Framed<S> {
    /// After an error the stream is of no more use. Nothing is lost if this is cancelled.
    pub async fn flush(&mut self) -> Result<(), WireError> {
        while self.written < self.output.len() {
            let written = self.stream.write(&self.output[self.written..]).await?;
            if written == 0 {
                return Err(WireError::Closed);
            }
            self.written += written;
            self.bytes_moved += written as u64;
        }
        self.written = 0;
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
        let (mut reader, writer) = (Framed::new(read), Framed::new(write));
        (reader.frame_bytes_max, reader.input) = (self.frame_bytes_max, self.input);
        (reader, writer)
    }
}
