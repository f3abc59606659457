//! The numbers of Raft, each with a type of its own: log index, term and node ID.

use std::fmt;
use std::ops::{Add, Sub};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }
    };
}

number! {
    /// The position of an entry in the log. The first entry has index 1; 0 is
    /// the position before it.
    Index
}
number! {
    /// A term of Raft: a logical clock. Each term has at most one leader.
    Term
}
number! {
    /// A member of the cluster.
    NodeId
}

impl Index {
    /// The index after this one.
    #[must_use]
    #[inline]
    pub fn next(self) -> Self {
        Index(self.0 + 1)
    }
    /// The index before this one; 0 stays 0.
    #[must_use]
    #[inline]
    pub fn prev(self) -> Self {
        Index(self.0.saturating_sub(1))
    }
}
impl Add<u64> for Index {
    type Output = Index;
    #[inline]
    fn add(self, n: u64) -> Index {
        Index(self.0 + n)
    }
}
impl Sub<u64> for Index {
    type Output = Index;
    #[inline]
    fn sub(self, n: u64) -> Index {
        Index(self.0 - n)
    }
}
/// The distance between two indexes; the left one must not be the smaller.
impl Sub for Index {
    type Output = u64;
    #[inline]
    fn sub(self, other: Index) -> u64 {
        self.0 - other.0
    }
}
impl Term {
    /// The term after this one.
    #[must_use]
    #[inline]
    pub fn next(self) -> Self {
        Term(self.0 + 1)
    }
}
