//! What begins anew when a machine is switched on: its uptime, its boot ID and its process IDs.

use std::ops::RangeInclusive;

use afterimage_disk::rng::{SimRng, hash};

use crate::memory::SECOND_NS;

/// A machine may have been up for days when the simulation begins.
const FIRST_UPTIME_S: RangeInclusive<u64> = 100..=1_000_000;
/// How long a machine takes from its power-on to the start of a service.
const REBOOT_UPTIME_S: RangeInclusive<u64> = 3..=60;
/// The processes that a system has used up by then.
const BOOT_PROCESSES: RangeInclusive<u64> = 300..=900;
/// A boot takes much the same course each time, so one in this many repeats the program's ID.
const SAME_ID_EVERY: u64 = 3;
/// Other processes of the system that come between two starts.
const SKIPPED_IDS_MAX: u64 = 20;
/// The IDs wrap around here, well below the smallest usual `pid_max`.
const FIRST_ID_MAX: u64 = 20_000;
/// A container has process IDs of its own, which begin anew at each start. The program follows the init
/// process and the threads of the runtime, as with `docker run --init`.
pub const CONTAINER_PROGRAM_ID: u64 = 7;

pub struct Boot {
    /// When the monotonic clock was at zero.
    pub at_ns: u64,
    id: [u64; 2],
    /// The ID that the program got at its latest start.
    program_id: u64,
    /// The ID for the next start, unless processes have been created since this was chosen.
    next_id: u64,
    highest_id: u64,
}

impl Boot {
    pub fn first(now_ns: u64, rng: &mut SimRng) -> Boot {
        Boot::new(now_ns, FIRST_UPTIME_S, rng)
    }

    /// The boot that follows this one.
    pub fn next(&self, now_ns: u64, rng: &mut SimRng) -> Boot {
        let mut boot = Boot::new(now_ns, REBOOT_UPTIME_S, rng);
        if self.program_id > 0 && rng.below(SAME_ID_EVERY) == 0 {
            boot.next_id = self.program_id;
        }
        boot
    }

    fn new(now_ns: u64, uptime_s: RangeInclusive<u64>, rng: &mut SimRng) -> Boot {
        Boot {
            at_ns: now_ns - rng.between(uptime_s.start() * SECOND_NS, uptime_s.end() * SECOND_NS),
            id: [rng.next_u64(), rng.next_u64()],
            program_id: 0,
            next_id: rng.between(*BOOT_PROCESSES.start(), *BOOT_PROCESSES.end()),
            highest_id: 0,
        }
    }

    /// The ID for a start of a program without an image. Without a reboot, it lies above all that were in use.
    pub fn draw_program_id(&mut self, rng: &mut SimRng) -> u64 {
        if self.highest_id > 0 {
            let is_wrapping = self.highest_id > FIRST_ID_MAX;
            let last = if is_wrapping {
                *BOOT_PROCESSES.start()
            } else {
                self.highest_id
            };
            self.next_id = last + rng.between(1, SKIPPED_IDS_MAX);
        }
        self.program_id = self.next_id;
        self.highest_id = self.next_id;
        self.next_id
    }

    pub fn note_id(&mut self, id: u64) {
        self.highest_id = self.highest_id.max(id);
    }

    pub fn uuid(&self) -> String {
        uuid_of(self.id)
    }

    /// Another UUID for each `salt`. It takes no random draw, so a listing of its directory changes no run.
    pub fn derived_uuid(&self, salt: u64) -> String {
        uuid_of(self.id.map(|half| hash(&[half, salt])))
    }
}

/// A UUID of version 4.
fn uuid_of([high, low]: [u64; 2]) -> String {
    format!(
        "{:08x}-{:04x}-4{:03x}-{:04x}-{:012x}",
        high >> 32,
        high >> 16 & 0xffff,
        high & 0xfff,
        low >> 50 | 0x8000,
        low & 0xffff_ffff_ffff
    )
}
