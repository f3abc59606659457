//! Writes a stopped process as an ELF core file. Linux can't do that here: its `core_pattern` belongs
//! to the host, and a dump would end the process.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytemuck::cast_slice;

use crate::tracee::{Registers, Tracee, words_of};

const PAGE: u64 = 4096;
const CHUNK_PAGES: u64 = 256;
const HEADER_BYTES: u64 = 64;
const SEGMENT_BYTES: u64 = 56;
const NT_FILE: i32 = 0x4649_4c45;
/// In an entry of `pagemap`: the page is in memory or swapped out.
const IS_IN_USE: u64 = 3 << 62;

pub struct Image<'a> {
    /// Any thread of the process that has not ended.
    pub reader: Tracee,
    /// This and the threads' IDs are those that the program sees.
    pub id: u64,
    /// A debugger begins in the first one.
    pub threads: Vec<(u64, Registers)>,
    /// The signal that has killed the process, or 0.
    pub signal: i32,
    pub auxv: &'a [[u64; 2]],
}

/// One entry of `/proc/ID/smaps`.
struct Map {
    start: u64,
    end: u64,
    /// `PF_R`, `PF_W` and `PF_X`.
    flags: u32,
    offset: u64,
    /// Its file, if a debugger finds the same one on the host.
    host_file: Option<PathBuf>,
    /// It has no file, so each page that was never touched has zeros.
    is_anonymous: bool,
    /// Some page differs from the file.
    is_changed: bool,
}

impl Map {
    /// `START-END MODE OFFSET DEVICE INODE PATH`. `None` for any other line.
    fn parse(line: &[u8]) -> Option<Map> {
        let mut words = line.splitn(6, |byte| *byte == b' ');
        let mut word = || str::from_utf8(words.next()?).ok();
        let hex = |word| u64::from_str_radix(word, 16).ok();
        let ((start, end), mode, offset) = (word()?.split_once('-')?, word()?, word()?);
        let (_device, inode): (_, u64) = (word()?, word()?.parse().ok()?);
        let path = Path::new(OsStr::from_bytes(words.next()?.trim_ascii_start()));
        let is_on_host = inode != 0 && path.metadata().is_ok_and(|it| it.ino() == inode);
        let flags = [('r', libc::PF_R), ('w', libc::PF_W), ('x', libc::PF_X)];
        let flags = flags.iter().filter(|(letter, _)| mode.contains(*letter));
        Some(Map {
            start: hex(start)?,
            end: hex(end)?,
            flags: flags.map(|(_, flag)| flag).sum(),
            offset: hex(offset)?,
            host_file: is_on_host.then(|| path.to_owned()),
            is_anonymous: inode == 0,
            is_changed: false,
        })
    }

    /// How much of it the core has. A binary's first page has its build ID.
    fn saved_bytes(&self) -> u64 {
        let is_reserved = self.flags == 0;
        match self.host_file {
            _ if self.is_changed => self.end - self.start,
            None if !is_reserved && !self.is_anonymous => self.end - self.start,
            Some(_) if !is_reserved && self.offset == 0 => PAGE,
            _ => 0,
        }
    }
}

impl Image<'_> {
    fn in_proc(&self, name: &str) -> PathBuf {
        Path::new("/proc")
            .join(self.reader.0.to_string())
            .join(name)
    }

    /// Returns the path of the program.
    pub fn write(&self, path: &Path) -> io::Result<PathBuf> {
        let maps = self.maps()?;
        let notes = self.notes(&maps)?;
        let count = u16::try_from(maps.len() + 1).ok().filter(|it| *it < 0xffff);
        let count = count.ok_or_else(|| io::Error::other("the process has too many maps"))?;
        let notes_at = HEADER_BYTES + u64::from(count) * SEGMENT_BYTES;
        let notes_bytes = notes.len() as u64;
        let mut front = header(count);
        front.extend(segment(
            libc::PT_NOTE,
            0,
            [notes_at, 0, 0, notes_bytes, 0, 4],
        ));

        let mut options = File::options();
        let options = options.write(true).create(true).truncate(true).mode(0o600);
        let core = options.open(path)?;
        let memory = File::open(self.in_proc("mem"))?;
        let pages = File::open(self.in_proc("pagemap"))?;
        let mut at = (notes_at + notes_bytes).next_multiple_of(PAGE);
        for map in &maps {
            let written = copy(map, &memory, &pages, &core, at)?;
            // A debugger takes the rest from the map's file if it has that, and otherwise shows zeros.
            let saved = map
                .host_file
                .as_ref()
                .map_or(written, |_| map.saved_bytes());
            let place = [at, map.start, 0, saved, map.end - map.start, PAGE];
            front.extend(segment(libc::PT_LOAD, map.flags, place));
            at += saved;
        }
        front.extend(notes);
        core.write_all_at(&front, 0)?;
        core.set_len(at)?;
        fs::read_link(self.in_proc("exe"))
    }

    fn maps(&self) -> io::Result<Vec<Map>> {
        let mut maps: Vec<Map> = Vec::new();
        for line in fs::read(self.in_proc("smaps"))?.split(|byte| *byte == b'\n') {
            let private = [&b"Anonymous:"[..], b"Swap:"].map(|name| line.strip_prefix(name));
            match (private.into_iter().flatten().next(), maps.last_mut()) {
                (Some(amount), Some(map)) => map.is_changed |= amount.trim_ascii() != b"0 kB",
                _ => maps.extend(Map::parse(line)),
            }
        }
        Ok(maps)
    }

    fn notes(&self, maps: &[Map]) -> io::Result<Vec<u8>> {
        let mut notes = Vec::new();
        for (id, registers) in &self.threads {
            // `struct elf_prstatus`
            let mut status = [0; 336];
            put(&mut status, 12, &self.signal.to_le_bytes());
            put(&mut status, 32, &(*id as u32).to_le_bytes());
            put(&mut status, 112, cast_slice(&words_of(*registers)));
            add_note(&mut notes, libc::NT_PRSTATUS, &status);
        }
        // `struct elf_prpsinfo`
        let mut info = [0; 136];
        let mut command = fs::read(self.in_proc("cmdline"))?;
        command.truncate(79);
        for byte in command.iter_mut().filter(|byte| **byte == 0) {
            *byte = b' ';
        }
        put(&mut info, 24, &(self.id as u32).to_le_bytes());
        put(&mut info, 56, command.trim_ascii_end());
        add_note(&mut notes, libc::NT_PRPSINFO, &info);
        add_note(&mut notes, libc::NT_AUXV, cast_slice(self.auxv));

        let (mut ranges, mut names) = (Vec::new(), Vec::new());
        for map in maps {
            if let Some(path) = &map.host_file {
                ranges.push([map.start, map.end, map.offset / PAGE]);
                names.extend(path.as_os_str().as_bytes().iter().chain(&[0]));
            }
        }
        let head = [ranges.len() as u64, PAGE];
        let files = [cast_slice(&head), cast_slice(&ranges), &names[..]].concat();
        add_note(&mut notes, NT_FILE, &files);
        Ok(notes)
    }
}

/// Copies a map to `at` in the core, and leaves holes for its zeros. Returns the length without the
/// zeros at its end: a database may map gigabytes of a small file.
fn copy(map: &Map, memory: &File, pages: &File, core: &File, at: u64) -> io::Result<u64> {
    let mut written = 0;
    let mut buffer = vec![0; (CHUNK_PAGES * PAGE) as usize];
    for done in (0..map.saved_bytes()).step_by(buffer.len()) {
        let (address, len) = (map.start + done, map.saved_bytes() - done);
        let chunk = &mut buffer[..len.min(CHUNK_PAGES * PAGE) as usize];
        // A runtime may reserve gigabytes for its heap, and use little of that.
        if map.is_anonymous {
            let entries = &mut [0_u64; CHUNK_PAGES as usize][..chunk.len() / PAGE as usize];
            pages.read_exact_at(bytemuck::cast_slice_mut(entries), address / PAGE * 8)?;
            if entries.iter().all(|entry| entry & IS_IN_USE == 0) {
                continue;
            }
        }
        let read = match memory.read_at(chunk, address) {
            // The map goes on after the end of its file.
            Err(error) if error.raw_os_error() == Some(libc::EIO) => break,
            read => read?,
        };
        let offsets = (at + done..).step_by(PAGE as usize);
        for (page, offset) in chunk[..read].chunks(PAGE as usize).zip(offsets) {
            if page != [0; PAGE as usize] {
                core.write_all_at(page, offset)?;
                written = offset + PAGE - at;
            }
        }
    }
    Ok(written)
}

/// `Elf64_Ehdr`
fn header(segments: u16) -> Vec<u8> {
    let mut header = vec![0; HEADER_BYTES as usize];
    put(&mut header, 0, b"\x7fELF\x02\x01\x01");
    put(
        &mut header,
        16,
        cast_slice(&[libc::ET_CORE, libc::EM_X86_64, 1]),
    );
    put(&mut header, 32, &HEADER_BYTES.to_le_bytes());
    let sizes = [HEADER_BYTES as u16, SEGMENT_BYTES as u16, segments];
    put(&mut header, 52, cast_slice(&sizes));
    header
}

/// `Elf64_Phdr`. `place` has the offset, two addresses, the sizes in the file and in memory, and the alignment.
fn segment(kind: u32, flags: u32, place: [u64; 6]) -> Vec<u8> {
    [cast_slice::<_, u8>(&[kind, flags]), cast_slice(&place)].concat()
}

fn add_note(notes: &mut Vec<u8>, kind: i32, content: &[u8]) {
    notes.extend(cast_slice::<_, u8>(&[5, content.len() as i32, kind]));
    notes.extend(b"CORE\0\0\0\0");
    notes.extend(content);
    notes.resize(notes.len().next_multiple_of(4), 0);
}

fn put(to: &mut [u8], at: usize, bytes: &[u8]) {
    to[at..at + bytes.len()].copy_from_slice(bytes);
}
