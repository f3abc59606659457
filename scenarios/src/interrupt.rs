//! Ctrl-C handling, once `install` was called. The first one sets a flag, which commands poll so
//! that they start no new runs. The second one exits at once.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::Error;
use crate::out;
use crate::status::Status;

static REQUESTED: AtomicBool = AtomicBool::new(false);

/// Whether the user wants to stop, so that nothing new is started.
pub fn requested() -> bool {
    REQUESTED.load(Ordering::Relaxed)
}

/// The same, as a flag that other code can read directly.
pub fn flag() -> &'static AtomicBool {
    &REQUESTED
}

pub fn install() -> Result<(), Error> {
    ctrlc::set_handler(|| {
        if REQUESTED.swap(true, Ordering::Relaxed) {
            afterimage_recorder::kill_checks_and_exit(Status::Interrupted.code().into());
        }
        out::note("\nstopping after the runs under way; Ctrl-C again stops at once");
    })?;
    Ok(())
}
