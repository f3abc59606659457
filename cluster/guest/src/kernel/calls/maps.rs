//! Shared memory maps of the files in the data directory.

use std::os::unix::fs::MetadataExt;
use std::{fs, io, mem};

use afterimage_disk::fs::SyncMode;
use afterimage_syscalls::{Call, Map};
use libc::*;
use rustix::io::Errno;

use super::{Handled, SUCCESS, require};
use crate::data_dir::{MappedFile, MappedPage, PAGE, open_whatever_the_mode, own_path};
use crate::interface::Event;
use crate::kernel::{Kernel, State, System};
use crate::tracee::Tracee;

pub(super) fn shared_maps(thread: Tracee, address: u64, len: u64) -> io::Result<Vec<Map>> {
    let maps = thread.caller().shared_maps(address, len);
    maps.ok_or_else(|| io::Error::other("the memory maps can't be read"))
}

impl System {
    pub fn flush_maps(&mut self) -> io::Result<()> {
        self.data.try_write_back()
    }
}

impl Kernel<'_> {
    pub(super) fn map_shared(&mut self, Call { number, args }: Call) -> Handled {
        let [_, _, access, flags, descriptor, _] = args;
        require(flags as c_int & MAP_HUGETLB == 0, Errno::NOMEM)?;
        let is_writable = access as c_int & PROT_WRITE != 0;
        let is_anonymous = flags as c_int & MAP_ANONYMOUS != 0;
        self.process().has_shared_maps |= is_writable || is_anonymous;
        if is_anonymous {
            return Ok(State::Continues);
        }
        let Some(data) = self.data_file(descriptor) else {
            return self.map_outside(Call { number, args });
        };
        // A map through a read-only descriptor can't become writable, and `msync` ignores it.
        let opened = self.opened(descriptor)?;
        if !opened.is_writable() {
            return Ok(State::Continues);
        }
        // The new map may replace one whose pages are watched.
        self.system.data.collect_watched_stores();
        let address = self.real(number, args)?;
        let (thread, process) = (self.tracee(), self.thread().process);
        let (watch, start) = (&mut self.system.data.watch, address.cast_unsigned());
        watch.forget_range(process, start..start + args[1]);
        watch.prepare(thread, process);
        self.release_deleted_maps()?;
        let real = open_whatever_the_mode(&opened.path())?;
        let entry = self.system.data.mapped.entry(real.metadata()?.ino());
        let mapped = entry.or_insert_with(|| MappedFile::new(data.file.clone(), real));
        mapped.file = data.file.clone();
        mapped.was_writable |= is_writable;
        self.watch_unsaved_pages()?;
        Ok(State::Returns(address))
    }

    /// `mprotect` with `PROT_WRITE`.
    pub(super) fn make_writable(&mut self, Call { number, args }: Call) -> Handled {
        let needs_look = |mapped: &MappedFile| {
            !mapped.was_writable || !mapped.file.pages_of_failed_syncs().is_empty()
        };
        if !self.system.data.mapped.values().any(needs_look) {
            return Ok(State::Continues);
        }
        // A call that fails may have changed the beginning of its range.
        let result = self.real(number, args);
        for (inode, map) in self.maps_on_disk(self.tracee(), args[0], args[1])? {
            if map.is_writable
                && let Some(mapped) = self.system.data.mapped.get_mut(&inode)
            {
                mapped.was_writable = true;
                self.process().has_shared_maps = true;
            }
        }
        self.watch_unsaved_pages()?;
        result.and(SUCCESS)
    }

    pub(super) fn sync_memory(&mut self, Call { number, args }: Call) -> Handled {
        let [address, len, flags, ..] = args;
        // Without `MS_SYNC`, the real kernel only checks the arguments.
        if flags as c_int & MS_SYNC == 0 {
            return Ok(State::Continues);
        }
        let has_valid_flags = flags as c_int & !(MS_SYNC | MS_INVALIDATE) == 0;
        require(has_valid_flags && address % PAGE as u64 == 0, Errno::INVAL)?;
        let check = [address, len, flags & !(MS_SYNC as u64), 0, 0, 0];
        if len.cast_signed() <= 0 {
            return self.real(number, check).and(SUCCESS);
        }
        if !self.is_sync_due()? {
            return Ok(State::Called);
        }
        for (inode, map) in self.maps_on_disk(self.tracee(), address, len)? {
            let mapped = self.system.data.mapped.get(&inode);
            let mapped = mapped.ok_or_else(|| io::Error::other("a shared map was not seen"))?;
            let (file, real) = (mapped.file.clone(), own_path(&mapped.real));
            self.sync_file(&file, &real, SyncMode::Data, Some(map.bytes()))?;
        }
        for map in shared_maps(self.tracee(), address, len)? {
            let layers = &mut self.hardware.changes.layers;
            layers.sync_map(&map.file, map.bytes())?;
        }
        // As in Linux, a gap in the range is reported after the maps around it are synced.
        self.real(number, check).and(SUCCESS)
    }

    /// How `/proc` names the device of the data directory.
    fn device_in_maps(&self) -> String {
        let device = self.system.data.device;
        format!("{:02x}:{:02x} ", major(device), minor(device))
    }

    /// The shared maps of the data directory in this range, each with its real inode.
    fn maps_on_disk(&self, thread: Tracee, address: u64, len: u64) -> io::Result<Vec<(u64, Map)>> {
        let maps = shared_maps(thread, address, len)?;
        let device = self.device_in_maps();
        let with_inode = |map: Map| Some((map.file.strip_prefix(&device)?.parse().ok()?, map));
        Ok(maps.into_iter().filter_map(with_inode).collect())
    }

    /// Tells the user if the stores into maps reach the simulated disk only at syncs.
    pub(in crate::kernel) fn write_back_small_maps(&mut self) -> io::Result<()> {
        let has_followed = self.system.data.write_back_small_maps()?
            & self.hardware.changes.layers.write_back_small_maps()?;
        if !has_followed && !mem::replace(&mut self.hardware.has_had_large_maps, true) {
            self.hardware.events.push(Event::LargeMaps);
        }
        Ok(())
    }

    /// Sees to it that a store saves a page which a failed sync has marked as clean, even if the store
    /// changes no byte.
    pub(in crate::kernel) fn watch_unsaved_pages(&mut self) -> io::Result<()> {
        let has_unsaved = |mapped: &MappedFile| {
            mapped.was_writable && !mapped.file.pages_of_failed_syncs().is_empty()
        };
        if !self.system.data.mapped.values().any(has_unsaved) {
            return Ok(());
        }
        self.system.data.collect_watched_stores();
        for process in self.system.process_ids() {
            // Its parent's watch covers that memory.
            if self.system.processes[&process].borrows_memory {
                continue;
            }
            for (inode, map) in self.maps_on_disk(process, 0, u64::MAX)? {
                let data = &mut self.system.data;
                let Some(mapped) = data.mapped.get_mut(&inode).filter(|_| map.is_writable) else {
                    continue;
                };
                for &offset in mapped.file.pages_of_failed_syncs().range(map.bytes()) {
                    let address = map.addresses.start + (offset - map.offset);
                    let page = MappedPage {
                        process,
                        address,
                        inode,
                        offset,
                    };
                    if !data.watch.has(page) && data.watch.add(page, &map.addresses).is_err() {
                        let unwatched = data.unwatched.entry(mapped.file.id()).or_default();
                        unwatched.insert(offset);
                    }
                }
            }
        }
        Ok(())
    }

    /// Frees the space of the deleted files that no process has open or mapped any more. `munmap`
    /// does not stop, so this is looked at when a file is mapped or a name is removed.
    pub(super) fn release_deleted_maps(&mut self) -> io::Result<()> {
        let mut unused = Vec::new();
        for (inode, mapped) in &self.system.data.mapped {
            let mut open = self
                .system
                .processes
                .values()
                .flat_map(|process| process.files.values());
            if mapped.real.metadata()?.nlink() == 0
                && !open.any(|data| !data.is_in_layer && data.file.id() == mapped.file.id())
            {
                unused.push(*inode);
            }
        }
        if unused.is_empty() {
            return Ok(());
        }
        let device = self.device_in_maps();
        for process in self.system.process_ids() {
            let maps = fs::read(process.caller().proc("maps"))?;
            let maps = String::from_utf8_lossy(&maps);
            unused.retain(|inode| !maps.contains(&format!(" {device}{inode} ")));
        }
        self.system
            .data
            .mapped
            .retain(|inode, _| !unused.contains(inode));
        Ok(())
    }
}
