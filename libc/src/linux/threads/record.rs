//! What the scheduler notes of a run, for the search and for replay keys. All its memory is allocated at
//! the start, and is the same whatever is asked for.

use afterimage_disk::explore::launcher::{Launched, Switch, SwitchPoint, Tracing};

const SWITCHES_MAX: usize = 2000;
const POINTS_MAX: usize = 100_000;

/// Rough costs in a test's build, for `Launched::cost_us`.
const STEP_US: u64 = 15;
const POINT_US: u64 = 15;
const IDLE_CALL_US: u64 = 4;
const ATOMICS_PER_US: u64 = 2;

pub(super) struct Record {
    pub tracing: Tracing,
    points: Vec<[u64; 8]>,
    lacks_points: bool,
    /// Has room for one more than `SWITCHES_MAX`.
    switches: Vec<Switch>,
    /// A hash of all steps, and its value at the last switch.
    course: u64,
    course_at_switch: u64,
    steps: u64,
    atomics: u64,
    pub idle_calls: u64,
}

impl Record {
    pub fn new(tracing: Tracing) -> Self {
        Record {
            tracing,
            points: Vec::with_capacity(POINTS_MAX),
            lacks_points: false,
            switches: Vec::with_capacity(SWITCHES_MAX + 1),
            course: 0,
            course_at_switch: 0,
            steps: 0,
            atomics: 0,
            idle_calls: 0,
        }
    }

    /// The thread has passed this many atomics since its last step.
    pub fn step(&mut self, thread: usize, atomics: u32) {
        (self.steps, self.atomics) = (self.steps + 1, self.atomics + u64::from(atomics));
        self.course =
            (self.course + 1).rotate_left(29) ^ ((thread as u64) << 32 | u64::from(atomics));
        self.course = self.course.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 1;
    }

    pub fn point(&mut self, point: SwitchPoint, threads: usize) {
        if self.points.len() < POINTS_MAX && threads <= SwitchPoint::THREADS_MAX {
            self.points.push(point.to_words());
        } else {
            (self.tracing, self.lacks_points) = (Tracing::Nothing, true);
        }
    }

    pub fn switch(&mut self, switch: Switch) {
        self.course_at_switch = self.course;
        if self.switches.len() <= SWITCHES_MAX {
            self.switches.push(switch);
        }
    }

    /// `wanted`: the switches of the schedule.
    pub fn report(&self, wanted: &[Switch]) -> Launched {
        Launched {
            switches: (self.switches.len() <= SWITCHES_MAX).then(|| self.switches.clone()),
            missed_switch: wanted
                .iter()
                .find(|it| !self.switches.contains(it))
                .copied(),
            course: self.course_at_switch,
            lacks_points: self.lacks_points,
            cost_us: STEP_US * self.steps
                + POINT_US * self.points.len() as u64
                + IDLE_CALL_US * self.idle_calls
                + self.atomics / ATOMICS_PER_US,
            ..Launched::default()
        }
    }

    pub fn encoded_points(&self) -> &[u8] {
        // SAFETY: numbers have no padding.
        unsafe { self.points.align_to().1 }
    }
}

pub(super) fn decode_points(bytes: &[u8]) -> Vec<SwitchPoint> {
    // SAFETY: any bytes are valid numbers.
    let words = |it: &[u8; 64]| unsafe { std::mem::transmute::<[u8; 64], [u64; 8]>(*it) };
    Vec::from_iter(
        bytes
            .as_chunks()
            .0
            .iter()
            .map(|it| SwitchPoint::from_words(words(it))),
    )
}
