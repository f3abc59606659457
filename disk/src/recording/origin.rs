//! Chooses the frames of a call stack that a report shows. A stored [`Frame`] says only whether it
//! is library code, so the kind of library is told from the text that `place.rs` gave it.

use super::place::{is_runtime, is_start_up};
use super::pools::{is_of_pool, is_shared_crate};
use super::{Frame, Recording};

/// The place of an operation that a pool has made, if the stack does not show who has asked for it.
pub const UNKNOWN_CALLER: &str = "an unknown caller of a thread pool";

#[derive(Clone, Copy, PartialEq)]
enum Code {
    OwnLine,
    /// A line of a dependency, such as a package in `site-packages`.
    PackageLine,
    /// A function of a binary without debug information.
    Function,
    /// It tells call sites apart, but says nothing to a reader.
    Address,
    /// A script that an installer has generated to start a package.
    Launcher,
    /// A standard library, an interpreter, a thread pool, start-up code, or ours.
    Runtime,
}

fn code_of(frame: &Frame) -> Code {
    // The frames of a Python extension tell the steps of its store apart.
    let is_system = |module: &str| {
        is_runtime(module) && !module.contains(".cpython-") || module == "preload.so"
    };
    let (head, tail) = (frame.place.rsplit_once(" in ")).unwrap_or((&frame.place, ""));
    if let Some((module, _)) = head.split_once("+0x") {
        let is_system = is_system(module);
        return if is_system {
            Code::Runtime
        } else {
            Code::Address
        };
    }
    match head.rsplit_once(':') {
        _ if is_of_pool(frame) => Code::Runtime,
        Some((file, _)) if frame.library && is_package(file) => Code::PackageLine,
        Some(_) if frame.library => Code::Runtime,
        Some((file, _)) if tail == "<module>" && is_launcher(file) => Code::Launcher,
        Some((file, _)) if is_start_up(file, tail) => Code::Runtime,
        Some(_) => Code::OwnLine,
        None if is_system(tail) || is_start_up("", head) => Code::Runtime,
        None if frame.library && is_shared_crate(tail) => Code::Runtime,
        None if frame.library => Code::Address,
        None => Code::Function,
    }
}

fn is_package(file: &str) -> bool {
    let top = file.split('/').next().unwrap_or_default();
    match file.rsplit('.').next().unwrap_or_default() {
        "py" | "js" | "cjs" | "mjs" | "ts" => {
            let is_standard = ["lib/python3", "lib64/python3", "node:"];
            !top.is_empty() && !is_standard.iter().any(|part| file.contains(part))
        }
        // The directory of a published crate has its version.
        "rs" => {
            let ours = ["afterimage-", "backtrace-"];
            top.contains('-') && top.contains('.') && !ours.iter().any(|it| top.starts_with(it))
        }
        "go" => file.contains("@v") && !file.contains("/toolchain@") || file.contains("/vendor/"),
        _ => false,
    }
}

fn is_launcher(file: &str) -> bool {
    file.rsplit('/').nth(1) == Some("bin") && !file.ends_with(".py")
}

/// Where in a program an operation came from.
#[derive(Clone, Copy)]
pub struct Origin<'a>(pub &'a [Frame]);

impl<'a> Origin<'a> {
    pub fn of(recording: &'a Recording, stack: Option<u32>) -> Self {
        let frames = stack.and_then(|stack| recording.stacks.get(stack as usize));
        Origin(frames.map_or(&[], Vec::as_slice))
    }

    pub(crate) fn of_event(recording: &'a Recording, event: usize) -> Self {
        Self::of(recording, recording.events[event].stack)
    }

    fn innermost(self, code: Code) -> Option<usize> {
        self.0.iter().position(|frame| code_of(frame) == code)
    }

    fn best(self) -> Option<usize> {
        use Code::{Function, Launcher, OwnLine, PackageLine};
        let mut codes = [OwnLine, PackageLine, Launcher, Function].into_iter();
        codes.find_map(|code| self.innermost(code))
    }

    /// Whether a pool has made the operation, and no frame tells for whom.
    pub fn has_unknown_caller(self) -> bool {
        self.best().is_none() && self.0.iter().any(is_of_pool)
    }

    /// The user's innermost line, or else that of a dependency, or else the name of a function, or else
    /// [`UNKNOWN_CALLER`] for the work of a pool.
    pub fn place(self) -> Option<&'a str> {
        let known = self.best().map(|best| &*self.0[best].place);
        known.or_else(|| self.has_unknown_caller().then_some(UNKNOWN_CALLER))
    }

    /// The user's innermost line, if it has led to this very call. A line that only runs an executor has not: any
    /// task can be above it.
    pub fn own_line(self) -> Option<&'a str> {
        let line = self.innermost(Code::OwnLine)?;
        (!self.calls_below(line, &["block_on"])).then_some(&self.0[line].place)
    }

    /// [`Origin::own_line`], if this is the stack of a call that gives a job to tokio's pool.
    pub fn requesting_line(self) -> Option<&'a str> {
        const SPAWNERS: [&str; 3] = ["spawn_task", "spawn_blocking", "spawn_mandatory_blocking"];
        // These jobs are the workers of the runtime, which run the tasks of others.
        const LAUNCHERS: [&str; 2] = ["launch", "block_in_place"];
        let line = self.innermost(Code::OwnLine)?;
        (self.own_line())
            .filter(|_| self.calls_below(line, &SPAWNERS) && !self.calls_below(line, &LAUNCHERS))
    }

    /// Whether the frame at `outer` has called one of these functions. A frame without a line begins with its function.
    fn calls_below(self, outer: usize, functions: &[&str]) -> bool {
        let mut words = self.0[..outer].iter().flat_map(|it| it.place.split(' '));
        words.any(|word| functions.contains(&word))
    }

    /// [`Origin::place`], and the line of the dependency that it has called.
    pub(crate) fn describe(self) -> Option<String> {
        let (place, called) = (self.place()?, self.innermost(Code::PackageLine));
        let starts_thread = |frame: &Frame| frame.place.ends_with(" in thread_start");
        // The dependency may be a pool that `pools.rs` does not know, or only pass the call on to one.
        let is_on_its_own = called.is_some()
            && called == self.best()
            && (self.0.iter()).any(|frame| is_of_pool(frame) || starts_thread(frame));
        Some(match called.filter(|_| called < self.best()) {
            Some(called) => format!("{place}, through {}", self.0[called].place),
            None if is_on_its_own => format!("{place}, for an unknown caller"),
            None => place.to_owned(),
        })
    }

    /// [`Origin::place`], and the innermost line of the first and the last dependency on the way. A
    /// store's thread mostly waits within a channel or a lock of another crate.
    pub(crate) fn describe_packages(self) -> Option<String> {
        let own = self.innermost(Code::OwnLine);
        let inner = self.0[..own.unwrap_or(self.0.len())].iter();
        let mut lines = Vec::from_iter(
            inner
                .filter(|it| code_of(it) == Code::PackageLine)
                .map(|it| &*it.place),
        );
        lines.dedup_by_key(|place| place.split('/').next());
        let [last, .., first] = lines[..] else {
            return self.describe();
        };
        Some(match own {
            Some(own) => format!("{}, through {first} and {last}", self.0[own].place),
            None => format!("{first}, through {last}"),
        })
    }

    pub(crate) fn has_line(self) -> bool {
        self.best() != self.innermost(Code::Function)
    }

    /// All calls that led to the operation. Those within a runtime vary with its buffers.
    pub(crate) fn calls(self) -> Vec<&'a str> {
        let frames = self.0.iter().filter(|it| code_of(it) != Code::Runtime);
        frames.map(|frame| &*frame.place).collect()
    }

    /// The calls up to [`Origin::place`]. Empty if no stack was recorded.
    pub(crate) fn call_site(self) -> Vec<&'a str> {
        Origin(&self.0[..self.best().map_or(self.0.len(), |best| best + 1)]).calls()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Frames are separated by `|`. Those of libraries begin with `~`, and the expected one ends
    /// with `!`.
    #[test]
    fn the_place_is_never_in_a_runtime_in_start_up_code_or_in_ours() {
        for stack in [
            "~write in libc.so.6|~box.py:5 in put|p.py:3 in <module>!",
            "~/usr/lib/python3.11/json/a.py:1 in dump|~tidy.py:2 in f!|~<frozen runpy>:88 in run",
            "~black/__init__.py:9 in main!|/venv/bin/black:8 in <module>",
            "~write in libc.so.6|bin/tool:8 in <module>!",
            "~node:fs:20 in writeSync|~yarn/lib/cli.js:7!",
            "~std/src/fs.rs:1 in write|~sled-0.34.7/src/lib.rs:2 in put!|main in kv",
            "~os/file.go:1 in Write|~go.etcd.io/bbolt@v1.3.6/db.go:2 in write!",
            "~libsqlite3.so.0+0x12|sqlite3_step in libsqlite3.so.0!|_start in sqlite3",
            "renameat2 in preload.so|~sed+0x7a|__libc_start_main in sed|_start in sed",
            "~sed+0x7a|../sysdeps/x86_64/elf/start.S:103 in _start",
            "../sysdeps/unix/sysv/linux/write.c:26 in __libc_write|save in p!|crt/crt1.c:9 in _start_c",
            "fileops.c:1 in _IO_new_file_write|p.c:3 in run!|pthread_create.c:4 in start_thread",
            "def.py:3 in _start!",
            "~backtrace-0.3.1/src/a.rs:1 in trace|~afterimage-disk-0.1.1/src/b.rs:2 in write",
            "~syscall/asm_linux_amd64.s:35 in Syscall6|~FileOutputStream.java:3 in write",
        ] {
            let expected = stack.split('|').position(|place| place.ends_with('!'));
            assert_eq!(Origin(&frames_of(stack)).best(), expected, "{stack}");
        }
    }

    #[test]
    fn the_work_of_a_pool_has_an_unknown_caller() {
        for stack in [
            "~std/src/fs.rs:1 in write|~tokio-1.55.1/src/fs/write.rs:2 in write|__rust_try in kv",
            "~tokio-1.55.1/src/fs/write.rs:2 in write|~tracing-0.1.44/src/instrument.rs:3 in poll",
            "~sync_all in std|~poll in tokio|~__rust_try in kv|~thread_start in std",
            "~std/src/fs.rs:1 in rename|~async-fs-2.1.0/src/lib.rs:2|~blocking-1.6.0-rc.1/src/lib.rs:3",
            "~fsync in libc.so.6|~/usr/lib/python3.13/concurrent/futures/thread.py:58 in run",
            "~fsync in libc.so.6|~c++/14/future:1437 in operator()",
        ] {
            let frames = frames_of(stack);
            let described = Origin(&frames).describe();
            assert_eq!(described.as_deref(), Some(UNKNOWN_CALLER), "{stack}");
            // Such a stack is the same for all callers, so it must not merge their findings.
            assert_eq!(Origin(&frames).call_site(), [""; 0], "{stack}");
        }
        for (stack, expected) in [
            ("~write in libc.so.6|~sed+0x7a", None),
            (
                "src/a.rs:1 in job|~rayon-core-1.13.0/src/job.rs:2",
                Some("src/a.rs:1 in job"),
            ),
            (
                "~new-pool-0.1.0/src/a.rs:1 in run|~std/src/sys/thread/unix.rs:2 in thread_start",
                Some("new-pool-0.1.0/src/a.rs:1 in run, for an unknown caller"),
            ),
        ] {
            assert_eq!(Origin(&frames_of(stack)).describe().as_deref(), expected);
        }
    }

    #[test]
    fn a_line_that_only_starts_or_runs_tokio_has_requested_nothing() {
        for (inner, is_request) in [
            ("~spawn_blocking in tokio|~asyncify in tokio", true),
            ("~spawn_blocking in tokio|~launch in tokio", false),
            (
                "~spawn_task in tokio|~dep-1.0.0/a.rs:1|~block_on in tokio",
                false,
            ),
            ("~unlock in std", false),
        ] {
            let frames = frames_of(&format!("{inner}|src/a.rs:1 in f|~block_on in tokio"));
            let expected = is_request.then_some("src/a.rs:1 in f");
            assert_eq!(Origin(&frames).requesting_line(), expected, "{inner}");
        }
    }

    fn frames_of(stack: &str) -> Vec<Frame> {
        Vec::from_iter(stack.split('|').map(|place| Frame {
            place: place.trim_matches(['~', '!']).to_owned(),
            library: place.starts_with('~'),
        }))
    }
}
