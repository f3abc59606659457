//! Collects the call stack of each file operation that `tape.rs` records, so that a report can name
//! its source line. Our own frames are marked as `library`, to set them apart from the user's.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use super::Frame;
use super::place::with_line;

/// Frames further out are not recorded. They belong to a test harness, unless the code recurses.
const DEPTH_MAX: usize = 100;

thread_local! {
    static BEHALF: RefCell<Option<Vec<usize>>> = const { RefCell::new(None) };
    static REQUESTER: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
}

/// For a thread of a pool: its stacks go on in this one, which has asked for its present job.
pub fn set_requester(stack: Vec<usize>) {
    REQUESTER.set(stack);
}

/// Runs `work` for another process of this program. Its return addresses, as they are in this
/// process, are captured in place of this thread's.
pub fn on_behalf_of<T>(stack: Vec<usize>, work: impl FnOnce() -> T) -> T {
    struct Restore(Option<Vec<usize>>);
    impl Drop for Restore {
        fn drop(&mut self) {
            BEHALF.set(self.0.take());
        }
    }
    let _restore = Restore(BEHALF.replace(Some(stack)));
    work()
}

#[derive(Debug, Clone, Default)]
pub struct Stacks {
    /// The number of each stack, by its return addresses.
    numbers: BTreeMap<Vec<usize>, u32>,
}

impl Stacks {
    /// Adds the calling thread's stack if it is new, and returns its number. The source lines are
    /// looked up later, which takes longer.
    pub fn capture(&mut self) -> u32 {
        let foreign = BEHALF.try_with(|stack| stack.borrow().clone());
        let mut stack = foreign.ok().flatten().unwrap_or_else(own_stack);
        let requester = REQUESTER.try_with(|stack| stack.borrow().clone());
        stack.extend(requester.unwrap_or_default());
        let next = self.numbers.len() as u32;
        *self.numbers.entry(stack).or_insert(next)
    }

    /// The frames of these return addresses.
    pub fn resolve(stack: &[usize]) -> Vec<Frame> {
        stack.iter().copied().flat_map(frames).collect()
    }

    /// The frames of each stack, in the order of their numbers.
    pub fn frames(self) -> Vec<Vec<Frame>> {
        let mut stacks: Vec<_> = self.numbers.into_iter().collect();
        stacks.sort_by_key(|(_, number)| *number);
        let mut known: BTreeMap<usize, Vec<Frame>> = BTreeMap::new();
        let mut frames_at = |ip| known.entry(ip).or_insert_with(|| frames(ip)).clone();
        stacks
            .into_iter()
            .map(|(stack, _)| stack.into_iter().flat_map(&mut frames_at).collect())
            .collect()
    }
}

/// The return addresses of the calling thread, the innermost first.
pub fn own_stack() -> Vec<usize> {
    let mut stack = Vec::new();
    backtrace::trace(|frame| {
        let address = frame.ip() as usize;
        // The outermost frame has no address.
        if address > 0 {
            stack.push(address);
        }
        stack.len() < DEPTH_MAX
    });
    stack
}

/// Whether a function belongs to the simulated disk or to the code that calls it for the user.
fn is_our_function(name: &str) -> bool {
    name.contains("afterimage_disk::") || name.contains("afterimage_fs::")
}

/// Whether a source file is ours. Needed because the names of inlined functions lack their crate.
/// Our crates are in the parent of this one, both in the repository and in Cargo's registry cache.
fn is_our_file(path: &str) -> bool {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap_or(Path::new(""));
    // The compiler records its directory without symbolic links.
    let resolved = crates.canonicalize().ok();
    let mut dirs = [Some(crates), resolved.as_deref()].into_iter().flatten();
    let inside = dirs.find_map(|dir| Path::new(path).strip_prefix(dir).ok());
    let Some((dir, _)) = inside.and_then(|path| path.to_str()?.split_once("/src/")) else {
        return false;
    };
    let is_crate = |folder: &str| {
        let name = folder.rsplit('/').next().unwrap_or(folder);
        dir == folder || dir.starts_with(&format!("afterimage-{name}-"))
    };
    // Not the engine: it is a store under test, and reports name its lines.
    ["disk", "disk/fs", "libc", "madsim", "sim"]
        .into_iter()
        .any(is_crate)
}

/// `a/c` for `a/b/../c`, which a `#[path]` attribute or a dependency's `path` gives.
fn without_dots(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        if part != Component::ParentDir || plain.file_name().is_none() || !plain.pop() {
            plain.push(part);
        }
    }
    plain
}

/// The frames at an address, including inlined ones.
fn frames(ip: usize) -> Vec<Frame> {
    let work_dir = std::env::current_dir().unwrap_or_default();
    let mut frames = Vec::new();
    // The address of the call, not of the instruction after it.
    backtrace::resolve((ip - 1) as *mut _, |symbol| {
        let (Some(file), Some(line)) = (symbol.filename(), symbol.lineno()) else {
            return;
        };
        let name = symbol.name().map(|name| format!("{name:#}"));
        let file = without_dots(file);
        let file = file.to_string_lossy();
        let (function_names, binary_name) = ([name.as_deref(), None], "");
        let mut frame = with_line(&file, line, function_names, work_dir.to_str(), binary_name);
        frame.library |= is_our_file(&file) || name.is_some_and(|name| is_our_function(&name));
        // C code with debug information, such as SQLite or the start of a thread in libc.
        frame.library |= !file.ends_with(".rs");
        frames.push(frame);
    });
    frames
}

/// The innermost frame of the program itself, or otherwise the innermost one that names its function
/// without a line, as in `sqlite3_step in libsqlite3.so.0`.
pub fn user_frame(frames: &[Frame]) -> Option<&Frame> {
    let own = frames.iter().find(|frame| !frame.library);
    let is_name = |place: &str| {
        place
            .split_once(" in ")
            .is_some_and(|(name, _)| !name.contains(':'))
    };
    own.or_else(|| frames.iter().find(|frame| is_name(&frame.place)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_file_is_never_taken_for_ours() {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let is_ours = |file: &str| is_our_file(crates.join(file).to_str().unwrap());
        assert!(is_ours("disk/fs/src/lib.rs"));
        assert!(is_ours("afterimage-fs-0.1.0/src/lib.rs"));
        assert!(is_ours("afterimage-disk-0.1.0/src/std_fs/mod.rs"));
        assert!(is_ours("disk/src/explore/own/store.rs"));
        assert!(!is_ours("walfs/src/lib.rs"));
        assert!(!is_our_file("/home/me/walfs/src/lib.rs"));
        assert!(!is_our_file("/home/me/fs/src/lib.rs"));
    }
}
