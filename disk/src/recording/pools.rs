//! Recognizes the frames of thread pools and of async runtimes.
//!
//! Such code makes a file operation only because other code has asked for it, so it is never the place to fix. The
//! code that has asked is often on the stack of another thread, or on none.

use super::Frame;

/// Rust's pools, its executors, and the crates that only move `std::fs` to a pool or wrap its jobs.
const CRATES: &str = "tokio tokio-util actix-rt async-executor async-fs async-global-executor async-std async-task \
    blocking smol futures-core futures-executor futures-lite futures-task futures-util rayon rayon-core threadpool \
    tracing";
const STANDARD_CRATES: [&str; 3] = ["std", "core", "alloc"];
/// The pools of the standard libraries of Python, Java and C++.
const FILES: [&str; 4] = [
    "/concurrent/futures/thread.py",
    "ThreadPoolExecutor.java",
    "ForkJoinWorkerThread.java",
    "/future",
];

fn is_pool_crate(name: &str) -> bool {
    let name = name.replace('_', "-");
    CRATES.split_whitespace().any(|pool| pool == name)
}

/// Whether a frame without a line can have this name in the place of its binary's: see [`shared_crate`].
pub(super) fn is_shared_crate(name: &str) -> bool {
    STANDARD_CRATES.contains(&name) || is_pool_crate(name)
}

pub(super) fn is_of_pool(frame: &Frame) -> bool {
    let (head, tail) = (frame.place.rsplit_once(" in ")).unwrap_or((&frame.place, ""));
    frame.library
        && head.rsplit_once(':').map_or_else(
            || is_pool_crate(tail),
            |(file, _)| {
                file.ends_with(".rs") && is_pool_crate(package_of(file))
                    || FILES.iter().any(|pool| file.ends_with(pool))
            },
        )
}

/// `tokio` for `tokio-1.55.1/src/fs/mod.rs`.
fn package_of(file: &str) -> &str {
    let dir = file.split('/').next().unwrap_or_default();
    let is_version = |at: &usize| dir[at + 1..].starts_with(|c: char| c.is_ascii_digit());
    let version = dir.match_indices('-').map(|(at, _)| at).find(is_version);
    &dir[..version.unwrap_or(dir.len())]
}

/// The standard library or the pool to which a function belongs, by its demangled name. Both are linked into the
/// program, so the name of the binary does not tell.
pub(super) fn shared_crate(symbol: &str) -> Option<&str> {
    // A name of C++ has its parameters, and a program may well have a namespace `core`.
    if symbol.trim_end_matches(" const").ends_with(')') {
        return crate_of(symbol).filter(|name| *name == "std");
    }
    // The user can implement a trait of their own for a type of the standard library.
    let crates = [
        crate_of(symbol),
        implemented_trait(symbol).and_then(crate_of),
    ];
    let mut crates = crates.into_iter().flatten();
    (crates.clone().all(is_shared_crate))
        .then(|| crates.next())
        .flatten()
}

/// `std` for `<&std::fs::File as ..`. A type parameter has none.
fn crate_of(path: &str) -> Option<&str> {
    let path = path.trim_start_matches(['<', '&']);
    let path = path.trim_start_matches("mut ").trim_start_matches("dyn ");
    let (name, _) = path.split_once("::")?;
    (name.chars().all(|c| c.is_alphanumeric() || c == '_')).then_some(name)
}

/// `Trait>::f` for `<Type as Trait>::f`. The type may contain other such names.
fn implemented_trait(symbol: &str) -> Option<&str> {
    let inner = symbol.strip_prefix('<')?;
    let is_outermost = |before: &str| {
        let closed = before.matches('>').count() - before.matches("->").count();
        before.matches('<').count() == closed
    };
    let (at, word) = (inner.match_indices(" as ")).find(|(at, _)| is_outermost(&inner[..*at]))?;
    Some(&inner[at + word.len()..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_of_the_user_is_never_taken_for_a_shared_one() {
        for (symbol, expected) in [
            ("std::fs::write::inner", Some("std")),
            ("<&std::fs::File as std::io::Write>::write", Some("std")),
            ("<F as threadpool::FnBox>::call_box", Some("threadpool")),
            ("rayon_core::registry::main_loop", Some("rayon_core")),
            (
                "<tokio::Task<<kv::Log as kv::Save>::save::{closure#0}> as core::Future>::poll",
                Some("tokio"),
            ),
            ("std::thread::_State_impl<F>::_M_run()", Some("std")),
            ("kv::save::<std::fs::File>", None),
            ("<kv::Log as std::io::Write>::write", None),
            ("<alloc::vec::Vec<fn() -> u8> as kv::Save>::save", None),
            ("core::Store::save(int) const", None),
            ("save", None),
        ] {
            assert_eq!(shared_crate(symbol), expected, "{symbol}");
        }
    }
}
