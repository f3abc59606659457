//! Looks at a thread that is stopped or blocked in a system call, the [`Caller`]: `/proc` shows its
//! open files, its memory and its working directory.

use std::cell::Cell;
use std::ffi::{CStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use libc::c_int;

use crate::sys;

const PAGE: u64 = 4096;

pub struct Caller {
    pub thread: u32,
    /// The kernel has refused access to the process, so that the call may be misunderstood.
    pub is_hidden: Cell<bool>,
}

/// The state of a descriptor.
#[derive(Clone, Copy)]
pub struct Opened {
    pub flags: c_int,
    pub position: u64,
}

/// A memory map.
pub struct Map {
    pub addresses: Range<u64>,
    pub offset: u64,
    pub is_shared: bool,
    pub is_writable: bool,
    /// Its device and inode. On overlayfs they may differ from those of `stat`.
    pub file: String,
}

impl Map {
    /// The part of the file that it shows.
    pub fn bytes(&self) -> Range<u64> {
        self.offset..self.offset + (self.addresses.end - self.addresses.start)
    }
}

impl Caller {
    pub fn new(thread: u32) -> Caller {
        let is_hidden = Cell::new(false);
        Caller { thread, is_hidden }
    }

    pub fn proc(&self, what: &str) -> PathBuf {
        format!("/proc/{}/{what}", self.thread).into()
    }

    /// For the result of an access to the caller's directory in `/proc`.
    fn seen<T>(&self, result: io::Result<T>) -> Option<T> {
        if result.as_ref().is_err_and(is_denied) && !self.is_ending() {
            self.is_hidden.set(true);
        }
        result.ok()
    }

    /// A thread that was killed in its call gives up its memory, and `/proc` then denies access too.
    fn is_ending(&self) -> bool {
        let sizes = fs::read(self.proc("statm"));
        sizes.map_or_else(|error| !is_denied(&error), |sizes| sizes.starts_with(b"0 "))
    }

    /// Brings `is_hidden` up to date for one who follows the links in the caller's directory.
    pub fn look_at_links(&self) {
        self.seen(self.proc("root").read_link());
    }

    /// The path under which this process finds what a descriptor, or `AT_FDCWD`, refers to.
    pub fn descriptor(&self, file: u64) -> PathBuf {
        match file as c_int {
            libc::AT_FDCWD => self.proc("cwd"),
            number => self.proc(&format!("fd/{number}")),
        }
    }

    pub fn metadata(&self, file: u64) -> Option<Metadata> {
        self.seen(fs::metadata(self.descriptor(file)))
    }

    pub fn opened(&self, file: u64) -> Option<Opened> {
        let mut text = [0; 128];
        let path = self.proc(&format!("fdinfo/{}", file as c_int));
        let len = self.seen(File::open(path).and_then(|mut info| info.read(&mut text)))?;
        let text = String::from_utf8_lossy(&text[..len]);
        let field = |name| text.lines().find_map(|line: &str| line.strip_prefix(name));
        Some(Opened {
            flags: c_int::from_str_radix(field("flags:")?.trim(), 8).ok()?,
            position: field("pos:")?.trim().parse().ok()?,
        })
    }

    /// Resolves the arguments of a call like `openat`: `dir` is a descriptor or `AT_FDCWD`, and
    /// `name` is the address of the path. An empty one stands for `dir` itself.
    pub fn path(&self, dir: u64, name: u64) -> Option<PathBuf> {
        Some(self.resolve(self.descriptor(dir), &self.string(name)?))
    }

    /// The path under which this process finds what the caller calls `name`, in `dir`.
    pub fn resolve(&self, dir: PathBuf, name: &Path) -> PathBuf {
        // These would lead to the tracer's own files.
        const OWN: [(&str, &str); 7] = [
            ("/proc/self", ""),
            ("/proc/thread-self", ""),
            ("/dev/fd", "fd"),
            ("/dev/stdin", "fd/0"),
            ("/dev/stdout", "fd/1"),
            ("/dev/stderr", "fd/2"),
            ("/", "root"),
        ];
        let own =
            |(start, is): &(&str, &str)| Some((self.proc(is), name.strip_prefix(start).ok()?));
        match OWN.iter().find_map(own).unwrap_or((dir, name)) {
            (dir, rest) if rest.as_os_str().is_empty() => dir,
            (dir, rest) => dir.join(rest),
        }
    }

    /// The name of the caller's program.
    pub fn program(&self) -> Option<String> {
        let program = fs::read_link(self.proc("exe")).ok()?;
        Some(program.file_name()?.to_string_lossy().into_owned())
    }

    pub fn read(&self, at: u64, to: &mut [u8]) -> Option<()> {
        if sys::read_memory(self.thread, at, to) {
            return Some(());
        }
        // Some sandboxes refuse the faster call.
        let memory = self.seen(File::open(self.proc("mem")))?;
        memory.read_exact_at(to, at).ok()
    }

    pub fn set_words(&self, at: u64, words: &[u64]) -> io::Result<()> {
        let memory = File::options().write(true).open(self.proc("mem"))?;
        let bytes = Vec::from_iter(words.iter().flat_map(|word| word.to_ne_bytes()));
        memory.write_all_at(&bytes, at)
    }

    pub fn words(&self, at: u64, count: usize) -> Option<Vec<u64>> {
        let mut words = vec![[0; 8]; count];
        self.read(at, words.as_flattened_mut())?;
        Some(words.into_iter().map(u64::from_ne_bytes).collect())
    }

    pub fn word(&self, at: u64) -> Option<u64> {
        self.words(at, 1)?.pop()
    }

    /// The total length of an array of `struct iovec`.
    pub fn vectors_len(&self, at: u64, count: u64) -> Option<u64> {
        let count = count.min(libc::UIO_MAXIOV as u64) as usize;
        let words = self.words(at, 2 * count)?;
        let mut lengths = words.into_iter().skip(1).step_by(2);
        lengths.try_fold(0, u64::checked_add)
    }

    pub fn string(&self, mut at: u64) -> Option<PathBuf> {
        let (mut bytes, mut buffer) = (Vec::new(), [0; 256]);
        while bytes.len() < libc::PATH_MAX as usize {
            // The next page may not be mapped.
            let len = buffer.len().min((PAGE - at % PAGE) as usize);
            let piece = &mut buffer[..len];
            self.read(at, piece)?;
            at += len as u64;
            if let Ok(end) = CStr::from_bytes_until_nul(piece) {
                bytes.extend_from_slice(end.to_bytes());
                return Some(OsString::from_vec(bytes).into());
            }
            bytes.extend_from_slice(piece);
        }
        None
    }

    /// The shared maps that have some of these addresses, cut to them.
    pub fn shared_maps(&self, at: u64, len: u64) -> Option<Vec<Map>> {
        let within = at..at.saturating_add(len);
        let maps = self.maps_in("maps", &within)?;
        // A shared map of a file that was opened read-only is private to the kernel, and `msync`
        // does nothing for it. Only the slower file shows that.
        if maps.iter().all(|map| map.is_writable) {
            return Some(maps);
        }
        self.maps_in("smaps", &within)
    }

    /// The link in `/proc` of a shared or private map of a deleted file with this inode number.
    pub fn map_of_inode(&self, inode: u64) -> Option<PathBuf> {
        let (text, end) = (fs::read(self.proc("maps")).ok()?, format!(" {inode}"));
        let text = String::from_utf8_lossy(&text);
        let deleted = text.lines().filter(|line| line.ends_with(" (deleted)"));
        let map = deleted
            .filter_map(parse_map)
            .find(|map| map.file.ends_with(&end))?;
        let Range { start, end } = map.addresses;
        Some(self.proc(&format!("map_files/{start:x}-{end:x}")))
    }

    fn maps_in(&self, file: &str, within: &Range<u64>) -> Option<Vec<Map>> {
        let text = self.seen(fs::read(self.proc(file)))?;
        let mut maps: Vec<Map> = Vec::new();
        for line in String::from_utf8_lossy(&text).lines() {
            match (line.strip_prefix("VmFlags:"), maps.last_mut()) {
                (Some(flags), Some(map)) => map.is_shared = flags.contains(" sh"),
                _ => maps.extend(parse_map(line)),
            }
        }
        for map in &mut maps {
            let start = map.addresses.start.max(within.start);
            map.offset = map.offset.wrapping_add(start - map.addresses.start);
            map.addresses = start..map.addresses.end.min(within.end);
        }
        maps.retain(|map| map.is_shared && !map.addresses.is_empty());
        Some(maps)
    }
}

fn is_denied(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied
}

/// A line is `START-END MODE OFFSET DEVICE INODE PATH`.
pub fn parse_map(line: &str) -> Option<Map> {
    let hex = |word| u64::from_str_radix(word, 16).ok();
    let mut words = line.split(' ');
    let (start, end) = words.next()?.split_once('-')?;
    let mode = words.next()?;
    Some(Map {
        addresses: hex(start)?..hex(end)?,
        offset: hex(words.next()?)?,
        is_shared: mode.ends_with('s'),
        is_writable: mode.contains('w'),
        file: format!("{} {}", words.next()?, words.next()?),
    })
}
