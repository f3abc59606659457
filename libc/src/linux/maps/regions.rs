//! Where the mirrors are mapped. The kernel is asked, because a raw `munmap` or `mremap` meets no hook.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use libc::*;

const NAME_PREFIX: &str = "afterimage-mirror-";

/// Names the memory file of a mirror, and so shows in the kernel's list of maps.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct MirrorId {
    pub device: u32,
    pub inode: u64,
}

impl MirrorId {
    pub fn name(self) -> String {
        format!("{NAME_PREFIX}{:08x}-{:x}", self.device, self.inode)
    }

    fn parse(text: &str) -> Option<Self> {
        let name = text.strip_suffix(" (deleted)")?.rsplit_once(NAME_PREFIX)?.1;
        let (device, inode) = name.split_once('-')?;
        Some(MirrorId {
            device: hex(device)? as u32,
            inode: hex(inode)?,
        })
    }
}

fn hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

/// One map of a mirror, or a part with a protection of its own.
pub(in crate::linux) struct Region {
    pub(super) mirror: MirrorId,
    pub(super) addresses: Range<u64>,
    pub(super) offset: u64,
    pub(super) access: c_int,
    pub(super) is_shared: bool,
}

impl Region {
    pub fn overlapping(addresses: &Range<u64>) -> io::Result<Vec<Self>> {
        Self::matching(|it| !overlap(&it.addresses, addresses).is_empty())
    }

    pub(super) fn of(mirror: MirrorId) -> io::Result<Vec<Self>> {
        Self::matching(|it| it.mirror == mirror)
    }

    /// Only the result is allocated, because the list of all maps differs between the runs of a
    /// scheduled process, and its heap must not.
    #[allow(clippy::disallowed_methods, reason = "it is the kernel's own file")]
    fn matching(is_wanted: impl Fn(&Self) -> bool) -> io::Result<Vec<Self>> {
        let (list, mut regions) = (File::open("/proc/self/maps")?, Vec::<Self>::new());
        let (mut buffer, mut kept, mut position) = ([0; 2048], 0, 0);
        while let read @ 1.. = list.read_at(&mut buffer[kept..], position)? {
            position += read as u64;
            let (mut start, end) = (0, kept + read);
            while let Some(len) = buffer[start..end].iter().position(|byte| *byte == b'\n') {
                regions.extend(Self::parse(&buffer[start..start + len]).filter(&is_wanted));
                start += len + 1;
            }
            buffer.copy_within(start..end, 0);
            // A line that fills the buffer is too long to be that of a mirror.
            kept = (end - start) % buffer.len();
        }
        // The kernel may repeat a line if another thread changes its maps meanwhile.
        regions.dedup_by_key(|it| it.addresses.start);
        Ok(regions)
    }

    fn parse(line: &[u8]) -> Option<Self> {
        let line = str::from_utf8(line).ok()?;
        let (mirror, mut fields) = (MirrorId::parse(line)?, line.split(' '));
        let ((start, end), letters) = (fields.next()?.split_once('-')?, fields.next()?);
        let rights = letters.bytes().zip([PROT_READ, PROT_WRITE, PROT_EXEC]);
        Some(Region {
            mirror,
            addresses: hex(start)?..hex(end)?,
            offset: hex(fields.next()?)?,
            access: rights.filter(|it| it.0 != b'-').map(|it| it.1).sum(),
            is_shared: letters.ends_with('s'),
        })
    }

    /// Whether the mirror is still mapped at exactly these addresses.
    pub(super) fn is_intact(&self) -> bool {
        let Range { start, end } = self.addresses;
        let file = std::fs::read_link(format!("/proc/self/map_files/{start:x}-{end:x}"));
        file.is_ok_and(|file| file.to_str().and_then(MirrorId::parse) == Some(self.mirror))
    }

    /// Whether it is a shared map of a writable descriptor, whatever its protection is now.
    pub(super) fn can_change_file(&self) -> bool {
        let Range { start, end } = self.addresses;
        // SAFETY: the region never has fewer rights than it had.
        let protect = |access| unsafe { mprotect(start as _, (end - start) as usize, access) == 0 };
        self.is_shared
            && (self.access & PROT_WRITE != 0
                || protect(self.access | PROT_WRITE) && protect(self.access))
    }

    /// The bytes of the file that the region has at these addresses, which must overlap it.
    pub(super) fn bytes_at(&self, addresses: &Range<u64>) -> Range<u64> {
        let Range { start, end } = overlap(&self.addresses, addresses);
        start - self.addresses.start + self.offset..end - self.addresses.start + self.offset
    }

    /// `None` if the region has none of these bytes of the file.
    pub(super) fn addresses_of(&self, bytes: &Range<u64>) -> Option<Range<u64>> {
        let Range { start, end } = overlap(&self.bytes_at(&self.addresses), bytes);
        let address = |offset| offset - self.offset + self.addresses.start;
        (start < end).then(|| address(start)..address(end))
    }
}

fn overlap(a: &Range<u64>, b: &Range<u64>) -> Range<u64> {
    a.start.max(b.start)..a.end.min(b.end)
}
