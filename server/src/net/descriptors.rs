//! Keeps clients from taking the file descriptors that peers, operators and the log need.
//!
//! The kernel gives out the lowest free number. So a socket with one of the highest numbers that the
//! process may have shows that few are left, whoever holds the others. Those numbers are *reserved*,
//! and no client keeps one. This needs no count of what the program or another server has opened.
//!
//! A quarter of the reserve is for handshakes, and a quarter for operators. The rest, and the files
//! that the store keeps open, are for the directory and the peers.

/// The reserve is a quarter of the limit, but no more than this, beside the store's files.
const RESERVE_MAX: usize = 1024;

#[derive(Debug, Clone, Copy)]
pub struct Descriptors {
    first_reserved: usize,
    reserve: usize,
}

impl Descriptors {
    pub fn new(limit: usize, store_files: usize) -> Self {
        let reserve = (limit / 4).min(RESERVE_MAX);
        Descriptors {
            first_reserved: limit - reserve - store_files.min(limit / 2),
            reserve,
        }
    }

    pub fn is_reserved(self, descriptor: usize) -> bool {
        descriptor >= self.first_reserved
    }

    /// How many are left for clients and for the rest of the program.
    pub fn unreserved(self) -> usize {
        self.first_reserved
    }

    /// The most handshakes on reserved descriptors.
    pub fn handshakes_max(self) -> usize {
        (self.reserve / 4).max(1)
    }

    /// The most operators without a slot that wait for their next call, and again the most in a call.
    pub fn guests_max(self) -> usize {
        (self.reserve / 8).max(1)
    }
}
