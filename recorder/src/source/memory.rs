//! Reads a recorded program's registers and memory from `/proc`. The recorder needs them to unwind
//! the stack of a thread that is blocked in a file operation on the FUSE mount.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex};

use procfs_core::FromRead;
use procfs_core::process::{MMPermissions, MMapPath, MemoryMap, MemoryMaps, Status};
use rustix::io::Errno;

use super::known::KnownStacks;
use super::lock;
use super::module::{Module, Modules};
use super::runtime::Attached;
use crate::sys;

/// How many times to poll until a thread is blocked. It sends its FUSE request before it goes to
/// sleep, so it may still be running for a moment.
const TRIES: u32 = 1000;

#[derive(Debug)]
pub(super) struct Thread {
    syscall: File,
    pub process: Arc<Process>,
}

/// Where a thread is blocked: the stack pointer, and the instruction after the call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Registers {
    pub sp: u64,
    pub pc: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct SystemCall {
    pub number: u64,
    pub arguments: [u64; 6],
}

#[derive(Debug)]
pub(super) struct Process {
    pub pid: u32,
    /// `/proc/PID/mem`. It reads as empty after an `exec`; `source.rs` then opens the process anew.
    mem: File,
    maps: Mutex<Arc<Maps>>,
    pub known_stacks: Mutex<KnownStacks>,
    /// By the name of the runtime.
    pub providers: Mutex<BTreeMap<&'static str, Attached>>,
}

#[derive(Debug, Default)]
pub(super) struct Maps {
    /// Sorted by address.
    all: Vec<Map>,
    /// The addresses of the symbols that `runtime.rs` asks for.
    exports: BTreeMap<&'static str, u64>,
    /// A cache: whether a code address follows a call instruction, as a return address does.
    pub follows_call: Mutex<BTreeMap<u64, bool>>,
}

/// A range of addresses: one line of `/proc/PID/maps`.
#[derive(Debug)]
pub(super) struct Map {
    pub from: u64,
    pub to: u64,
    pub holds: Holds,
}

#[derive(Debug)]
pub(super) enum Holds {
    /// Instructions of a binary, and what to subtract from an address to get the one in the file.
    Code(Arc<Module>, u64),
    /// Instructions that were generated while the program ran.
    Generated,
    /// Anything else, including a binary that can't be read.
    Data,
    /// A file of the mount. Reading it could send a FUSE request to the recorder itself.
    Mounted,
}

pub(super) fn process_of(tid: u32) -> Result<u32, String> {
    let status = Status::from_file(format!("/proc/{tid}/status")).map_err(unreadable)?;
    Ok(status.tgid.cast_unsigned())
}

fn unreadable(error: impl Display) -> String {
    format!("a thread's stack could not be read: {error}")
}

impl Thread {
    pub fn open(tid: u32, process: Arc<Process>) -> Result<Thread, String> {
        let syscall = File::open(format!("/proc/{tid}/syscall")).map_err(unreadable)?;
        Ok(Thread { syscall, process })
    }

    /// Where the thread is blocked. If it is still running, polls up to `TRIES` times.
    /// `None`: the thread has ended. Its id may have been reused.
    pub fn blocked_at(&self) -> Result<Option<(Registers, SystemCall)>, String> {
        let mut text = [0; 256];
        for _ in 0..TRIES {
            let len = match self.syscall.read_at(&mut text, 0) {
                Ok(len) => len,
                Err(error) if Errno::from_io_error(&error) == Some(Errno::SRCH) => {
                    return Ok(None);
                }
                Err(error) => return Err(unreadable(error)),
            };
            match parse(&text[..len]) {
                Some(at) => return Ok(Some(at)),
                None if text.starts_with(b"running") => std::thread::yield_now(),
                None => return Err("a thread was not in a system call".into()),
            }
        }
        Err("a thread did not stop running".into())
    }
}

/// Parses `/proc/TID/syscall`: `NUMBER ARGUMENT.. SP PC`. `None` outside a system call (number -1):
/// the thread may be in a page fault, which holds a lock that reading its memory needs.
fn parse(text: &[u8]) -> Option<(Registers, SystemCall)> {
    let mut words = str::from_utf8(text).ok()?.trim_end().split(' ');
    let number = words.next()?.parse().ok()?;
    let mut values = [0; 8];
    for value in &mut values {
        *value = u64::from_str_radix(words.next()?.strip_prefix("0x")?, 16).ok()?;
    }
    let [arguments @ .., sp, pc] = values;
    Some((Registers { sp, pc }, SystemCall { number, arguments }))
}

impl Process {
    pub fn open(pid: u32) -> Result<Process, String> {
        let mem = File::open(format!("/proc/{pid}/mem")).map_err(unreadable)?;
        Ok(Process {
            pid,
            mem,
            maps: Mutex::default(),
            known_stacks: Mutex::default(),
            providers: Mutex::default(),
        })
    }

    /// The memory maps as `read_maps` last read them.
    pub fn maps(&self) -> Arc<Maps> {
        lock(&self.maps).clone()
    }

    pub fn read_maps(&self, modules: &Modules) -> Arc<Maps> {
        // A process that has ended has no maps.
        let maps = MemoryMaps::from_file(format!("/proc/{}/maps", self.pid));
        let all = Vec::from_iter(maps.iter().flatten().map(|map| Map::new(map, modules)));
        let mut exports = BTreeMap::new();
        // The executable comes first, and its copy of a library's variable is the one in use.
        for map in all.iter().rev() {
            if let Holds::Code(module, bias) = &map.holds {
                let symbols = module.exports.iter();
                exports.extend(symbols.map(|(name, at)| (*name, at.wrapping_add(*bias))));
            }
        }
        let maps = Arc::new(Maps {
            all,
            exports,
            follows_call: Mutex::default(),
        });
        *lock(&self.maps) = maps.clone();
        maps
    }

    /// Fills `to`, or returns false. The caller must know that `at` is not in a file of the mount.
    pub fn read_exact(&self, at: u64, to: &mut [u8]) -> bool {
        // The direct call is faster, but containers may forbid it.
        sys::read_memory(self.pid, at, to) || self.mem.read_exact_at(to, at).is_ok()
    }

    /// Reads at most up to the end of one map, and never from the mount.
    pub fn read<'a>(&self, maps: &Maps, at: u64, to: &'a mut [u8]) -> &'a [u8] {
        let Some(map) = maps.at(at) else {
            return &[];
        };
        if matches!(map.holds, Holds::Mounted) {
            return &[];
        }
        let len = usize::try_from(map.to - at).map_or(to.len(), |len| len.min(to.len()));
        let len = self.mem.read_at(&mut to[..len], at).unwrap_or(0);
        &to[..len]
    }
}

impl Maps {
    pub fn export(&self, symbol: &str) -> Option<u64> {
        self.exports.get(symbol).copied()
    }

    pub fn holds(&self, address: u64) -> Option<&Holds> {
        self.at(address).map(|map| &map.holds)
    }

    pub fn at(&self, address: u64) -> Option<&Map> {
        let n = self.all.partition_point(|map| map.to <= address);
        self.all.get(n).filter(|map| map.from <= address)
    }
}

impl Map {
    fn new(map: &MemoryMap, modules: &Modules) -> Map {
        let (from, to) = map.address;
        let is_executable = map.perms.contains(MMPermissions::EXECUTE);
        let holds = match &map.pathname {
            MMapPath::Path(path) if modules.is_mounted(path) => Holds::Mounted,
            MMapPath::Path(path) if is_executable && path.is_absolute() => {
                let module = path.to_str().and_then(|path| modules.open(path));
                let found = module.and_then(|m| Some((m.address(map.offset)?, m)));
                found.map_or(Holds::Data, |(address, module)| {
                    Holds::Code(module, from.wrapping_sub(address))
                })
            }
            MMapPath::Anonymous if is_executable => Holds::Generated,
            _ => Holds::Data,
        };
        Map { from, to, holds }
    }
}
