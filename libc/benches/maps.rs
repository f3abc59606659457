//! What a writable map costs: its creation, and a later file call that follows one store.
#![allow(unsafe_code, clippy::disallowed_methods)]

use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::time::Instant;

use afterimage_disk::{disk::SimFs, std_fs};
use libc::{MAP_FAILED, MAP_SHARED, PROT_WRITE, mmap};

const LEN: usize = 256 << 20;
const CALLS: u8 = 100;

fn main() {
    let _mount = afterimage_libc::mount("/sim");
    for data_mib in [0, 64] {
        std_fs::on(SimFs::new(1).boot(), || {
            let file = std::fs::File::create_new("/sim/f").unwrap();
            file.write_all_at(&vec![1; data_mib << 20], 0).unwrap();
            file.set_len(LEN as u64).unwrap();
            let (began, fd) = (Instant::now(), file.as_raw_fd());
            // SAFETY: the kernel chooses a free address.
            let map = unsafe { mmap(std::ptr::null_mut(), LEN, PROT_WRITE, MAP_SHARED, fd, 0) };
            assert_ne!(map, MAP_FAILED);
            let creation = began.elapsed();
            for byte in 0..CALLS {
                // SAFETY: the byte is mapped.
                unsafe { map.cast::<u8>().write_volatile(byte) };
                file.read_at(&mut [0], 0).unwrap();
            }
            let call = (began.elapsed() - creation) / CALLS.into();
            println!("256 MiB with {data_mib} MiB of data: mmap {creation:.1?}, call {call:.1?}");
        });
    }
}
