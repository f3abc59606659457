//! Passes an open file over a Unix socket (`SCM_RIGHTS`): from the mount's keeper, whose thread has
//! its own table of file descriptors, and from a program to its listener.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};

use rustix::cmsg_space;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{IoSlice, IoSliceMut, retry_on_intr};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

use crate::filter::UNHELD_SEND;

/// Sends the file along with its inode `number`.
pub fn send(socket: impl AsFd, number: u64, file: impl AsFd) -> io::Result<()> {
    let files = [file.as_fd()];
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&files));
    let number = number.to_ne_bytes();
    sendmsg(
        socket,
        &[IoSlice::new(&number)],
        &mut control,
        SendFlags::from_bits_retain(UNHELD_SEND as u32),
    )?;
    Ok(())
}

/// Like [`receive`], but waits. Fails if the other end is closed first.
pub fn await_file(socket: impl AsFd) -> io::Result<(u64, OwnedFd)> {
    retry_on_intr(|| poll(&mut [PollFd::new(&socket, PollFlags::IN)], None))?;
    receive(socket).ok_or(io::ErrorKind::UnexpectedEof.into())
}

/// The next inode number and file. Does not block: `None` if none is waiting, or on an error.
pub fn receive(socket: impl AsFd) -> Option<(u64, OwnedFd)> {
    let mut number = [0; 8];
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
    recvmsg(
        socket,
        &mut [IoSliceMut::new(&mut number)],
        &mut control,
        flags,
    )
    .ok()?;
    let files = control.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    Some((u64::from_ne_bytes(number), files.last()?))
}
