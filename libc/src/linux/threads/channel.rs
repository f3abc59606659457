//! The messages between the test and a process that it has started. A frame has a prefix of a fixed
//! size, a message in JSON, and bytes of a file. So a process allocates the same with and without
//! call stacks.

use std::io::{self, ErrorKind};

use afterimage_disk::explore::launcher::{Deed, EncodedAck, Launch, Launched};
use libc::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::atomics::{Module, TRAPPED_AT};
use super::blocked::EndlessWait;
use super::holders::LockWord;
use super::kernel::real;
use super::remote::Request;
use super::scheduler::Id;
use super::stuck::{Halt, Waiter};
use crate::linux::trap::OWN_CODE;

const DEPTH_MAX: usize = 100;
/// The lengths of the message and of the bytes, then the stack.
const PREFIX_BYTES: usize = 4 * (2 + DEPTH_MAX);

/// What a process begins with.
#[derive(Serialize, Deserialize)]
pub(super) struct Order<L = Launch> {
    pub launch: L,
    /// For how long a thread may run or block without a call.
    pub patience_ms: u64,
    /// The locks whose holders it reports at its end.
    pub watched: Vec<LockWord>,
}

/// What a process says. Only `File` is answered.
#[derive(Serialize, Deserialize)]
pub(super) enum Message {
    /// From a template.
    Ready {
        has_random_addresses: bool,
        patched: Vec<Module>,
    },
    File(Sender, Request),
    Ack(Sender, EncodedAck),
    /// One for each thread that can't go on.
    Waits(String, Waiter),
    /// One for each thread that waits without a timeout after the closure has returned.
    Blocked(String, EndlessWait),
    /// For each of `Order::watched`.
    Holders(Vec<Option<Vec<Id>>>),
    Note(Id, Deed),
    Panics(Id, String),
    Catches(Id),
    /// Its bytes are the switch points.
    End(Box<Launched>, Option<Halt>),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Sender {
    pub thread: String,
    /// The simulated time since the process began.
    pub now_ns: u64,
}

/// Return addresses in the executable, as offsets: it has another address in each process.
pub(super) struct Stack([u32; DEPTH_MAX]);

impl Stack {
    pub const EMPTY: Stack = Stack([0; DEPTH_MAX]);

    /// Only the first call allocates.
    pub fn capture() -> Self {
        let mut addresses = [std::ptr::null_mut(); DEPTH_MAX];
        // SAFETY: it gets an array and its length.
        unsafe { backtrace(addresses.as_mut_ptr(), DEPTH_MAX as c_int) };
        let own = (addresses.iter().map(|it| it.addr() as u64)).filter(|it| OWN_CODE.contains(it));
        let mut stack = Stack::EMPTY;
        for (offset, address) in stack.0.iter_mut().zip(own) {
            // A reader steps back from a return address, and this one is the instruction itself.
            let is_exact = address == TRAPPED_AT.get() as u64;
            *offset = (address - OWN_CODE.start) as u32 + u32::from(is_exact);
        }
        stack
    }

    pub fn addresses(&self) -> Vec<usize> {
        let offsets = self.0.iter().take_while(|offset| **offset != 0);
        Vec::from_iter(offsets.map(|offset| OWN_CODE.start as usize + *offset as usize))
    }
}

pub(super) struct Frame<T> {
    pub message: T,
    pub stack: Stack,
    pub bytes: Vec<u8>,
}

#[allow(clippy::large_enum_variant, reason = "nearly all are frames")]
pub(super) enum Received<T> {
    Frame(Frame<T>),
    /// The process has ended with this status of `waitpid`.
    Exit(c_int),
}

/// A socket. Its calls are not steps of a schedule.
#[derive(Debug, Clone, Copy)]
pub(super) struct Channel(pub c_int);

impl Channel {
    pub fn send(self, message: &impl Serialize, stack: &Stack, bytes: &[u8]) -> io::Result<()> {
        self.write_all(&encode(message, stack, bytes)?)
    }

    /// For a message of a few numbers. It does not allocate.
    pub fn send_short(self, message: &Message, stack: &Stack) -> io::Result<()> {
        let mut frame = io::Cursor::new([0; PREFIX_BYTES + 128]);
        frame.set_position(PREFIX_BYTES as u64);
        serde_json::to_writer(&mut frame, message)?;
        let len = frame.position() as usize;
        write_prefix(&mut frame.get_mut()[..len], stack, 0)?;
        self.write_all(&frame.get_ref()[..len])
    }

    /// A frame without a message. It does not allocate.
    pub fn send_exit(self, status: c_int) -> io::Result<()> {
        let mut frame = [0; PREFIX_BYTES];
        frame[4..8].copy_from_slice(&status.to_le_bytes());
        self.write_all(&frame)
    }

    pub fn receive<T: DeserializeOwned>(self) -> io::Result<Received<T>> {
        let mut prefix = [0; PREFIX_BYTES];
        self.read_exact(&mut prefix)?;
        let words = prefix.as_chunks().0;
        let (message_len, bytes_len) = (u32::from_le_bytes(words[0]), u32::from_le_bytes(words[1]));
        if message_len == 0 {
            return Ok(Received::Exit(bytes_len as c_int));
        }
        let mut stack = Stack::EMPTY;
        let offsets = words[2..].iter().take_while(|word| **word != [0; 4]);
        for (offset, word) in stack.0.iter_mut().zip(offsets) {
            *offset = u32::from_le_bytes(*word);
        }
        let mut rest = vec![0; message_len as usize + bytes_len as usize];
        self.read_exact(&mut rest)?;
        Ok(Received::Frame(Frame {
            bytes: rest.split_off(message_len as usize),
            message: serde_json::from_slice(&rest)?,
            stack,
        }))
    }

    pub fn receive_frame<T: DeserializeOwned>(self) -> io::Result<Frame<T>> {
        match self.receive()? {
            Received::Frame(frame) => Ok(frame),
            Received::Exit(_) => Err(ErrorKind::InvalidData.into()),
        }
    }

    pub fn write_all(self, bytes: &[u8]) -> io::Result<()> {
        let at = bytes.as_ptr() as usize;
        // SAFETY: it reads a part of `bytes`.
        transfer(bytes.len(), |done, len| unsafe {
            let flags = MSG_NOSIGNAL as usize;
            real(SYS_sendto, &[self.0 as usize, at + done, len, flags])
        })
    }

    pub fn read_exact(self, bytes: &mut [u8]) -> io::Result<()> {
        let at = bytes.as_mut_ptr() as usize;
        // SAFETY: it writes to a part of `bytes`.
        transfer(bytes.len(), |done, len| unsafe {
            real(SYS_read, &[self.0 as usize, at + done, len])
        })
    }
}

pub(super) fn encode(message: &impl Serialize, stack: &Stack, bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut frame = Vec::with_capacity(PREFIX_BYTES + 200 + bytes.len());
    frame.extend_from_slice(&[0; PREFIX_BYTES]);
    serde_json::to_writer(&mut frame, message)?;
    write_prefix(&mut frame, stack, bytes.len())?;
    frame.extend_from_slice(bytes);
    Ok(frame)
}

/// `frame` ends with its message.
fn write_prefix(frame: &mut [u8], stack: &Stack, bytes: usize) -> io::Result<()> {
    let len = |len| u32::try_from(len).map_err(|_| ErrorKind::FileTooLarge);
    let lens = [len(frame.len() - PREFIX_BYTES)?, len(bytes)?];
    let offsets = stack.0.iter().take_while(|offset| **offset != 0);
    for (place, word) in frame.chunks_mut(4).zip(lens.iter().chain(offsets)) {
        place.copy_from_slice(&word.to_le_bytes());
    }
    Ok(())
}

/// `call` gets the number of bytes that are done, and that of the rest.
fn transfer(len: usize, call: impl Fn(usize, usize) -> isize) -> io::Result<()> {
    let mut done = 0;
    while done < len {
        match call(done, len - done) {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            count @ 1.. => done += count as usize,
            error if -error == EINTR as isize => {}
            error => return Err(io::Error::from_raw_os_error(-error as c_int)),
        }
    }
    Ok(())
}
