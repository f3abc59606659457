//! Puts breakpoints on the atomic instructions of a process's program and libraries, and removes them.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io, mem};

use afterimage_recorder::source::atomic_offsets;
use afterimage_syscalls::parse_map;

use crate::tracee::{Stop, Tracee};

pub const BREAKPOINT: u8 = 0xCC;
const PAGE_BYTES: u64 = 4096;

/// The path in the machine, the inode, the length and the time of the last change.
type BinaryId = (String, u64, u64, i64);

/// For each address, the byte that the breakpoint has replaced.
#[derive(Clone)]
pub struct Breakpoints(BTreeMap<u64, u8>);

impl Breakpoints {
    /// All threads of the process must be stopped.
    pub fn insert(thread: Tracee) -> io::Result<Breakpoints> {
        let maps = fs::read(thread.caller().proc("maps"))?;
        let mut addresses = Vec::new();
        for line in String::from_utf8_lossy(&maps).lines() {
            if let (Some(map), Some(path_at)) = (parse_map(line), line.find('/'))
                && line[..path_at].contains(" r-xp ")
            {
                let offsets = offsets_in(thread, &line[path_at..]);
                let mapped = offsets.iter().filter(|it| map.bytes().contains(it));
                addresses.extend(mapped.map(|offset| map.addresses.start + (offset - map.offset)));
            }
        }
        let mut originals = Vec::new();
        edit_code(thread, &addresses, |at, byte| {
            originals.push((at, mem::replace(byte, BREAKPOINT)));
        })?;
        Ok(Breakpoints(originals.into_iter().collect()))
    }

    pub fn remove(self, thread: Tracee) -> io::Result<()> {
        let addresses = Vec::from_iter(self.0.keys().copied());
        edit_code(thread, &addresses, |at, byte| {
            // Another library may have taken the place of one that was unloaded.
            if *byte == BREAKPOINT {
                *byte = self.0[&at];
            }
        })
    }

    /// The thread has trapped. If a breakpoint is the cause, this moves the thread back to its instruction,
    /// and returns that address.
    pub fn rewind(&self, thread: Tracee) -> io::Result<Option<u64>> {
        let mut registers = thread.registers()?;
        registers.rip = registers.rip.wrapping_sub(1);
        if !self.0.contains_key(&registers.rip) {
            return Ok(None);
        }
        thread.set_registers(registers)?;
        Ok(Some(registers.rip))
    }

    /// Executes the instruction under the breakpoint `at`. Returns another stop than the end of the step, such
    /// as a fault.
    pub fn step_over(&self, thread: Tracee, at: u64) -> io::Result<Option<Stop>> {
        set_byte(thread, at, self.0[&at])?;
        let stop = loop {
            // The tracer's search for a spin may have left an interruption pending.
            match thread.step(0)? {
                Stop::Interrupted if thread.registers()?.rip == at => {}
                stop => break stop,
            }
        };
        set_byte(thread, at, BREAKPOINT)?;
        Ok((stop != Stop::Signal(libc::SIGTRAP)).then_some(stop))
    }
}

/// Changes the bytes at these ascending addresses, a page at a time. Those that are no longer mapped are left out.
fn edit_code(
    thread: Tracee,
    addresses: &[u64],
    mut edit: impl FnMut(u64, &mut u8),
) -> io::Result<()> {
    // Only this file lets a tracer write more than a word of code.
    let path = thread.caller().proc("mem");
    let code = fs::File::options().write(true).open(path)?;
    let mut buffer = [0; PAGE_BYTES as usize];
    for in_page in addresses.chunk_by(|one, other| one / PAGE_BYTES == other / PAGE_BYTES) {
        let (first, last) = (in_page[0], in_page[in_page.len() - 1]);
        let bytes = &mut buffer[..=(last - first) as usize];
        if thread.memory().read(first, bytes).is_ok() {
            for at in in_page {
                edit(*at, &mut bytes[(at - first) as usize]);
            }
            code.write_all_at(bytes, first)?;
        }
    }
    Ok(())
}

/// An aligned word never reaches into the next page.
fn set_byte(thread: Tracee, at: u64, byte: u8) -> io::Result<()> {
    let mut word: [u8; 8] = thread.memory().get(at & !7)?;
    word[(at & 7) as usize] = byte;
    thread.poke(at & !7, u64::from_le_bytes(word))
}

/// A file that is deleted, or that is no binary, has none. Decoding a large binary takes seconds.
fn offsets_in(thread: Tracee, path: &str) -> Arc<[u64]> {
    static KNOWN: Mutex<BTreeMap<BinaryId, Arc<[u64]>>> = Mutex::new(BTreeMap::new());
    let on_host = thread.caller().proc(&format!("root{path}"));
    let Ok(file) = fs::metadata(&on_host) else {
        return Arc::default();
    };
    let id = (path.to_owned(), file.ino(), file.len(), file.mtime());
    let scan = |path: &Path| atomic_offsets(path).unwrap_or_default().into();
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    known.entry(id).or_insert_with(|| scan(&on_host)).clone()
}
