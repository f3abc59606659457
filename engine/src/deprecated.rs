//! Names of an earlier release, which keep its programs compiling. See `docs/install.md`.

use crate::store::{CommitHintWriter, Preallocator, Store};

#[deprecated(note = "use `afterimage_engine::Membership`")]
pub type Membership = crate::Membership;

#[deprecated(note = "renamed to `Preallocator`")]
pub type Preparer = Preallocator;

#[deprecated(note = "renamed to `CommitHintWriter`")]
pub type Hinter = CommitHintWriter;

impl Store {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `preallocator`")]
    pub fn preparer(&self) -> Preallocator {
        self.preallocator()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `hint_writer`")]
    pub fn hinter(&self) -> CommitHintWriter {
        self.hint_writer()
    }
}
