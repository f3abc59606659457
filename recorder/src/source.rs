//! Finds out where in its source code a program made a file operation.
//!
//! Until the recorder answers a FUSE request, the requesting thread is blocked in its system call.
//! A process that may debug it, such as its parent, can then read its stack. [`Sampler::sample`]
//! unwinds the stack and returns an ID for it. When the program has ended, [`Sampler::frames`]
//! resolves the stacks to names and lines.
//!
//! The functions of Python, Node and Java are not on that stack. `runtime` finds those. Nor is the
//! code that has given a job to tokio's pool, which `tasks` finds.
//!
//! Limitations:
//! - A function that ends by calling another (a tail call) has left the stack.
//! - Work handed to another thread pool than tokio's or Node's shows only the pool's thread.
//! - A Go program that was linked with `-s -w` has no names.
//! - aarch64 is unsupported. The kernel reports neither the frame pointer nor the link register of
//!   a blocked thread, so the caller of a system call's wrapper is unknown.

#![allow(clippy::disallowed_methods)] // It reads real programs, not the engine's files.

mod atomics;
mod depth;
mod exports;
mod known;
mod memory;
mod module;
mod names;
mod runtime;
mod tasks;
mod unwind;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, OnceLock};

pub use afterimage_disk::recording::user_frame;
pub use atomics::atomic_offsets;

use crate::lock;
use crate::recording::{Frame, Origin};
use memory::{Process, Registers, Thread};
use module::Modules;
use runtime::{Caller, Hook, Line, Reader};
use unwind::Site;

/// The size of the cache of threads and their open `/proc` files. It is cleared when it is full.
const THREADS_MAX: usize = 64;

/// Samples the stacks of blocked threads. One sampler serves a whole recording, from any thread.
#[derive(Debug)]
pub struct Sampler {
    threads: Mutex<BTreeMap<u32, Arc<Thread>>>,
    /// The binaries that the program has loaded.
    modules: Modules,
    /// The number of each distinct native stack.
    native_stacks: Mutex<BTreeMap<Vec<Site>, u32>>,
    /// Those that were sampled after the setup. Naming the others would read this tool's own binary.
    needed_stacks: Mutex<BTreeSet<u32>>,
    /// The ID of each distinct stack.
    stacks: Mutex<BTreeMap<Sample, u32>>,
    hook: OnceLock<Result<Hook, String>>,
    /// Why a runtime has no lines, by its process and name.
    without_lines: Mutex<BTreeMap<(u32, &'static str), String>>,
    sites: Mutex<BTreeMap<u32, u64>>,
    missed: Mutex<BTreeMap<String, u64>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Sample {
    native: u32,
    /// The frames of a runtime that led to the native stack.
    lines: Vec<Line>,
    /// The native stack that has asked for the thread's job.
    requester: Option<u32>,
}

impl Sampler {
    /// Binaries below `mount` are never read while sampling, because the recorder would wait for
    /// itself. A stack ends at their frames.
    pub fn new(mount: &Path) -> Sampler {
        // The mount point itself is not accessed, for the same reason.
        let parent = mount.parent().and_then(|dir| dir.canonicalize().ok());
        let mount = match (parent, mount.file_name()) {
            (Some(parent), Some(name)) => parent.join(name),
            _ => PathBuf::from(mount),
        };
        Sampler {
            threads: Mutex::default(),
            modules: Modules::new(mount),
            native_stacks: Mutex::default(),
            needed_stacks: Mutex::default(),
            stacks: Mutex::default(),
            hook: OnceLock::new(),
            without_lines: Mutex::default(),
            sites: Mutex::default(),
            missed: Mutex::default(),
        }
    }

    /// For a program with another root: pairs of a path that it sees and the same path here. The first
    /// pair that fits counts.
    pub fn translate_paths(&mut self, pairs: Vec<(PathBuf, PathBuf)>) {
        self.modules.translations = pairs;
    }

    /// Adds to a program's environment what its runtime needs to have lines. Call this when the
    /// user's own variables are set, and keep the sampler until the program has ended.
    pub(crate) fn prepare(&self, command: &mut Command) {
        // The setup has run without the hook, and its lines are not needed.
        lock(&self.without_lines).clear();
        lock(&self.needed_stacks).clear();
        if let Some(hook) = self.hook() {
            hook.add_to(command);
        }
    }

    fn hook(&self) -> Option<&Hook> {
        let new = || Hook::new().map_err(|error| format!("its hook can't be written: {error}"));
        self.hook.get_or_init(new).as_ref().ok()
    }

    /// The directory in which Node's hook creates files.
    pub(crate) fn hook_dir(&self) -> Option<&std::path::Path> {
        self.hook().map(Hook::dir)
    }

    /// For the report: which of the program's runtimes have no lines, and why.
    pub(crate) fn notes(&self) -> BTreeSet<String> {
        let note = |((_, name), why): (&(u32, &str), _)| format!("no lines of {name}: {why}");
        lock(&self.without_lines).iter().map(note).collect()
    }

    /// Returns the ID of the stack of thread `tid`, which is blocked in a system call. This takes a
    /// few microseconds, except when a binary's unwind tables must first be read.
    ///
    /// Call it before the request is answered, and hold no lock that answering another request
    /// needs. Reading memory waits while the program changes its memory maps, and that may wait for
    /// the recorder.
    pub fn sample(&self, tid: u32) -> Option<u32> {
        self.sample_in_namespace(tid, tid)
    }

    /// The same for a thread that knows itself as `own_tid`.
    pub fn sample_in_namespace(&self, tid: u32, own_tid: u32) -> Option<u32> {
        self.stack_id(tid, own_tid)
            .inspect_err(|why| *lock(&self.missed).entry(why.clone()).or_default() += 1)
            .ok()
    }

    /// A hash of the stack with this ID. Unlike the ID, it is the same in each run of a program.
    pub fn site(&self, id: u32) -> u64 {
        use std::hash::{DefaultHasher, Hash, Hasher};
        *lock(&self.sites).entry(id).or_insert_with(|| {
            let paths = self.modules.paths();
            // Whether the requester is found can depend on the timing.
            let Sample { native, lines, .. } = with_number(&self.stacks, id).unwrap_or_default();
            let mut hasher = DefaultHasher::new();
            // Generated code is at another address in each run, and so may be what is found above.
            for site in with_number(&self.native_stacks, native).unwrap_or_default() {
                let Site::Module { number, address } = site else {
                    break;
                };
                let name = paths.get(number as usize).map(|path| path.file_name());
                (name, address).hash(&mut hasher);
            }
            // Inlining decides how many more of them a provider finds.
            let own = lines.iter().filter_map(Line::identity);
            for line in own.take(runtime::OWN_FRAMES_MAX) {
                line.hash(&mut hasher);
            }
            hasher.finish()
        })
    }

    /// Why [`Sampler::sample`] returned `None`, and how often.
    pub fn missed(&self) -> BTreeMap<String, u64> {
        lock(&self.missed).clone()
    }

    /// The stacks, indexed by ID, each with its innermost frame first. Inlined functions have
    /// frames of their own.
    pub fn frames(&self) -> Vec<Vec<Frame>> {
        let stacks = by_number(&self.stacks);
        let (mut native, needed) = (
            by_number(&self.native_stacks),
            lock(&self.needed_stacks).clone(),
        );
        for (number, sites) in (0..).zip(&mut native) {
            if !needed.contains(&number) {
                sites.clear();
            }
        }
        let native = names::of(native, &self.modules);
        let dir = std::env::current_dir().unwrap_or_default();
        let frames = stacks.into_iter().map(|sample| {
            let outer = Vec::from_iter(sample.lines.iter().map(|line| line.to_frame(&dir)));
            let mut frames = native[sample.native as usize].clone();
            if let Some(request) = sample.requester.map(|number| &native[number as usize])
                && Origin(&frames).has_unknown_caller()
                && Origin(request).requesting_line().is_some()
            {
                frames.extend_from_slice(request);
            }
            // Native code that the user's script has called is a library to it.
            if outer.iter().any(|frame| !frame.library) {
                for frame in &mut frames {
                    frame.library = true;
                }
            }
            frames.extend(outer);
            frames
        });
        frames.collect()
    }

    fn stack_id(&self, tid: u32, own_tid: u32) -> Result<u32, String> {
        if !cfg!(target_arch = "x86_64") {
            return Err("they are only found on x86-64".into());
        }
        // Retry once, because the cached thread may be stale: `tid` was reused, or it called exec.
        for _ in 0..2 {
            let thread = self.thread(tid)?;
            if let Some((at, call)) = thread.blocked_at()?
                && let Some(native) = self.native_stack(&thread.process, at)
            {
                let caller = Caller {
                    pid: thread.process.pid,
                    tid: own_tid,
                    call,
                    hook: self.hook.get(),
                };
                let sample = Sample {
                    native,
                    lines: self.lines(&thread.process, &caller),
                    requester: self.requester(&thread.process, tid, at),
                };
                lock(&self.needed_stacks).extend([native].into_iter().chain(sample.requester));
                return Ok(number_of(&self.stacks, sample));
            }
            self.forget(&thread.process);
        }
        Err("a thread's memory could not be read".into())
    }

    fn native_stack(&self, process: &Process, at: Registers) -> Option<u32> {
        // A stack with the same registers and return addresses needs no second unwinding.
        if let Some(known) = lock(&process.known_stacks).find(process, at) {
            return Some(known);
        }
        let stack = unwind::stack(process, &self.modules, at)?;
        let number = number_of(&self.native_stacks, stack.sites);
        lock(&process.known_stacks).add(at, stack.returns, number);
        Some(number)
    }

    fn requester(&self, process: &Process, tid: u32, at: Registers) -> Option<u32> {
        // The main thread runs no job, but it may hold the handle of one.
        if tid == process.pid {
            return None;
        }
        let sites = tasks::requester(process, &Reader::new(process, &self.modules), at.sp)?;
        Some(number_of(&self.native_stacks, sites))
    }

    /// The frames that a runtime of the process has for the calling thread.
    fn lines(&self, process: &Process, caller: &Caller<'_>) -> Vec<Line> {
        let maps = process.maps();
        let mut memory = Reader::new(process, &self.modules);
        for runtime in runtime::among(|symbol| maps.export(symbol).is_some()) {
            let provider = lock(&process.providers)
                .entry(runtime.name)
                .or_insert_with(|| (runtime.attach)(&mut memory, &maps))
                .clone();
            let key = (process.pid, runtime.name);
            match provider.and_then(|provider| provider.frames(&mut memory, caller)) {
                Ok(lines) if lines.is_empty() => {}
                Ok(lines) => {
                    // It may have been starting when it had none.
                    lock(&self.without_lines).remove(&key);
                    return lines;
                }
                Err(why) => drop(lock(&self.without_lines).insert(key, why)),
            }
        }
        Vec::new()
    }

    fn thread(&self, tid: u32) -> Result<Arc<Thread>, String> {
        if let Some(thread) = lock(&self.threads).get(&tid) {
            return Ok(thread.clone());
        }
        let pid = memory::process_of(tid)?;
        let known = lock(&self.threads)
            .values()
            .find(|thread| thread.process.pid == pid)
            .map(|thread| thread.process.clone());
        let process = match known {
            Some(process) => process,
            None => Arc::new(Process::open(pid)?),
        };
        let thread = Arc::new(Thread::open(tid, process)?);
        let mut threads = lock(&self.threads);
        if threads.len() >= THREADS_MAX {
            threads.clear();
        }
        threads.insert(tid, thread.clone());
        Ok(thread)
    }

    fn forget(&self, process: &Arc<Process>) {
        lock(&self.threads).retain(|_, thread| !Arc::ptr_eq(&thread.process, process));
    }
}

/// Numbers distinct stacks in the order in which they first occur.
fn number_of<T: Ord>(numbers: &Mutex<BTreeMap<T, u32>>, stack: T) -> u32 {
    let mut numbers = lock(numbers);
    let next = u32::try_from(numbers.len()).expect("fewer stacks than fit in the memory");
    *numbers.entry(stack).or_insert(next)
}

fn with_number<T: Clone>(numbers: &Mutex<BTreeMap<T, u32>>, number: u32) -> Option<T> {
    let numbers = lock(numbers);
    let (stack, _) = numbers.iter().find(|(_, of)| **of == number)?;
    Some(stack.clone())
}

fn by_number<T: Clone>(numbers: &Mutex<BTreeMap<T, u32>>) -> Vec<T> {
    let mut all: Vec<_> = lock(numbers).clone().into_iter().collect();
    all.sort_unstable_by_key(|(_, number)| *number);
    all.into_iter().map(|(stack, _)| stack).collect()
}
