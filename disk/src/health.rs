//! What makes a member of a simulated cluster *healthy*, for both availability checkers: that of
//! `afterimage-sim`, and that of the server. This crate is the one that both simulators depend on.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// A fault that lasts. A member is healthy while it has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ailment {
    Down,
    Damaged,
    BeingRepaired,
    Paused,
    DiskFull,
    DiskSlow,
    DiskHangs,
    DiskReadOnly,
    ReadsHang,
    MachineHangs,
    MachineSlow,
}

/// The end of a sentence about the member.
impl fmt::Display for Ailment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Ailment::Down => "is down",
            Ailment::Damaged => "has a damaged disk",
            Ailment::BeingRepaired => "is being repaired",
            Ailment::Paused => "is paused",
            Ailment::DiskFull => "has a full disk",
            Ailment::DiskSlow => "has a slow disk",
            Ailment::DiskHangs => "has a disk that hangs",
            Ailment::DiskReadOnly => "has a read-only disk",
            Ailment::ReadsHang => "has a disk whose reads hang",
            Ailment::MachineHangs => "has a state machine that hangs",
            Ailment::MachineSlow => "has a slow state machine",
        })
    }
}

/// The faults of each member, and of each link by its sender and receiver.
#[derive(Debug, Clone)]
pub struct HealthRecord<Id> {
    /// Each with its beginning.
    ailments: BTreeMap<(Id, Ailment), Duration>,
    /// When a member last had a fault. One that is missing was never started.
    troubled_at: BTreeMap<Id, Duration>,
    cut_links: BTreeSet<(Id, Id)>,
    repaired_at: BTreeMap<(Id, Id), Duration>,
}

impl<Id> Default for HealthRecord<Id> {
    fn default() -> Self {
        HealthRecord {
            ailments: BTreeMap::new(),
            troubled_at: BTreeMap::new(),
            cut_links: BTreeSet::new(),
            repaired_at: BTreeMap::new(),
        }
    }
}

impl<Id: Copy + Ord> HealthRecord<Id> {
    pub fn start(&mut self, id: Id, now: Duration) {
        self.troubled_at.entry(id).or_insert(now);
        self.cure(id, Ailment::Down, now);
    }

    pub fn afflict(&mut self, id: Id, ailment: Ailment, now: Duration) {
        self.ailments.entry((id, ailment)).or_insert(now);
    }

    pub fn cure(&mut self, id: Id, ailment: Ailment, now: Duration) {
        if self.ailments.remove(&(id, ailment)).is_some() {
            self.trouble(id, now);
        }
    }

    /// A fault that ends by itself, such as a failed sync.
    pub fn trouble(&mut self, id: Id, until: Duration) {
        self.troubled_at
            .entry(id)
            .and_modify(|at| *at = until.max(*at));
    }

    pub fn set_link(&mut self, link: (Id, Id), is_cut: bool, now: Duration) {
        if is_cut {
            self.cut_links.insert(link);
        } else if self.cut_links.remove(&link) {
            self.repaired_at.insert(link, now);
        }
    }

    /// Each with its beginning.
    pub fn ailments(&self, id: Id) -> impl Iterator<Item = (Ailment, Duration)> {
        let unstarted =
            (!self.troubled_at.contains_key(&id)).then_some((Ailment::Down, Duration::ZERO));
        let own = self.ailments.iter().filter(move |((of, _), _)| *of == id);
        unstarted
            .into_iter()
            .chain(own.map(|((_, ailment), since)| (*ailment, *since)))
    }

    pub fn ailing_since(&self, id: Id, ailment: Ailment) -> Option<Duration> {
        self.ailments(id)
            .find_map(|(it, since)| (it == ailment).then_some(since))
    }

    pub fn troubled_at(&self, id: Id) -> Duration {
        self.troubled_at.get(&id).copied().unwrap_or_default()
    }

    pub fn cut_links(&self) -> &BTreeSet<(Id, Id)> {
        &self.cut_links
    }

    /// Since when all of these have been healthy, and linked pairwise in both directions.
    pub fn healthy_since(&self, group: &[Id]) -> Option<Duration> {
        let mut since = Duration::ZERO;
        for &from in group {
            if self.ailments(from).next().is_some() {
                return None;
            }
            since = since.max(self.troubled_at(from));
            for &to in group {
                since = since.max(self.linked_since((from, to))?);
            }
        }
        Some(since)
    }

    pub fn linked_since(&self, link: (Id, Id)) -> Option<Duration> {
        let since = self.repaired_at.get(&link).copied().unwrap_or_default();
        (!self.cut_links.contains(&link)).then_some(since)
    }
}

#[test]
fn a_group_is_healthy_from_the_end_of_its_last_fault() {
    let (mut record, at) = (HealthRecord::default(), Duration::from_secs);
    record.start(1, at(1));
    assert_eq!(record.healthy_since(&[1, 2]), None);
    record.start(2, at(2));
    record.afflict(1, Ailment::MachineHangs, at(3));
    assert_eq!(
        [1, 2].map(|id| record.healthy_since(&[id])),
        [None, Some(at(2))]
    );
    record.cure(1, Ailment::MachineHangs, at(4));
    assert_eq!(record.healthy_since(&[1, 2]), Some(at(4)));
    record.set_link((2, 1), true, at(5));
    assert_eq!(record.healthy_since(&[1, 2]), None);
    record.set_link((2, 1), false, at(6));
    assert_eq!(record.healthy_since(&[1, 2]), Some(at(6)));
}
