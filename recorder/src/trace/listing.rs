//! Hides the [`tmpdir`] from a program that lists its directory, as the FUSE back end does.
//!
//! A run on a crash state sees that directory through a mount of its own, so a rename would fail
//! if the `$TMPDIR` were beside it.

use std::io;
use std::mem::offset_of;

use afterimage_syscalls::Caller;
use libc::dirent64;

use crate::tmpdir;

/// `getdents64` has written `len` bytes to `buffer`. Removes the entry from them, and returns their new length.
pub fn hide_tmpdir(caller: &Caller, buffer: u64, len: usize) -> io::Result<usize> {
    let mut entries = vec![0; len];
    // A thread that can't be read has been killed, or its first file operation fails the recording.
    if caller.read(buffer, &mut entries).is_none() {
        return Ok(len);
    }
    let mut start = 0;
    while let Some(&[low, high, ..]) = entries.get(start + offset_of!(dirent64, d_reclen)..) {
        let end = start + usize::from(u16::from_ne_bytes([low, high]));
        // Another thread may have overwritten the buffer.
        let Some(name) = entries.get(start + offset_of!(dirent64, d_name)..end) else {
            break;
        };
        if name.split(|byte| *byte == 0).next() == Some(tmpdir::NAME.as_bytes()) {
            // The length of each entry is a multiple of a word.
            let (rest, _) = entries[end..].as_chunks();
            let rest = Vec::from_iter(rest.iter().copied().map(u64::from_ne_bytes));
            caller.set_words(buffer + start as u64, &rest)?;
            return Ok(len - (end - start));
        }
        start = end;
    }
    Ok(len)
}
