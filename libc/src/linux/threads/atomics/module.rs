//! Where the code of a loaded executable or library is.

use std::ffi::CStr;
use std::ops::Range;
use std::slice;

use libc::*;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Module {
    Executable,
    /// The library with `pthread_mutex_lock`.
    Pthread,
}

pub struct Loaded {
    pub base: usize,
    headers: &'static [Elf64_Phdr],
}

pub(super) fn address_of(function: &CStr) -> usize {
    // SAFETY: it gets a C string.
    unsafe { dlsym(RTLD_NEXT, function.as_ptr()) }.addr()
}

impl Module {
    pub fn locate(self) -> Option<Loaded> {
        unsafe extern "C" fn add(info: *mut dl_phdr_info, _: usize, all: *mut c_void) -> c_int {
            // SAFETY: the loader passes a valid description, and `all` is the list below. Only the two
            // modules are kept, which are never unloaded.
            unsafe {
                let headers = slice::from_raw_parts((*info).dlpi_phdr, (*info).dlpi_phnum.into());
                (*all.cast::<Vec<Loaded>>()).push(Loaded {
                    base: (*info).dlpi_addr as usize,
                    headers,
                });
            }
            0
        }
        let mut all = Vec::<Loaded>::new();
        // SAFETY: see the callback.
        unsafe { dl_iterate_phdr(Some(add), (&raw mut all).cast()) };
        let within = match self {
            Module::Executable => add as *const () as usize,
            Module::Pthread => address_of(c"pthread_mutex_lock"),
        };
        all.into_iter()
            .find(|it| it.segments(PT_LOAD).any(|it| it.contains(&within)))
    }
}

impl Loaded {
    fn segments(&self, kind: u32) -> impl Iterator<Item = Range<usize>> {
        let headers = self.headers.iter().filter(move |it| it.p_type == kind);
        headers.map(|it| {
            self.base + it.p_vaddr as usize..self.base + (it.p_vaddr + it.p_memsz) as usize
        })
    }

    /// The code of each function, in order. It is taken from the table for unwinding, which a stripped
    /// file has too, and which leaves out the data between functions.
    pub(super) fn functions(&self) -> Vec<&'static [u8]> {
        /// Version 1, with the encodings that all linkers use: four bytes for each number.
        const USUAL_HEADER: i32 = i32::from_le_bytes([1, 0x1B, 0x03, 0x3B]);
        // SAFETY: each address is within `.eh_frame_hdr` or `.eh_frame`, as the header's format says.
        let word = |at: usize| unsafe { (at as *const i32).read_unaligned() };
        let table = self.segments(PT_GNU_EH_FRAME).next().map(|it| it.start);
        let Some(table) = table.filter(|it| word(*it) == USUAL_HEADER) else {
            return Vec::new();
        };
        let target = |from: usize, at: usize| from.wrapping_add_signed(word(at) as isize);
        let rows = (0..word(table + 8) as usize).map(|row| table + 12 + 8 * row);
        Vec::from_iter(rows.filter_map(|row| {
            let (start, entry) = (target(table, row), target(table, row + 4));
            // SAFETY: an entry that repeats the start in the usual encoding has the length next.
            (target(entry + 8, entry + 8) == start).then(|| unsafe {
                slice::from_raw_parts(start as *const u8, word(entry + 12) as usize)
            })
        }))
    }
}
