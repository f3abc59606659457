//! What the tracer and the listener share: a held system call, the thread that makes it, and the
//! lists of the calls that matter.

pub mod ptrace;

pub use afterimage_syscalls::{
    Call, Caller, HERE, Map, NO_FOLLOW, changes, filter, in_modern_form, parse_map,
};
