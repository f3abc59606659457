//! Answers the `ioctl` requests in `codes`. All but `BARRIER` come from our preloaded library, for
//! calls that FUSE does not see.

use std::sync::Arc;

use fuser::{Errno, INodeNo, ReplyIoctl, Request};

use super::codes;
use super::inode::Inode;
use super::shared::Shared;
use crate::capture::tree::Result;

impl Shared {
    pub fn ioctl(
        self: &Arc<Self>,
        request: &Request,
        ino: INodeNo,
        code: u32,
        data: &[u8],
        reply: ReplyIoctl,
    ) {
        let (chunks, _) = data.as_chunks();
        let words: Vec<u64> = chunks.iter().copied().map(u64::from_ne_bytes).collect();
        let answer = move |result: Result<()>| match result {
            Ok(()) => reply.ioctl(0, &[]),
            Err(error) => reply.error(error),
        };
        match (code, &*words) {
            // Asks whether stdout is recorded. If so, the library makes it line-buffered.
            (codes::IS_OUTPUT, []) if matches!(Inode::of(ino), Inode::Output(_)) => answer(Ok(())),
            // A shared, writable `mmap` follows. It may proceed once its stores are tracked.
            (codes::MAPPED, []) => self.map(ino, move || answer(Ok(()))),
            // Our own helper thread waits until all earlier requests are carried out.
            (codes::BARRIER, []) => {
                self.order.run_all_deferred();
                answer(Ok(()));
            }
            // The program has called `sync` or `syncfs`.
            (codes::SYNC_ALL, []) => {
                return self.change(request, move |trees| {
                    trees.sync_all(ino);
                    answer(Ok(()));
                });
            }
            // The program has called `sync_file_range`.
            (codes::SYNC_RANGE, &[offset, len]) => {
                return self.change(request, move |trees| {
                    answer(trees.sync_range(ino, offset, len));
                });
            }
            // An `fallocate` in a mode that FUSE does not pass on.
            (codes::ALLOCATE, &[mode, offset, len]) => {
                return self.allocate(request, ino, (mode as u32, offset, len), answer);
            }
            // Any other `ioctl`, such as the one from `isatty`.
            _ => answer(Err(Errno::ENOTTY)),
        }
        self.done(request);
    }
}
