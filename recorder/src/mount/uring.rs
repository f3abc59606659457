//! Reads the writes in the submission queues of io_uring. The kernel does not say which entry it is
//! carrying out, but an entry stays in the program's memory until its slot is used again.

use std::ops::Range;

use afterimage_syscalls::{Caller, parse_map};

/// How the line of a queue ends in `/proc/PID/maps`.
pub const MAP_NAME: &str = "[io_uring]";
const IORING_OFF_SQES: u64 = 0x1000_0000;

/// The size of `struct io_uring_sqe`, and offsets in it.
const ENTRY: usize = 64;
const OFFSET: usize = 8;
const BUFFER: usize = 16;
const COUNT: usize = 24;

const IORING_OP_WRITEV: u8 = 2;
const IORING_OP_WRITE_FIXED: u8 = 5;
const IORING_OP_WRITE: u8 = 23;
const IORING_OP_WRITEV_FIXED: u8 = 61;

/// The offset that stands for the position of the descriptor.
const AT_POSITION: u64 = u64::MAX;

/// The addresses of a process's submission queues.
#[derive(Default)]
pub struct Queues(Vec<Range<u64>>);

impl Queues {
    pub fn in_maps(maps: &str) -> Queues {
        let lines = maps.lines().filter(|line| line.ends_with(MAP_NAME));
        let maps = lines.filter_map(parse_map);
        let queues = maps.filter(|map| map.offset == IORING_OFF_SQES);
        Queues(queues.map(|map| map.addresses).collect())
    }

    /// The lengths of the writes that may begin at `offset`. `None` stands for any offset.
    pub fn lengths(&self, caller: &Caller, offset: Option<u64>) -> Vec<u64> {
        let mut lengths = Vec::new();
        for queue in &self.0 {
            let mut bytes = vec![0; (queue.end - queue.start) as usize];
            if caller.read(queue.start, &mut bytes).is_some() {
                let entries = bytes.as_chunks().0.iter();
                lengths.extend(entries.filter_map(|entry| write_len(caller, entry, offset)));
            }
        }
        lengths
    }
}

fn write_len(caller: &Caller, entry: &[u8; ENTRY], offset: Option<u64>) -> Option<u64> {
    let word = |at: usize| entry[at..].first_chunk().copied().map(u64::from_ne_bytes);
    let start = word(OFFSET)?;
    if start != AT_POSITION && offset.is_some_and(|offset| offset != start) {
        return None;
    }
    let count = u32::from_ne_bytes(*entry[COUNT..].first_chunk()?).into();
    match entry[0] {
        IORING_OP_WRITE | IORING_OP_WRITE_FIXED => Some(count),
        IORING_OP_WRITEV | IORING_OP_WRITEV_FIXED => caller.vectors_len(word(BUFFER)?, count),
        _ => None,
    }
}
