//! Looks up the system call in which the thread behind a FUSE request is blocked.

use std::io;

/// How often to look until a thread is blocked. It sends its request before it goes to sleep.
const TRIES: u32 = 1000;

pub struct Syscall {
    pub number: i64,
    pub arguments: Vec<u64>,
}

#[allow(clippy::disallowed_methods)] // About a process, not a file of its own.
pub fn blocked_in(thread: u32) -> io::Result<Syscall> {
    for _ in 0..TRIES {
        let line = std::fs::read_to_string(format!("/proc/{thread}/syscall"))?;
        let mut words = line.split_whitespace();
        if let Some(number) = words.next().and_then(|word| word.parse().ok()) {
            let hex = |word: &str| u64::from_str_radix(word.trim_start_matches("0x"), 16).ok();
            let arguments = words.map_while(hex).collect();
            return Ok(Syscall { number, arguments });
        }
        std::thread::yield_now();
    }
    Err(io::Error::other("the thread did not stop running"))
}
