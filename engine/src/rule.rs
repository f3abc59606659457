//! The rules that the engine depends on, by name. The test harness breaks each rule in turn, and
//! its checks must detect that.
//!
//! `rule!(OneVoteATerm)` guards the code that enforces that rule. It is a constant `true` unless
//! the feature `mutants` is on; then one rule at a time can be broken, on one thread. The buggy
//! alternative is usually next to it, or in `planted.rs`. `docs/internals/format.md` explains the files.

mod names;

#[cfg(feature = "mutants")]
use std::cell::Cell;
use std::marker::PhantomData;

pub use self::names::Rule;

macro_rules! rule {
    ($rule:ident) => {
        $crate::rule::Rule::$rule.is_kept()
    };
}
pub(crate) use rule;

#[cfg(feature = "mutants")]
thread_local! {
    static BROKEN: Cell<Option<Rule>> = const { Cell::new(None) };
}

impl Rule {
    /// Whether the engine keeps the rule, on this thread.
    #[inline]
    #[cfg(feature = "mutants")]
    pub fn is_kept(self) -> bool {
        BROKEN.get() != Some(self)
    }

    /// Whether the engine keeps the rule: always.
    #[inline]
    #[cfg(not(feature = "mutants"))]
    pub const fn is_kept(self) -> bool {
        true
    }

    /// Breaks the rule on this thread, until the returned value is dropped.
    #[cfg(feature = "mutants")]
    pub fn broken(self) -> Broken {
        Broken {
            before: BROKEN.replace(Some(self)),
            of_thread: PhantomData,
        }
    }
}

/// As long as this exists, the engine breaks a rule on this thread.
///
/// Without the feature `mutants` there is never one. The type exists nevertheless, so that the
/// simulator is the same code with and without the feature.
#[derive(Debug)]
#[must_use = "the rule is kept again when this is dropped"]
pub struct Broken {
    #[cfg(feature = "mutants")]
    before: Option<Rule>,
    /// Not [`Send`]: it must be dropped on the thread on which the rule is broken.
    of_thread: PhantomData<*const ()>,
}

#[cfg(feature = "mutants")]
impl Drop for Broken {
    fn drop(&mut self) {
        BROKEN.set(self.before);
    }
}
