//! Looks up in `/proc` what the thread behind a FUSE request is doing.
#![allow(clippy::disallowed_methods)] // About a process, not a file of its own.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::{lock, sys};

/// A thread sends its request before it goes to sleep, and may be preempted in between.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The most files that are kept open. Opening one costs more than reading it.
const OPEN_MAX: usize = 64;

pub struct Threads {
    proc: PathBuf,
    open: Mutex<BTreeMap<(u32, &'static str), Arc<File>>>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Syscall {
    pub number: i64,
    pub arguments: [u64; 6],
}

pub enum Activity {
    Call(Syscall),
    /// The thread belongs to the kernel, and carries out a request of io_uring or AIO.
    Worker,
    Unknown(io::Error),
}

impl Threads {
    pub fn new(proc: impl Into<PathBuf>) -> Threads {
        Threads {
            proc: proc.into(),
            open: Mutex::default(),
        }
    }

    /// Call this before the thread's request is answered.
    pub fn activity(&self, thread: u32) -> Activity {
        match self.blocked_in(thread) {
            Ok(call) => Activity::Call(call),
            Err(_) if self.is_worker(thread) => Activity::Worker,
            Err(error) => Activity::Unknown(error),
        }
    }

    fn blocked_in(&self, thread: u32) -> io::Result<Syscall> {
        let deadline = sys::now() + BLOCK_TIMEOUT;
        loop {
            let line = self.read_start(thread, "syscall")?;
            if !line.starts_with("running") {
                return parse_call(&line)
                    .ok_or_else(|| io::Error::other("the thread is in no system call"));
            }
            if sys::now() > deadline {
                return Err(io::Error::other("the thread did not stop running"));
            }
            std::thread::yield_now();
        }
    }

    /// A container does not show the kernel's threads, so an invisible thread counts as a worker.
    fn is_worker(&self, thread: u32) -> bool {
        const PF_IO_WORKER: u32 = 0x10;
        const PF_KTHREAD: u32 = 0x20_0000;
        const FLAGS_AFTER_NAME: usize = 6;
        let flags = self.read_start(thread, "stat").ok().and_then(|stat| {
            let mut fields = stat.rsplit_once(") ")?.1.split(' ');
            fields.nth(FLAGS_AFTER_NAME)?.parse::<u32>().ok()
        });
        flags.is_none_or(|flags| flags & (PF_IO_WORKER | PF_KTHREAD) != 0)
    }

    /// How many `write` calls the thread has finished. Not every kernel counts them.
    pub fn finished_writes(&self, thread: u32) -> Option<u64> {
        self.field(thread, "io", "syscw:")
    }

    pub fn process(&self, thread: u32) -> Option<u32> {
        self.field(thread, "status", "Tgid:")?.try_into().ok()
    }

    pub fn maps(&self, thread: u32) -> io::Result<String> {
        let maps = std::fs::read(self.path(thread, "maps"))?;
        Ok(String::from_utf8_lossy(&maps).into_owned())
    }

    fn field(&self, thread: u32, file: &'static str, name: &str) -> Option<u64> {
        let text = self.read_start(thread, file).ok()?;
        let value = text.lines().find_map(|line| line.strip_prefix(name))?;
        value.trim().parse().ok()
    }

    fn read_start(&self, thread: u32, name: &'static str) -> io::Result<String> {
        let read = |file: &File| -> io::Result<String> {
            let mut text = [0; 256];
            let len = file.read_at(&mut text, 0)?;
            Ok(String::from_utf8_lossy(&text[..len]).into_owned())
        };
        // A read may block, so the lock is released first.
        let known = lock(&self.open).get(&(thread, name)).cloned();
        // After an error the file is opened again: the ID may belong to a new thread now.
        if let Some(Ok(text)) = known.as_deref().map(read) {
            return Ok(text);
        }
        let file = File::open(self.path(thread, name))?;
        let text = read(&file)?;
        let mut open = lock(&self.open);
        if open.len() >= OPEN_MAX {
            open.clear();
        }
        open.insert((thread, name), Arc::new(file));
        Ok(text)
    }

    fn path(&self, thread: u32, name: &str) -> PathBuf {
        self.proc.join(format!("{thread}/task/{thread}/{name}"))
    }
}

/// The line is `NUMBER ARGUMENT.. SP PC`. A worker shows the call that created it, without a PC.
fn parse_call(line: &str) -> Option<Syscall> {
    let mut words = line.split_ascii_whitespace();
    let number = words.next()?.parse().ok()?;
    let mut values = [0; 8];
    for value in &mut values {
        *value = u64::from_str_radix(words.next()?.strip_prefix("0x")?, 16).ok()?;
    }
    let [arguments @ .., _, pc] = values;
    (pc != 0).then_some(Syscall { number, arguments })
}
