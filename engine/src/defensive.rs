//! Marks the *defensive branches*, which only a race, a stale message or a fault leads to. The
//! simulator's search aims at those that it seldom reaches.

#[cfg(feature = "sometimes")]
use std::cell::RefCell;

/// Notes that this thread has taken the named branch. With a condition, only if that is true. Without
/// the feature `sometimes` it does nothing, and the condition is not evaluated.
macro_rules! defensive {
    ($name:expr) => {
        $crate::defensive::reach($name)
    };
    ($name:expr, $when:expr) => {
        if cfg!(feature = "sometimes") && $when {
            $crate::defensive::reach($name);
        }
    };
}
pub(crate) use defensive;

#[cfg(feature = "sometimes")]
thread_local! {
    static TAKEN: RefCell<Vec<&'static str>> = const { RefCell::new(Vec::new()) };
}

#[cfg(feature = "sometimes")]
pub(crate) fn reach(name: &'static str) {
    TAKEN.with_borrow_mut(|taken| {
        // Each name is there once, so the list stays short even if nobody empties it.
        if !taken.contains(&name) {
            taken.push(name);
        }
    });
}

#[cfg(not(feature = "sometimes"))]
#[inline]
pub(crate) fn reach(_: &'static str) {}

/// Removes one of the branches that this thread has taken, and returns its name.
#[cfg(feature = "sometimes")]
pub fn take_branch() -> Option<&'static str> {
    TAKEN.with_borrow_mut(Vec::pop)
}
