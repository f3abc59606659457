//! Makes one sync fail in any of the compared log libraries, by replacing libc's `fsync` and
//! `fdatasync`. The child process that runs the library calls `arm`; its parent calls `revert`.
//!
//! After a failed sync the kernel marks the pages clean although the disk does not have them.
//! [`Lost`] notes these pages. To imitate a restart of the machine, it restores the old content of
//! those that were not written again.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use crate::log::{Result, lock};

const PAGE: usize = 4 << 10;

/// `None` until `arm`: syncs just pass through.
static WATCH: Mutex<Option<Watch>> = Mutex::new(None);

struct Watch {
    /// The sync that fails is one of a file that contains these bytes.
    marker: Vec<u8>,
    /// The file in which to save the [`Lost`] pages; `None`: syncs are only counted.
    lost: Option<PathBuf>,
    fired: bool,
    syncs: u64,
    /// Each file as it was synced last.
    durable: BTreeMap<PathBuf, Vec<u8>>,
}

/// Starts counting the syncs of files that contain `marker`. If `lost` is given, the first one
/// fails, and the pages that it loses are saved in that file.
pub fn arm(marker: &[u8], lost: Option<&Path>) {
    *lock(&WATCH) = Some(Watch {
        marker: marker.to_vec(),
        lost: lost.map(Path::to_owned),
        fired: false,
        syncs: 0,
        durable: BTreeMap::new(),
    });
}

/// The number of syncs since `arm`, failed or not, of files that contain the marker.
pub fn syncs() -> u64 {
    let watch = lock(&WATCH);
    watch.as_ref().map_or(0, |watch| watch.syncs)
}

/// Whether this sync fails. If so, saves the lost pages. If not, notes the content as durable.
fn fails(fd: c_int) -> bool {
    let mut watch = lock(&WATCH);
    let Some(watch) = watch.as_mut() else {
        return false;
    };
    let Ok(path) = fs::read_link(format!("/proc/self/fd/{fd}")) else {
        return false;
    };
    let Ok(now) = fs::read(&path) else {
        return false; // a directory
    };
    let is_marked = holds(&now, &watch.marker);
    watch.syncs += u64::from(is_marked);
    let is_first_marked = is_marked && !watch.fired;
    let Some(to) = watch.lost.as_ref().filter(|_| is_first_marked) else {
        watch.durable.insert(path, now);
        return false;
    };
    watch.fired = true;
    let before = watch.durable.remove(&path).unwrap_or_default();
    let lost = Lost::between(path, &before, &now);
    lost.write(to).expect("the lost pages are noted");
    true
}

/// Whether some page holds the marker. Most pages are all zeros, and are skipped for speed.
fn holds(bytes: &[u8], marker: &[u8]) -> bool {
    let mut pages = bytes
        .chunks(PAGE)
        .filter(|page| **page != [0; PAGE][..page.len()]);
    pages.any(|page| page.windows(marker.len()).any(|w| w == marker))
}

macro_rules! replace_in_libc {
    ($name:ident, $number:ident) => {
        #[unsafe(no_mangle)]
        extern "C" fn $name(fd: c_int) -> c_int {
            // SAFETY: as libc does it; `errno` is this thread's own.
            unsafe {
                if fails(fd) {
                    *libc::__errno_location() = libc::EIO;
                    return -1;
                }
                libc::syscall(libc::$number, fd) as c_int
            }
        }
    };
}

replace_in_libc!(fsync, SYS_fsync);
replace_in_libc!(fdatasync, SYS_fdatasync);

/// The pages of one file that a failed sync did not write.
pub struct Lost {
    path: PathBuf,
    pages: Vec<Page>,
}

struct Page {
    offset: usize,
    on_disk: Vec<u8>,
    cached: Vec<u8>,
}

impl Lost {
    fn between(path: PathBuf, before: &[u8], now: &[u8]) -> Self {
        let page_of = |bytes: &[u8], at: usize| {
            let end = bytes.len().min(at + PAGE);
            let mut page = bytes.get(at..end).unwrap_or_default().to_vec();
            page.resize(PAGE, 0);
            page
        };
        let pages = (0..now.len())
            .step_by(PAGE)
            .map(|offset| Page {
                offset,
                on_disk: page_of(before, offset),
                cached: page_of(now, offset),
            })
            .filter(|page| page.on_disk != page.cached)
            .collect();
        Lost { path, pages }
    }

    fn write(&self, to: &Path) -> Result<()> {
        let mut file = fs::File::create(to)?;
        writeln!(file, "{}", self.path.display())?;
        for page in &self.pages {
            file.write_all(&(page.offset as u64).to_le_bytes())?;
            file.write_all(&page.on_disk)?;
            file.write_all(&page.cached)?;
        }
        Ok(())
    }

    pub fn read(from: &Path) -> Result<Self> {
        let bytes = fs::read(from)?;
        let end = bytes.iter().position(|&b| b == b'\n').ok_or("no path")?;
        let path = str::from_utf8(&bytes[..end])?.into();
        let mut pages = Vec::new();
        for record in bytes[end + 1..].as_chunks::<{ 8 + 2 * PAGE }>().0 {
            pages.push(Page {
                offset: u64::from_le_bytes(record[..8].try_into()?) as usize,
                on_disk: record[8..8 + PAGE].to_vec(),
                cached: record[8 + PAGE..].to_vec(),
            });
        }
        Ok(Lost { path, pages })
    }

    /// Imitates a restart: pages that were not written since get their old content back. Returns
    /// their number.
    pub fn revert(&self) -> Result<usize> {
        let mut bytes = fs::read(&self.path)?;
        let mut reverted = 0;
        for page in &self.pages {
            let len = PAGE.min(bytes.len().saturating_sub(page.offset));
            if len > 0 && bytes[page.offset..][..len] == page.cached[..len] {
                bytes[page.offset..][..len].copy_from_slice(&page.on_disk[..len]);
                reverted += 1;
            }
        }
        fs::write(&self.path, bytes)?;
        Ok(reverted)
    }
}
