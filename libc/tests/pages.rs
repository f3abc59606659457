//! Writes, maps and syncs the pages of a file, and small programs that are made of those steps.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use libc::*;

pub const PAGE: usize = 4096;
pub const RW: c_int = PROT_READ | PROT_WRITE;

pub fn open(path: &Path, flags: c_int) -> File {
    let writes = flags & O_ACCMODE == O_RDWR;
    File::options()
        .read(true)
        .write(writes)
        .custom_flags(flags)
        .open(path)
        .unwrap()
}

/// Three durable pages of zeros. They are written one by one, so that each has its own dirty bit.
pub fn create(path: &Path) -> File {
    let mut file = open(path, O_RDWR | O_CREAT);
    (0..3).for_each(|_| file.write_all(&[0; PAGE]).unwrap());
    file.sync_all().unwrap();
    open(path.parent().unwrap(), O_RDONLY).sync_all().unwrap();
    file
}

pub fn put(file: &File, page: usize, byte: u8) -> &File {
    file.write_all_at(&[byte], (page * PAGE) as u64).unwrap();
    file
}

pub fn put_with_flags(file: &File, page: usize, mut byte: u8, flags: c_int) {
    let (iov_base, at) = ((&raw mut byte).cast(), (page * PAGE) as i64);
    // SAFETY: it gets one buffer of one byte.
    let written = unsafe {
        pwritev2(
            file.as_raw_fd(),
            &iovec {
                iov_base,
                iov_len: 1,
            },
            1,
            at,
            flags,
        )
    };
    assert_eq!(written, 1);
}

/// A map of a whole file.
pub struct Map {
    pub start: *mut c_void,
    pub len: usize,
}

impl Map {
    pub fn new(file: &File, access: c_int, flags: c_int) -> Map {
        let len = file.metadata().unwrap().len() as usize;
        // SAFETY: the kernel chooses a free address.
        let start = unsafe {
            mmap(
                std::ptr::null_mut(),
                len,
                access,
                flags,
                file.as_raw_fd(),
                0,
            )
        };
        assert_ne!(start, MAP_FAILED);
        Map { start, len }
    }

    pub fn shared(path: &Path) -> Map {
        Map::new(&open(path, O_RDWR), RW, MAP_SHARED)
    }

    pub fn page(&self, page: usize) -> *mut c_void {
        assert!(page * PAGE < self.len);
        self.start.wrapping_byte_add(page * PAGE)
    }

    pub fn store(&self, page: usize, byte: u8) -> &Map {
        // SAFETY: the page is mapped.
        unsafe { self.page(page).cast::<u8>().write_volatile(byte) };
        self
    }

    pub fn sync(&self, page: usize, len: usize, flags: c_int) -> bool {
        // SAFETY: it changes no memory.
        unsafe { msync(self.page(page), len, flags) == 0 }
    }
}

impl Drop for Map {
    fn drop(&mut self) {
        // SAFETY: nothing uses the map afterwards.
        unsafe { munmap(self.start, self.len) };
    }
}

/// A name, whether the program is durable, and the program. It puts a 7 into page 0 of a file that
/// `create` has made.
pub type Program = (&'static str, bool, fn(&Path));

#[rustfmt::skip]
pub const PROGRAMS: [Program; 16] = [
    ("fdatasync", true, |f| written(f).sync_data().unwrap()),
    ("O_DSYNC", true, |f| _ = put(&open(f, O_RDWR | O_DSYNC), 0, 7)),
    ("RWF_DSYNC", true, |f| put_with_flags(&open(f, O_RDWR), 0, 7, RWF_DSYNC)),
    ("RWF_DSYNC elsewhere", false, |f| put_with_flags(&written(f), 2, 1, RWF_DSYNC)),
    ("msync", true, |f| _ = Map::shared(f).store(0, 7).sync(0, 1, MS_SYNC)),
    ("msync elsewhere", false, |f| _ = Map::shared(f).store(0, 7).store(2, 1).sync(2, 1, MS_SYNC)),
    ("MS_ASYNC", false, |f| _ = Map::shared(f).store(0, 7).sync(0, 1, MS_ASYNC)),
    ("both flags", false, |f| assert!(!Map::shared(f).store(0, 7).sync(0, 1, MS_SYNC | MS_ASYNC))),
    ("unaligned msync", false, msync_unaligned),
    ("O_PATH", false, sync_through_path),
    ("made writable", true, store_after_mprotect),
    ("munmap", false, |f| _ = Map::shared(f).store(0, 7)),
    ("private map", false, |f| write_and_msync(f, O_RDWR, RW, MAP_PRIVATE)),
    ("read-only descriptor", false, |f| write_and_msync(f, O_RDONLY, PROT_READ, MAP_SHARED)),
    ("read-only map", true, |f| write_and_msync(f, O_RDWR, PROT_READ, MAP_SHARED)),
    ("two files", true, msync_two_files),
];

fn written(path: &Path) -> File {
    let file = open(path, O_RDWR);
    put(&file, 0, 7);
    file
}

fn write_and_msync(path: &Path, mode: c_int, access: c_int, flags: c_int) {
    written(path);
    assert!(Map::new(&open(path, mode), access, flags).sync(0, PAGE, MS_SYNC));
}

fn msync_unaligned(path: &Path) {
    let map = Map::shared(path);
    // SAFETY: it changes no memory.
    assert_eq!(
        unsafe { msync(map.store(0, 7).start.wrapping_byte_add(4), 1, MS_SYNC) },
        -1
    );
}

fn sync_through_path(path: &Path) {
    written(path);
    open(path, O_PATH).sync_all().unwrap_err();
}

fn store_after_mprotect(path: &Path) {
    let file = open(path, O_RDWR);
    let map = Map::new(&file, PROT_READ, MAP_SHARED);
    // SAFETY: it changes only our own map.
    assert_eq!(unsafe { mprotect(map.start, map.len, RW) }, 0);
    map.store(0, 7);
    file.sync_data().unwrap();
}

fn msync_two_files(path: &Path) {
    let map = Map::new(&create(&path.with_file_name("other")), RW, MAP_SHARED);
    let (file, flags) = (open(path, O_RDWR), MAP_SHARED | MAP_FIXED);
    // SAFETY: it replaces a page of our own map.
    unsafe { mmap(map.page(1), PAGE, RW, flags, file.as_raw_fd(), 0) };
    assert!(map.store(1, 7).sync(0, 2 * PAGE, MS_SYNC));
}
