//! Without the feature `turmoil`, no thread takes turns.

pub(super) enum Busy {}

impl Busy {
    pub fn begin() -> Option<Busy> {
        None
    }

    pub fn join(self) {}
}

pub(super) fn note_wake_up() {}

pub(super) fn take(_is_sync: bool) -> bool {
    false
}
