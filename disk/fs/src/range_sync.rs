//! Carries the range of [`File::sync_pages`] through a user's wrapper, which forwards only `sync`.

use std::cell::Cell;
use std::io;
use std::ops::Range;

use crate::{File, SyncMode};

thread_local! {
    /// The range, until a simulated file takes it.
    static REQUESTED: Cell<Option<(u64, u64)>> = const { Cell::new(None) };
}

/// A simulated file calls this in its `sync`, and then syncs only the range, if there is one.
pub fn take_requested_range() -> Option<Range<u64>> {
    REQUESTED.take().map(|(start, end)| start..end)
}

pub(crate) fn through_sync(
    file: &(impl File + ?Sized),
    mode: SyncMode,
    bytes: Range<u64>,
) -> io::Result<()> {
    struct Withdraw;
    impl Drop for Withdraw {
        fn drop(&mut self) {
            REQUESTED.set(None);
        }
    }
    let _withdraw = Withdraw;
    REQUESTED.set(Some((bytes.start, bytes.end)));
    file.sync(mode)?;
    if REQUESTED.get().is_some() {
        // A sync of the whole file would hide the loss of its other pages from a test.
        let what = "a sync of a range through a `File` that does not forward `sync` to the simulated disk on this thread";
        return Err(io::Error::new(io::ErrorKind::Unsupported, what));
    }
    Ok(())
}
