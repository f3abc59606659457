//! The *transient* entries of a recording: those that the program creates and removes again. A crash
//! can leave each of them to the next run.
//!
//! A name does not say what an entry is for: `plan4f2a` may be harmless where `lock4f2a` stops the
//! program. So entries count as one only if they have the same place in different saves.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::explore::Level;
use afterimage_disk::recording::role;

use crate::omission::Omission;
use crate::recording::{Op, Recording};
use crate::temp_files::is_lock;

/// Of the entries with one [`role`] in one save, so many are told apart for each level of the search.
const NAMES_PER_LEVEL: usize = 4;

/// Paths with the same identity are taken to have the same effect on the next run.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Identity {
    /// The program creates this name more than once.
    Name(String),
    /// The role, and how many transient entries with it the same save has created before.
    Place(String, usize),
}

pub(super) struct Transients<'a> {
    /// Each creation, with its event.
    pub created: Vec<(&'a str, usize)>,
    identities: BTreeMap<&'a str, Identity>,
    /// The first entry that was not told apart from others, and their number.
    capped: Option<(&'a str, u64)>,
}

impl<'a> Transients<'a> {
    pub fn of(recording: &'a Recording, level: Level) -> Self {
        let mut all = Transients {
            created: creations(recording),
            identities: BTreeMap::new(),
            capped: None,
        };
        let names_max = NAMES_PER_LEVEL * level.number() as usize;
        let mut prints = 0..recording.events.len();
        let mut next_print = || prints.find(|event| recording.events[*event].op.is_print());
        let mut end_of_save = next_print();
        let mut places: BTreeMap<String, usize> = BTreeMap::new();
        for &(path, event) in &all.created {
            while end_of_save.is_some_and(|end| end < event) {
                end_of_save = next_print();
                places.clear();
            }
            match all.identities.get(path) {
                Some(Identity::Place(_, place)) if *place + 1 < names_max => {
                    all.identities.insert(path, Identity::Name(path.to_owned()));
                }
                Some(_) => (),
                None => {
                    let count = places.entry(role(path)).or_default();
                    *count += 1;
                    if *count > names_max {
                        all.capped.get_or_insert((path, 0)).1 += 1;
                    }
                    let place = (*count).min(names_max) - 1;
                    all.identities
                        .insert(path, Identity::Place(role(path), place));
                }
            }
        }
        all
    }

    /// An entry that lasts is known by its role.
    pub fn identity(&self, path: &str) -> Identity {
        let known = self.identities.get(path).cloned();
        known.unwrap_or_else(|| Identity::Place(role(path), usize::MAX))
    }

    pub fn gap(&self) -> Option<Omission> {
        let (first, count) = self.capped?;
        Some(Omission::ManyLeftovers {
            first: first.to_owned(),
            count,
        })
    }
}

fn creations(recording: &Recording) -> Vec<(&str, usize)> {
    let mut removed = BTreeSet::new();
    let mut created = Vec::new();
    for (index, event) in recording.events.iter().enumerate().rev() {
        match &event.op {
            Op::Unlink { path } | Op::RemoveDir { path } => drop(removed.insert(&**path)),
            Op::Rename { from, to } => {
                // A lock may be prepared under another name.
                if removed.contains(&**to) && is_lock(to) {
                    created.push((&**to, index));
                }
                removed.insert(from);
            }
            Op::Create { path, .. }
            | Op::CreateDir { path, .. }
            | Op::Symlink { path, .. }
            | Op::Fifo { path, .. }
            | Op::Socket { path, .. }
            | Op::Link { path, .. }
                if removed.contains(&**path) =>
            {
                created.push((&**path, index));
            }
            _ => (),
        }
    }
    created.reverse();
    created
}
