//! Generates the random workload of a plan for one store: the appends, truncations, snapshot saves
//! and installs of a replica. `faults.rs` adds the faults that interrupt them.
//!
//! The generator models the store's contents, so that each step is valid when it runs. After a
//! fault, the interrupted step may or may not have happened. The next steps are then valid in both
//! cases: for example, a new leader replaces the entries in doubt.

use std::collections::BTreeMap;

use afterimage_engine::{Index, NodeId, Term};
use afterimage_sim::disk::OpKind;
use afterimage_sim::generate::aims::{STORE_FAULTS, aim};
use afterimage_sim::generate::ratio;
use afterimage_sim::plan::{HostSetup, Plan, STORE, StoreEntry, StoreOp};
use afterimage_sim::rng::{SimRng, hash};

/// A reader begins at most this many entries before the last applied one.
const READ_BACK_MAX: u64 = 12;
const BATCH_ENTRIES_MAX: u64 = 6;

pub(super) struct StoreGenerator {
    seed: u64,
    pub host: HostSetup,
    pub rng: SimRng,
    pub steps: Vec<StoreOp>,
    /// The maximum size of an entry's data.
    bytes_max: u64,
    /// Only one in this many drawn `Clean` steps is kept. Rarer purges remove more at once.
    clean_every: u64,
    /// Two of the draws of `draw_work`, which this plan makes more often (swarm testing).
    favoured: [u64; 2],
    /// The term of the leader whose entries come next. There is a new one whenever it is uncertain
    /// what the log holds, so that only `rewrite_rng` gives two entries the same index and term.
    term: u64,
    /// The terms of the entries that are certainly there, by index.
    terms: BTreeMap<u64, u64>,
    /// The last index that is certainly in the log or the snapshot, while the store stays open.
    pub last: u64,
    /// The last index that is certainly there even after the store was closed.
    synced: u64,
    /// The last applied index. Applied entries are never replaced.
    applied: u64,
    /// The term of the last hard state.
    vote_term: u64,
    // Each optional feature has its own random stream, so that it draws nothing from `rng`.
    // `None`: the feature is off for this seed.
    /// For a store that saves the committed index.
    commit_rng: Option<SimRng>,
    /// For a plan that reads the log.
    read_rng: Option<SimRng>,
    /// For a plan that does not sync each append.
    pub unsynced_rng: Option<SimRng>,
    /// For a disk with direct I/O, which the log uses only in preallocated space.
    prepare_rng: Option<SimRng>,
    /// For a plain store whose host is no Raft, and replaces entries within their term.
    rewrite_rng: Option<SimRng>,
}

/// What a step changes if it is not interrupted.
pub(super) enum Effect {
    Nothing,
    /// The log now ends with entries of these terms, which begin at `from`.
    Log {
        from: u64,
        terms: Vec<u64>,
        /// These and all entries before them are durable.
        synced: bool,
    },
    /// The whole log is durable.
    Synced,
    Applied(u64),
    /// A leader's snapshot was installed. `keeps_log`: the log after it stays.
    Installed {
        last: u64,
        keeps_log: bool,
    },
}

impl StoreGenerator {
    /// For an empty store with the settings of `plan`. `unsynced`: not every append is synced.
    pub fn new(plan: &Plan, rng: SimRng, bytes_max: u64, clean_every: u64, unsynced: bool) -> Self {
        let stream = |concern: &str| SimRng::new(plan.seed, &format!("plan/store/{concern}"));
        let (mut reads, mut rewrites) = (stream("read"), stream("rewrite"));
        let may_rewrite = plan.scenario == STORE && rewrites.chance(ratio(1, 4));
        StoreGenerator {
            seed: plan.seed,
            host: plan.node.host,
            rng,
            steps: Vec::new(),
            bytes_max,
            clean_every,
            favoured: [0, 1].map(|nth| 8 + hash(&[plan.seed, nth]) % 21),
            term: 2,
            terms: BTreeMap::new(),
            last: 0,
            synced: 0,
            applied: 0,
            vote_term: 0,
            commit_rng: (plan.cluster.commit_hint_every > 0).then(|| stream("commit")),
            read_rng: reads.chance(ratio(1, 2)).then_some(reads),
            unsynced_rng: unsynced.then(|| stream("unsynced")),
            prepare_rng: plan.disk.direct.then(|| stream("prepare")),
            rewrite_rng: may_rewrite.then_some(rewrites),
        }
    }

    pub(super) fn push(&mut self, op: StoreOp) {
        self.steps.push(op);
    }

    /// Terms are even. That leaves an odd term between any two, for [`StoreGenerator::replace`].
    pub(super) fn new_term(&mut self) {
        self.term += 2;
    }

    /// Syncs the log before work that depends on all of it.
    fn sync_all(&mut self) {
        if self.synced < self.last {
            self.synced = self.last;
            self.push(StoreOp::Sync);
        }
    }

    /// Adds work that no fault interrupts.
    pub(super) fn work(&mut self) {
        let (op, effect) = self.draw_work();
        let saves_in_background = matches!(op, StoreOp::Save { background, .. } if background);
        let saves = matches!(op, StoreOp::Save { .. });
        self.push(op);
        self.apply(effect);
        if saves && !saves_in_background && self.rng.below(2 * self.clean_every) == 0 {
            self.push(StoreOp::Clean { background: false });
        }
        // This shows whether the cleaner relies on a snapshot before it is durable.
        if saves_in_background && self.rng.chance(ratio(1, 2)) {
            self.push(StoreOp::Clean { background: true });
        }
        self.sometimes_commit();
        self.sometimes_read();
        self.sometimes_prepare();
    }

    fn sometimes_prepare(&mut self) {
        if let Some(rng) = &mut self.prepare_rng
            && rng.chance(ratio(1, 3))
        {
            self.push(StoreOp::Prepare { background: false });
        }
    }

    /// Sometimes adds a read near the entries that the next purge removes. If they are purged
    /// already, the run skips the step.
    fn sometimes_read(&mut self) {
        if let Some(rng) = &mut self.read_rng
            && self.last > 0
            && rng.chance(ratio(1, 6))
        {
            let oldest = self.applied.saturating_sub(READ_BACK_MAX).max(1);
            let from = Index(rng.between(oldest, self.last));
            let background = rng.chance(ratio(3, 4));
            self.push(StoreOp::Read { from, background });
        }
    }

    /// Sometimes adds a commit of entries, which then count as applied.
    fn sometimes_commit(&mut self) {
        if let Some(rng) = &mut self.commit_rng
            && self.last > self.applied
            && rng.chance(ratio(1, 3))
        {
            let upto = rng.between(self.applied + 1, self.last);
            self.applied = upto;
            if rng.chance(ratio(1, 8)) {
                // No error of the hint's file may stop the store.
                let kind = *rng.pick(&[OpKind::Create, OpKind::Write]);
                let trigger = aim(kind, "commit", 1).failure(1, *rng.pick(STORE_FAULTS));
                self.push(StoreOp::Fail(trigger));
            }
            self.push(StoreOp::Commit { upto: Index(upto) });
            // Other members have these entries, and no later step may replace them.
            if upto > self.synced {
                self.sync_all();
            }
        }
    }

    /// Updates what the store must hold after a step that was carried out.
    fn apply(&mut self, effect: Effect) {
        match effect {
            Effect::Nothing => {}
            Effect::Log {
                from,
                terms,
                synced,
            } => {
                // The store syncs an append that replaces entries, even one marked `unsynced`.
                let synced = (synced || from <= self.last) && !self.host.pipelines;
                self.synced = self.synced.min(from - 1);
                self.terms.split_off(&from);
                self.last = from - 1 + terms.len() as u64;
                self.terms.extend((from..).zip(terms));
                if synced {
                    self.synced = self.last;
                }
            }
            Effect::Synced => self.synced = self.last,
            Effect::Applied(upto) => self.applied = self.applied.max(upto),
            Effect::Installed { last, keeps_log } => {
                if !keeps_log {
                    self.terms.clear();
                    self.last = last;
                }
                self.synced = self.last;
                self.applied = self.applied.max(last);
            }
        }
    }

    /// The log may or may not have the entries from here on.
    pub(super) fn forget_from(&mut self, from: u64) {
        self.terms.split_off(&from);
        self.last = self.last.min(from - 1);
        self.synced = self.synced.min(self.last);
    }

    /// The store was closed. Some of the unsynced entries may be there, or none.
    pub(super) fn forget_unsynced(&mut self) {
        if self.synced < self.last {
            self.forget_from(self.synced + 1);
            self.new_term();
        }
    }

    /// The step may have been carried out or not. The next steps must apply to both cases.
    pub(super) fn apply_uncertain(&mut self, op: StoreOp, effect: Effect) {
        match effect {
            Effect::Nothing | Effect::Synced => {}
            Effect::Log { from, .. } => self.forget_from(from),
            // The save may have happened, so no later step may replace these entries.
            Effect::Applied(upto) => self.applied = self.applied.max(upto),
            // The install is repeated. If it was already done, this changes nothing.
            Effect::Installed { .. } => {
                self.push(op);
                self.apply(effect);
            }
        }
        self.new_term();
    }

    /// Draws the next step of the workload. The caller pushes it, and applies its effect.
    /// This may itself push a `Sync` that the step needs, so push a fault only after the call.
    pub(super) fn draw_work(&mut self) -> (StoreOp, Effect) {
        assert!(self.applied <= self.last, "an applied entry is missing");
        // The width of a range is its weight. If a guard fails, the step is an append.
        // `StoreOp` says what each step does.
        let is_favoured = self.rng.chance(ratio(1, 4));
        let kind = if is_favoured {
            *self.rng.pick(&self.favoured)
        } else {
            self.rng.below(32)
        };
        match kind {
            0..12 => self.append(),
            12..15 => self.replace(),
            15 if self.last > self.applied => {
                let from = self.rng.between(self.applied + 1, self.last);
                self.new_term();
                let effect = Effect::Log {
                    from,
                    terms: Vec::new(),
                    synced: true,
                };
                (StoreOp::Truncate { from: Index(from) }, effect)
            }
            16..19 => self.hard_state(),
            19..22 if self.can_save() => self.save(),
            22..25 => self.install(),
            // While entries are unsynced, `Sync` takes a third of the weight of `Clean`.
            27 if self.synced < self.last => (StoreOp::Sync, Effect::Synced),
            25..28 if self.rng.below(self.clean_every) == 0 => {
                let background = self.rng.chance(ratio(1, 4));
                (StoreOp::Clean { background }, Effect::Nothing)
            }
            28 => {
                let background = self.rng.chance(ratio(1, 4));
                (StoreOp::Prepare { background }, Effect::Nothing)
            }
            29 => (StoreOp::Wait, Effect::Nothing),
            30 => (StoreOp::Check, Effect::Nothing),
            _ => self.append(),
        }
    }

    fn append(&mut self) -> (StoreOp, Effect) {
        if self.rng.chance(ratio(1, 8)) {
            self.new_term();
        }
        self.append_from(self.last + 1, self.term)
    }

    pub(super) fn appends(&mut self, count_min: u64, count_max: u64) {
        for _ in 0..self.rng.between(count_min, count_max) {
            let (op, effect) = self.append();
            self.push(op);
            self.apply(effect);
        }
    }

    /// A new leader replaces the end of the log, with entries of its own term or of an earlier one.
    /// Raft allows the latter if the replaced entries never reached a quorum. The odd terms are for
    /// this: terms `4 6 6` may become `4 5`. But `6 6` can't become `6 5`, as terms never fall.
    fn replace(&mut self) -> (StoreOp, Effect) {
        self.new_term();
        let depth = self.rng.between(0, (self.last - self.applied).min(12));
        let from = self.last + 1 - depth;
        let before = match from {
            1 => Some(0),
            from => self.terms.get(&(from - 1)).copied(),
        };
        let replaced = self.terms.get(&from).copied();
        if let (Some(term), Some(rng)) = (replaced, &mut self.rewrite_rng)
            && rng.chance(ratio(1, 2))
        {
            return self.append_from(from, term);
        }
        let replaced = replaced.filter(|term| term % 2 == 0);
        match (before, replaced) {
            (Some(before), Some(replaced)) if before < replaced && self.rng.chance(ratio(1, 2)) => {
                self.append_from(from, replaced - 1)
            }
            _ => self.append_from(from, self.term),
        }
    }

    fn append_from(&mut self, from: u64, term: u64) -> (StoreOp, Effect) {
        let count = *self.rng.pick(&[1, 1, 2, 3, BATCH_ENTRIES_MAX]);
        self.batch(from, term, count)
    }

    /// Later steps do not rely on its entries.
    pub(super) fn long_append(&mut self) -> StoreOp {
        self.batch(self.last + 1, self.term, BATCH_ENTRIES_MAX).0
    }

    fn batch(&mut self, from: u64, term: u64, count: u64) -> (StoreOp, Effect) {
        // An entry that is written again in its term is the same one in half of the cases.
        let variant = self.rewrite_rng.as_mut().map_or(0, |rng| rng.below(2));
        let entries = (from..from + count)
            .map(|index| StoreEntry {
                term: Term(term),
                index: Index(index),
                bytes: (hash(&[self.seed, term, index]) ^ variant) % (self.bytes_max + 1),
            })
            .collect();
        let unsynced_rng = self.unsynced_rng.as_mut();
        let unsynced = unsynced_rng.is_some_and(|rng| rng.chance(ratio(5, 6)));
        let effect = Effect::Log {
            from,
            terms: vec![term; count as usize],
            synced: !unsynced,
        };
        (StoreOp::Append { entries, unsynced }, effect)
    }

    fn hard_state(&mut self) -> (StoreOp, Effect) {
        self.vote_term = (self.vote_term + self.rng.between(1, 2)).max(self.term);
        let has_vote = self.rng.chance(ratio(2, 3));
        let vote = has_vote.then(|| NodeId(self.rng.between(1, 3)));
        let term = Term(self.vote_term);
        (StoreOp::HardState { term, vote }, Effect::Nothing)
    }

    fn snapshot_bytes(&mut self) -> u64 {
        let bytes_max = *self.rng.pick(&[0, 100, 1500, 6000]);
        let bytes_max = if self.bytes_max > 100_000 {
            1 << 20
        } else {
            bytes_max
        };
        let bytes = self.rng.between(0, bytes_max);
        // A snapshot that ends with a full chunk is a case of its own. An odd one may be abandoned.
        let unit = *self.rng.pick(&[1, 1, 1, 512]) * (1 + u64::from(self.host.abandons));
        bytes / unit * unit
    }

    /// Counts all synced entries as applied, and returns the last one.
    pub(super) fn apply_synced(&mut self) -> Option<Index> {
        self.applied = self.applied.max(self.synced);
        (self.applied > 0).then_some(Index(self.applied))
    }

    /// The newest applied entry whose term is known.
    pub(super) fn last_applied(&self) -> Option<(Index, Term)> {
        let (index, term) = self.terms.range(..=self.applied).next_back()?;
        Some((Index(*index), Term(*term)))
    }

    pub(super) fn can_save(&self) -> bool {
        self.last > self.applied && !self.terms.is_empty()
    }

    /// Pushes a snapshot save, and returns the `Clean` that follows it, for the caller to push.
    pub(super) fn save_and_clean(&mut self) -> (StoreOp, Effect) {
        let (save, effect) = self.save();
        self.push(save);
        self.apply(effect);
        (StoreOp::Clean { background: false }, Effect::Nothing)
    }

    pub(super) fn save(&mut self) -> (StoreOp, Effect) {
        if self.synced <= self.applied || self.rng.chance(ratio(1, 2)) {
            self.sync_all();
        }
        let upto = self.rng.between(self.applied + 1, self.synced);
        let op = StoreOp::Save {
            upto: Index(upto),
            bytes: self.snapshot_bytes(),
            background: self.rng.chance(ratio(1, 2)),
        };
        (op, Effect::Applied(upto))
    }

    pub(super) fn install(&mut self) -> (StoreOp, Effect) {
        let ends_in_log = self.last > self.applied && self.rng.chance(ratio(2, 3));
        if ends_in_log {
            self.sync_all();
        }
        let last = if ends_in_log {
            self.rng.between(self.applied + 1, self.last)
        } else {
            // After the end of the log, with a gap or without.
            self.last + self.rng.between(1, 10)
        };
        // The log after the snapshot stays only if the log has the snapshot's last entry.
        let own_term = self.terms.get(&last).copied();
        let keeps_log = own_term.is_some() && self.rng.chance(ratio(1, 2));
        let term = match own_term {
            Some(own_term) if keeps_log => own_term,
            _ => {
                self.new_term();
                self.term
            }
        };
        let op = StoreOp::Install {
            last: Index(last),
            term: Term(term),
            bytes: self.snapshot_bytes(),
            background: false,
        };
        (op, Effect::Installed { last, keeps_log })
    }
}
