//! The model that this test compares the store with: `check_live` while it runs, `recovered` after
//! a crash. It keeps the log as a plain list: the durable *version*, and one more version for each
//! batch that is not durable yet. A batch is identified by the *ticket* that the store gave it.

/// A log entry. Its data is derived from its term, size and index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Item {
    pub term: u64,
    pub size: usize,
}

/// A log: items at `base + 1`, `base + 2`, ...
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct List {
    pub base: u64,
    pub items: Vec<Item>,
}

impl List {
    pub fn last(&self) -> u64 {
        self.base + self.items.len() as u64
    }
    pub fn get(&self, index: u64) -> Option<Item> {
        let at = index.checked_sub(self.base + 1)?;
        self.items.get(at as usize).copied()
    }
    pub fn truncate_after(&mut self, last: u64) {
        self.items.truncate(last.saturating_sub(self.base) as usize);
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Vote {
    pub term: u64,
    pub vote: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Snapshot {
    pub last: u64,
    pub term: u64,
    pub bytes: usize,
}

/// The log and the hard state after a batch.
#[derive(Debug, Clone, Default)]
pub struct Version {
    pub ticket: u64,
    pub log: List,
    pub vote: Vote,
    /// The first index that the batch wrote or truncated.
    pub from: u64,
}

/// What the store was found to hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents {
    pub log: List,
    pub vote: Vote,
    pub snapshot: Option<Snapshot>,
}

/// The expected state. `versions[0]` and `snapshot` are durable. Later versions, `save` and
/// `install` are in progress, so a crash may keep or lose them.
#[derive(Debug, Clone)]
pub struct Expect {
    pub versions: Vec<Version>,
    pub snapshot: Option<Snapshot>,
    pub save: Option<Snapshot>,
    pub install: Option<Snapshot>,
}

impl Expect {
    pub fn new() -> Self {
        Expect {
            versions: vec![Version::default()],
            snapshot: None,
            save: None,
            install: None,
        }
    }

    pub fn newest(&self) -> &Version {
        self.versions.last().expect("one is durable")
    }

    /// The snapshot's last index; 0 without one.
    pub fn covered(&self) -> u64 {
        self.snapshot.map_or(0, |s| s.last)
    }

    /// Adds the version for a submitted batch, which replaces the log from the index `from` on.
    pub fn submit(&mut self, ticket: u64, from: u64, items: &[Item], vote: Option<Vote>) {
        let mut next = self.newest().clone();
        next.ticket = ticket;
        next.log.truncate_after(from - 1);
        next.log.items.extend(items);
        next.vote = vote.unwrap_or(next.vote);
        next.from = from;
        self.versions.push(next);
    }

    /// All up to this ticket is durable. The newest such version becomes `versions[0]`.
    pub fn persisted(&mut self, ticket: u64) {
        let done = self.versions.iter().rposition(|v| v.ticket <= ticket);
        self.versions.drain(..done.unwrap_or(0));
    }

    /// Whether the install would discard the log now: the log lacks the snapshot's last entry.
    fn discards(&self, install: Snapshot) -> bool {
        let log = &self.newest().log;
        log.get(install.last).map(|item| item.term) != Some(install.term)
    }

    /// An install is durable.
    pub fn installed(&mut self, install: Snapshot) {
        assert_eq!(self.versions.len(), 1, "it waits for the batches before it");
        if self.discards(install) {
            self.versions[0].log = List {
                base: install.last,
                items: Vec::new(),
            };
        }
        self.snapshot = Some(install);
    }

    /// Checks a running store: it must show the newest version, durable or not.
    pub fn check_live(&self, found: &Contents) -> Result<(), String> {
        let newest = self.newest();
        if found.vote != newest.vote {
            return Err(format!("vote {:?}, not {:?}", found.vote, newest.vote));
        }
        if found.snapshot != self.snapshot {
            return Err(format!("{:?}, not {:?}", found.snapshot, self.snapshot));
        }
        if found.log.last() != newest.log.last().max(self.covered()) {
            return Err(format!("the log ends at {}", found.log.last()));
        }
        self.check_no_gap_after_snapshot(found)?;
        check_is_part_of(&found.log, &newest.log)
    }

    fn check_no_gap_after_snapshot(&self, found: &Contents) -> Result<(), String> {
        let covered = found.snapshot.map_or(0, |s| s.last);
        if found.log.base > covered {
            return Err(format!("the log begins after {}", found.log.base));
        }
        Ok(())
    }

    /// Checks that an open has found one of the states that a crash may leave. From here on that
    /// state is expected.
    pub fn recovered(&mut self, found: &Contents) -> Result<(), String> {
        self.check_no_gap_after_snapshot(found)?;
        // The snapshot is the durable one, or a newer one that was being written.
        let was_in_progress = [self.save, self.install].contains(&found.snapshot);
        let is_newer = found.snapshot.is_some_and(|s| s.last > self.covered());
        if found.snapshot != self.snapshot && !(was_in_progress && is_newer) {
            return Err(format!("{:?}, not {:?}", found.snapshot, self.snapshot));
        }
        // The log must be gone if the snapshot can only be that of an install that discards it.
        let discarding_install = self.install.filter(|&install| {
            found.snapshot == Some(install)
                && found.snapshot != self.snapshot
                && found.snapshot != self.save
                && self.discards(install)
        });
        let version = match discarding_install {
            Some(install) => {
                if found.log.last() != install.last || !found.log.items.is_empty() {
                    return Err(format!("{:?} is left of a discarded log", found.log));
                }
                let mut version = self.versions[0].clone();
                version.log = found.log.clone();
                if version.vote != found.vote {
                    return Err(format!("vote {:?}", found.vote));
                }
                version
            }
            None => self.matching_version(found)?,
        };
        *self = Expect {
            versions: vec![Version {
                ticket: 0,
                from: 0,
                ..version
            }],
            snapshot: found.snapshot,
            save: None,
            install: None,
        };
        Ok(())
    }

    /// The first version of which the found log can be a prefix, cut to that prefix.
    fn matching_version(&self, found: &Contents) -> Result<Version, String> {
        // Durable entries must survive up to here: no pending batch so far replaces them.
        let mut must_survive = self.versions[0].log.last();
        let mut why = String::new();
        let covered = found.snapshot.map_or(0, |s| s.last);
        for (at, version) in self.versions.iter().enumerate() {
            if at > 0 {
                must_survive = must_survive.min(version.from - 1);
            }
            let last = found.log.last();
            let fits = if last < must_survive.max(covered) {
                Err(format!(
                    "the log ends at {last}, and {must_survive} was durable"
                ))
            } else {
                check_is_part_of(&found.log, &version.log)
            };
            if let Err(e) = fits {
                why = e;
                continue;
            }
            // The hard state is written before its batch's entries, so it may be newer, not older.
            if !self.versions[at..].iter().any(|v| v.vote == found.vote) {
                why = format!("vote {:?}", found.vote);
                continue;
            }
            let mut version = version.clone();
            version.log.truncate_after(last);
            version.vote = found.vote;
            return Ok(version);
        }
        Err(format!("{why}; found {found:?} of {:?}", self.versions))
    }
}

/// Checks that `found` does not start before `list`, and that each of its entries is in `list`.
fn check_is_part_of(found: &List, list: &List) -> Result<(), String> {
    if found.base < list.base {
        return Err(format!("there is something at {}", found.base + 1));
    }
    for (index, item) in (found.base + 1..).zip(&found.items) {
        if list.get(index) != Some(*item) {
            return Err(format!("{index} is {item:?}, not {:?}", list.get(index)));
        }
    }
    Ok(())
}
