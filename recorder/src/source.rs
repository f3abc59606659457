//! Finds out where in its source code a program made a file operation.
//!
//! Until the recorder answers a FUSE request, the requesting thread is blocked in its system call.
//! A process that may debug it, such as its parent, can then read its stack. [`Sampler::sample`]
//! unwinds the stack and returns an ID for it. When the program has ended, [`Sampler::frames`]
//! resolves the stacks to names and lines.
//!
//! Limitations:
//! - A function that ends by calling another (a tail call) has left the stack.
//! - Work handed to a thread pool shows the pool's thread, not the code that asked.
//! - Python has functions and files, without lines, from 3.12 on and only with
//!   `PYTHONPERFSUPPORT=1`; Node has lines with `--perf-basic-prof
//!   --interpreted-frames-native-stack`.
//! - A Go program that was linked with `-s -w` has no names.
//! - aarch64 is unsupported. The kernel reports neither the frame pointer nor the link register of
//!   a blocked thread, so the caller of a system call's wrapper is unknown.

#![allow(clippy::disallowed_methods)] // It reads real programs, not the engine's files.

mod depth;
mod known;
mod memory;
mod module;
mod names;
mod unwind;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

pub use afterimage_disk::explain::user_frame;

use crate::lock;
use crate::recording::Frame;
use memory::{Process, Thread};
use module::Modules;
use unwind::Site;

/// The size of the cache of threads and their open `/proc` files. It is cleared when it is full.
const THREADS_MAX: usize = 64;

/// Samples the stacks of blocked threads. One sampler serves a whole recording, from any thread.
#[derive(Debug)]
pub struct Sampler {
    threads: Mutex<BTreeMap<u32, Arc<Thread>>>,
    /// The binaries that the program has loaded.
    modules: Modules,
    /// The ID of each distinct stack.
    stacks: Mutex<BTreeMap<Vec<Site>, u32>>,
    sites: Mutex<BTreeMap<u32, u64>>,
    missed: Mutex<BTreeMap<String, u64>>,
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
            stacks: Mutex::default(),
            sites: Mutex::default(),
            missed: Mutex::default(),
        }
    }

    /// Returns the ID of the stack of thread `tid`, which is blocked in a system call. This takes a
    /// few microseconds, except when a binary's unwind tables must first be read.
    ///
    /// Call it before the request is answered, and hold no lock that answering another request
    /// needs. Reading memory waits while the program changes its memory maps, and that may wait for
    /// the recorder.
    pub fn sample(&self, tid: u32) -> Option<u32> {
        self.stack_id(tid)
            .inspect_err(|why| *lock(&self.missed).entry(why.clone()).or_default() += 1)
            .ok()
    }

    /// A hash of the stack with this ID. Unlike the ID, it is the same in each run of a program.
    pub fn site(&self, id: u32) -> u64 {
        use std::hash::{DefaultHasher, Hash, Hasher};
        *lock(&self.sites).entry(id).or_insert_with(|| {
            let (paths, stacks) = (self.modules.paths(), lock(&self.stacks));
            let sites = stacks.iter().find(|(_, of)| **of == id);
            let mut hasher = DefaultHasher::new();
            // Generated code is at another address in each run.
            for site in sites.into_iter().flat_map(|(sites, _)| sites) {
                if let Site::Module { number, address } = site {
                    let name = paths.get(*number as usize).map(|path| path.file_name());
                    (name, address).hash(&mut hasher);
                }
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
        let stacks = lock(&self.stacks).clone();
        let mut by_id: Vec<_> = stacks.into_iter().map(|(sites, n)| (n, sites)).collect();
        by_id.sort_unstable();
        let sites = by_id.into_iter().map(|(_, sites)| sites).collect();
        names::of(sites, &self.modules.paths())
    }

    fn stack_id(&self, tid: u32) -> Result<u32, String> {
        if !cfg!(target_arch = "x86_64") {
            return Err("they are only found on x86-64".into());
        }
        // Retry once, because the cached thread may be stale: `tid` was reused, or it called exec.
        for _ in 0..2 {
            let thread = self.thread(tid)?;
            if let Some(at) = thread.blocked_at()? {
                let process = &*thread.process;
                // A stack with the same registers and return addresses needs no second unwinding.
                let known = lock(&process.known_stacks).find(process, at);
                if let Some(id) = known {
                    return Ok(id);
                }
                if let Some(stack) = unwind::stack(process, &self.modules, at) {
                    let id = self.id_of(stack.sites);
                    lock(&process.known_stacks).add(at, stack.returns, id);
                    return Ok(id);
                }
            }
            self.forget(&thread.process);
        }
        Err("a thread's memory could not be read".into())
    }

    fn id_of(&self, sites: Vec<Site>) -> u32 {
        let mut stacks = lock(&self.stacks);
        let next = u32::try_from(stacks.len()).expect("fewer stacks than fit in the memory");
        *stacks.entry(sites).or_insert(next)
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
