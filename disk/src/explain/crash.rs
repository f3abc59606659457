//! A crash of a recorded program, described by the changes that it loses. Reports print its text
//! form, and the user passes that on the command line to get the same disk state.
//!
//! ```text
//! crash   = events *("-" event [":" event] *part) *("+" event target event) ["@" profile]
//! part    = "n" | "s" | ("p" | "d" | "g") indexes     no part: the whole event is lost
//! indexes = range *("." range)
//! range   = index [":" index]                         the first and the last
//! ```
//! `57` is the moment after 57 events with everything persistent, which is also what a kill of the
//! process leaves. `57-12` is a power cut at that moment that lost everything event 12 had done.
//! The parts: `n` is a name, and `s` is a file's new length. `p0` is a length from the middle of
//! the event, see [`Part::PartialSize`]. `d0.2` is the data of the first and third sector that the
//! event wrote. `g0` is a new sector that shows old bytes of another file. Events count from 0.
//! `57-12:40s` loses the same part of each event from 12 to 40.
//! `57-12+9f8` has a write-back right before event 9. Its targets: `f8` is the file of event 8,
//! `d8` its directory, `o8` the old directory of a move, and `m8` its file between mapped pages.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::disk::{Part, Profile, write_ranges};

/// The most sectors of one write: 2 GiB, which is the kernel's limit.
const SECTORS_MAX: u32 = 1 << 22;
/// So many events in a row that lose the same parts are written as a range.
const RUN_MIN: usize = 16;

/// The smallest change that a power cut can lose: one part of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventEffect {
    /// An index into the recording's events.
    pub event: usize,
    pub part: Part,
}

/// Before `event`, the kernel brought a file or directory of the event `of` to the disk. The profile
/// treats that like a sync. `target` is an index into [`TARGETS`].
#[derive(Clone, Copy)]
pub(super) struct WriteBack {
    pub event: usize,
    pub target: usize,
    pub of: usize,
}

pub(super) const TARGETS: [char; 4] = ['f', 'd', 'o', 'm'];

/// All that the result of a check depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct StateKey {
    /// The hash of the disk.
    pub image: u64,
    /// What the program had acknowledged before the crash.
    pub promised: usize,
    /// See `StateChecker::context`.
    pub context: u64,
}

/// A state that the check rejects, and a crash that leaves it.
#[derive(Debug, Clone)]
pub(super) struct FailedState {
    pub crash: CrashSpec,
    pub state: StateKey,
    pub message: String,
}

/// A moment of a recording, and what a power cut there loses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CrashSpec {
    pub profile: Profile,
    /// The number of events before the crash.
    pub at: usize,
    /// The lost parts of events. Whatever is neither here nor in `lost_events` persists.
    pub lost: BTreeSet<EventEffect>,
    /// Events that were lost as a whole.
    pub lost_events: BTreeSet<usize>,
    /// New sectors that show old bytes, as [`Part::Garbage`]. Any other part here stands for a
    /// write-back before the crash, in a form that is private.
    pub garbage: BTreeSet<EventEffect>,
}

impl CrashSpec {
    /// A kill of the process after the first `at` events: everything persists.
    pub fn kill(profile: Profile, at: usize) -> Self {
        CrashSpec {
            profile,
            at,
            lost: BTreeSet::new(),
            lost_events: BTreeSet::new(),
            garbage: BTreeSet::new(),
        }
    }

    /// Makes this effect go wrong: it is lost or, if it is garbage, it shows.
    pub(super) fn add(&mut self, effect: EventEffect) {
        match effect.part {
            Part::Garbage(_) => self.garbage.insert(effect),
            _ => self.lost.insert(effect),
        };
    }

    /// The same crash, except that these effects persist.
    pub(super) fn keeping(&self, is_kept: impl Fn(EventEffect) -> bool) -> Self {
        let mut crash = self.clone();
        crash.lost.retain(|effect| !is_kept(*effect));
        crash.garbage.retain(|effect| !is_kept(*effect));
        crash
    }

    /// The effects that are lost or show garbage.
    pub(super) fn damage(&self) -> impl Iterator<Item = &EventEffect> {
        let garbage = self.garbage.iter().filter(|it| it.part.is_garbage());
        self.lost.iter().chain(garbage)
    }

    /// The type can get no field for it. `None` if the number of the event is too high.
    pub(super) fn add_write_back(&mut self, it: WriteBack) -> Option<bool> {
        let code = u32::try_from(it.of.checked_mul(TARGETS.len())? + it.target).ok()?;
        let (event, part) = (it.event, Part::Sector(code));
        Some(self.garbage.insert(EventEffect { event, part }))
    }

    pub(super) fn write_backs(&self) -> impl Iterator<Item = WriteBack> {
        self.garbage
            .iter()
            .filter_map(|&EventEffect { event, part }| {
                let Part::Sector(code) = part else {
                    return None;
                };
                let (of, target) = (code as usize / TARGETS.len(), code as usize % TARGETS.len());
                Some(WriteBack { event, target, of })
            })
    }

    /// The events of which a part is lost or shows garbage.
    pub(super) fn damaged_events(&self) -> BTreeSet<usize> {
        self.damage().map(|effect| effect.event).collect()
    }

    /// Whether nothing is lost, so that a kill of the process is enough.
    pub fn is_kill(&self) -> bool {
        self.lost.is_empty() && self.lost_events.is_empty() && self.garbage.is_empty()
    }

    /// The parts that are lost or show garbage, for each event that has any.
    pub(super) fn parts_by_event(&self) -> BTreeMap<usize, Vec<Part>> {
        let mut events: BTreeMap<usize, Vec<Part>> = BTreeMap::new();
        for EventEffect { event, part } in self.damage() {
            events.entry(*event).or_default().push(*part);
        }
        events
    }

    /// Whether this pending effect persists.
    pub fn keeps(&self, effect: EventEffect) -> bool {
        match effect.part {
            Part::Garbage(_) => self.garbage.contains(&effect),
            _ => !self.lost.contains(&effect) && !self.lost_events.contains(&effect.event),
        }
    }
}

impl fmt::Display for CrashSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.at)?;
        let events = self.parts_by_event();
        let all: BTreeSet<&usize> = self.lost_events.iter().chain(events.keys()).collect();
        let loss = |event: &usize| (self.lost_events.contains(event), events.get(event));
        let all = Vec::from_iter(all);
        for run in all.chunk_by(|a, b| **a + 1 == **b && loss(a) == loss(b)) {
            for run in run.chunks(if run.len() < RUN_MIN { 1 } else { run.len() }) {
                let word = match run {
                    [first, .., last] => format!("-{first}:{last}"),
                    _ => format!("-{}", run[0]),
                };
                let (is_whole, parts) = loss(run[0]);
                if is_whole {
                    f.write_str(&word)?;
                }
                if let Some(parts) = parts {
                    f.write_str(&word)?;
                    write_parts(f, parts)?;
                }
            }
        }
        for WriteBack { event, target, of } in self.write_backs() {
            write!(f, "+{event}{}{of}", TARGETS[target])?;
        }
        if self.profile != Profile::EXT4_ORDERED {
            write!(f, "@{}", self.profile)?;
        }
        Ok(())
    }
}

/// Writes the parts that one event has lost. They are sorted.
fn write_parts(f: &mut fmt::Formatter<'_>, parts: &[Part]) -> fmt::Result {
    if parts.contains(&Part::Name) {
        f.write_str("n")?;
    }
    if parts.contains(&Part::Size) {
        f.write_str("s")?;
    }
    // What comes before the list, within a range, between ranges and at the end, as in `d0:3.5`.
    write_ranges(f, parts, Part::PartialSize, ["p", ":", ".", ""])?;
    write_ranges(f, parts, Part::Sector, ["d", ":", ".", ""])?;
    write_ranges(f, parts, Part::Garbage, ["g", ":", ".", ""])
}

impl FromStr for CrashSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bad = || format!("no crash {text:?}: copy it from a report, as in 57-12");
        let (numbers, profile) = match text.split_once('@') {
            Some((numbers, profile)) => (numbers, profile.parse()?),
            None => (text, Profile::EXT4_ORDERED),
        };
        let mut write_backs = numbers.split('+');
        let mut words = write_backs.next().ok_or_else(bad)?.split('-');
        let at = words
            .next()
            .and_then(|at| at.parse().ok())
            .ok_or_else(bad)?;
        let mut crash = CrashSpec::kill(profile, at);
        for word in write_backs {
            let write_back = parse_write_back(word).ok_or_else(bad)?;
            crash.add_write_back(write_back).ok_or_else(bad)?;
        }
        for word in words {
            let digits_end = word.find(|c: char| !c.is_ascii_digit() && c != ':');
            let (events, mut parts) = word.split_at(digits_end.unwrap_or(word.len()));
            let (first, last) = events.split_once(':').unwrap_or((events, events));
            let (Ok(first), Ok(last)) = (first.parse::<usize>(), last.parse::<usize>()) else {
                return Err(bad());
            };
            let more = last.checked_sub(first).ok_or_else(bad)?;
            let fits = |each: usize| more.saturating_mul(each) <= SECTORS_MAX as usize;
            if !fits(1) {
                return Err(bad());
            }
            if parts.is_empty() {
                crash.lost_events.extend(first..=last);
            }
            while let Some(letter) = parts.chars().next() {
                let rest = &parts[letter.len_utf8()..];
                let end = rest.find(|c: char| c.is_ascii_alphabetic());
                let (indexes, next) = rest.split_at(end.unwrap_or(rest.len()));
                parts = next;
                let lost = parse_parts(letter, indexes).filter(|lost| fits(lost.len()));
                for part in lost.ok_or_else(bad)? {
                    (first..=last).for_each(|event| crash.add(EventEffect { event, part }));
                }
            }
        }
        Ok(crash)
    }
}

fn parse_write_back(word: &str) -> Option<WriteBack> {
    let target = TARGETS.iter().position(|letter| word.contains(*letter))?;
    let (event, of) = word.split_once(TARGETS[target])?;
    let (event, of) = (event.parse().ok()?, of.parse().ok()?);
    Some(WriteBack { event, target, of })
}

fn parse_parts(letter: char, indexes: &str) -> Option<Vec<Part>> {
    let part = match letter {
        'n' => return Some(vec![Part::Name]),
        's' => return Some(vec![Part::Size]),
        'p' => Part::PartialSize,
        'd' => Part::Sector,
        'g' => Part::Garbage,
        _ => return None,
    };
    Some(parse_indexes(indexes)?.into_iter().map(part).collect())
}

/// Reads indexes: `0.4:7` is 0, 4, 5, 6 and 7.
fn parse_indexes(text: &str) -> Option<Vec<u32>> {
    let mut indexes = Vec::new();
    for range in text.split('.') {
        let (first, last) = range.split_once(':').unwrap_or((range, range));
        let (first, last): (u32, u32) = (first.parse().ok()?, last.parse().ok()?);
        // No write has more sectors. A longer range would only fill the memory.
        if last.checked_sub(first)? > SECTORS_MAX {
            return None;
        }
        indexes.extend(first..=last);
    }
    Some(indexes)
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_set;
    use proptest::prelude::*;

    use super::*;

    fn any_part() -> impl Strategy<Value = Part> {
        let index = || 0..20u32;
        prop_oneof![
            Just(Part::Name),
            Just(Part::Size),
            index().prop_map(Part::PartialSize),
            index().prop_map(Part::Sector),
            index().prop_map(Part::Garbage),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn every_crash_survives_its_text_form(
            profile in proptest::sample::select(Profile::ALL.to_vec()),
            at in 0..100usize,
            effects in btree_set((0..5usize, any_part()), 0..40),
            lost_events in btree_set(0..5usize, 0..3),
        ) {
            let mut crash = CrashSpec { lost_events, ..CrashSpec::kill(profile, at) };
            for (event, part) in effects {
                crash.add(EventEffect { event, part });
            }
            prop_assert_eq!(crash.to_string().parse::<CrashSpec>(), Ok(crash));
        }
    }

    #[test]
    fn a_crash_is_read_as_it_was_written() {
        #[track_caller]
        fn check(text: &str) {
            let crash: CrashSpec = text.parse().unwrap();
            assert_eq!(crash.to_string(), text);
        }
        check("57");
        check("57-12");
        check("57-12g0+3d1+3o1+9f8+11m10@btrfs");
        check("57-12n-13sd0.2g1@posix-worst");
        check("57-12d0:3.5.7:8");
        check("57-12sp0:2d0-13-13n");
        check("99-3n-5:20sd0:7-21s-30:60");
        for wrong in [
            "57-9:5",
            "57-9:",
            "57-0:4294967295",
            "57-0:9999d0:9999",
            "",
            "x",
            "57-",
            "57-12x",
            "57-12d",
            "57@zfs",
            "57+9f",
            "57+9f4294967295",
            "57-12dé",
            "57-12d4:1",
            "57-12d0:4294967295",
            "57-12é1",
        ] {
            assert!(wrong.parse::<CrashSpec>().is_err(), "{wrong}");
        }
    }
}
