//! The driver of the model-based test. `Rig::run` applies random operations (`ops.rs`) to a store
//! on a simulated disk, and compares the store with the model ([`Expect`]). After each crash it
//! reopens the store. An operation that does not fit the current state is skipped.

use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;

use afterimage_engine::host::CountingEnv;
use afterimage_engine::store::{Batch, Options, Report, Store};
use afterimage_engine::{Error, Host, Index, Job, Step};
use afterimage_engine_sim::driver::{Driver, Task};
use afterimage_sim::disk::{CrashTrigger, FailTrigger, Fates, Pattern, SimFs, is_injected};
use afterimage_sim::rng::hash;
use afterimage_testing::{LAST_PIECE, MORE_PIECES};

use crate::model::contents::{NO_VOTE, entry, read};
use crate::model::expect::{Contents, Expect, Item, Snapshot, Vote};
use crate::model::ops::{Cut, Op};

const DIR: &str = "/store";
/// The step limit of `drain`: on a full disk the preallocator and the cleaner never finish.
const STEPS_MAX: u64 = 3000;
/// `drain` assumes that all tasks are idle after this many idle steps in a row.
const IDLE_STEPS: u32 = 40;
/// An interrupted open runs fewer steps than this before its power is cut.
const OPEN_STEPS_MAX: u64 = 40;

pub struct Rig {
    disk: SimFs,
    env: Arc<CountingEnv>,
    options: Options,
    running: Option<Driver>,
    /// The model. `versions[0]` is durable, `newest()` includes all submitted batches, `covered()`
    /// is the durable snapshot's last index. `save` and `install` are snapshots in progress.
    expect: Expect,
    /// Entries up to this index count as committed, so no operation may replace them.
    applied: u64,
    /// The term of new entries, not that of the hard state. It rises when entries may be replaced.
    term: u64,
    /// The seed that decides which unsynced writes survive the next power cut.
    fates: u64,
    /// A stack of power cuts: each coming open arms one.
    recovery_cuts: Vec<Cut>,
    /// The disk has no unsynced writes: it is new, or the power was cut since the last open.
    is_all_synced: bool,
    /// A log of crashes and recoveries, for the failure message.
    story: String,
}

type Checked = Result<(), String>;

impl Rig {
    pub fn new(seed: u64, options: Options) -> Self {
        Rig {
            disk: SimFs::new(seed),
            env: Arc::default(),
            options,
            running: None,
            expect: Expect::new(),
            applied: 0,
            term: 1,
            fates: 0,
            recovery_cuts: Vec::new(),
            is_all_synced: true,
            story: String::new(),
        }
    }

    pub fn story(&self) -> &str {
        &self.story
    }

    pub fn run(&mut self, ops: &[Op]) -> Checked {
        self.open()?;
        for op in ops {
            self.op(op).map_err(|what| format!("{op:?}: {what}"))?;
        }
        self.end()
    }

    /// The final check: ends all faults, finishes the work, cuts the power, and compares again.
    fn end(&mut self) -> Checked {
        self.disk.limit_space(None);
        self.disk.disarm_fails();
        self.disk.disarm_crash();
        self.recovery_cuts.clear();
        self.drain(0)?;
        self.check()?;
        self.disk.power_cut(&Fates::Lose);
        self.is_all_synced = true;
        self.open()?;
        self.check()
    }

    fn op(&mut self, op: &Op) -> Checked {
        match op {
            Op::Append { depth, sizes } => self.append(*depth, sizes)?,
            Op::Truncate { depth } => self.truncate(*depth)?,
            Op::HardState { later, vote } => self.vote(*later, *vote)?,
            Op::Save { back, bytes } => self.save(*back, *bytes)?,
            Op::Install {
                offset,
                agrees,
                bytes,
            } => self.install(*offset, *agrees, *bytes)?,
            Op::Run { steps, order } => {
                for step in 0..*steps {
                    self.step(hash(&[*order, u64::from(step)]))?;
                }
            }
            Op::Drain { order } => self.drain(*order)?,
            Op::Cut(cut) => self.arm_cut(cut),
            Op::Kill { recovery } => {
                self.recovery_cuts.extend(recovery.iter().cloned());
                self.kill();
                self.open()?;
            }
            Op::CutRecovery(cut) => self.recovery_cuts.push(cut.clone()),
            Op::Fail { kind, nth, fault } => {
                self.disk.arm_fail(FailTrigger {
                    pattern: Pattern {
                        kind: Some(*kind),
                        name: "*".into(),
                    },
                    nth: *nth,
                    fault: *fault,
                });
            }
            Op::Full { bytes } => self.disk.limit_space(Some(*bytes)),
            Op::Space => {
                self.disk.limit_space(None);
                if self.running.is_none() {
                    self.open()?;
                }
            }
            Op::Evict => _ = self.disk.evict(),
            Op::Check => self.check()?,
        }
        Ok(())
    }
}

/// Operations that submit work. `depth` and `back` count entries from the (durable) end of the log.
impl Rig {
    /// The open store, if it may be given batches.
    fn writable(&self) -> Option<Store> {
        let running = self.running.as_ref()?;
        running.install.is_none().then(|| running.store.clone())
    }

    fn append(&mut self, depth: u64, sizes: &[usize]) -> Checked {
        let Some(store) = self.writable() else {
            return Ok(());
        };
        let last = self.expect.newest().log.last();
        let from = (last + 1 - depth.min(last)).max(self.applied + 1);
        if from <= last {
            self.term += 1;
        }
        let term = self.term;
        let item = |&size: &usize| Item { term, size };
        let items: Vec<Item> = sizes.iter().map(item).collect();
        let entries = (from..)
            .zip(&items)
            .map(|(index, item)| entry(index, *item));
        let batch = Batch::from(entries.collect::<Vec<_>>());
        match store.submit(batch) {
            Ok(ticket) => self.expect.submit(ticket, from, &items, None),
            // The term of the entry before could not be read.
            Err(e) if is_injected_fault(&e) => return self.reopen_after(&e),
            Err(e) => return Err(format!("refused: {e}")),
        }
        Ok(())
    }

    fn truncate(&mut self, depth: u64) -> Checked {
        let Some(store) = self.writable() else {
            return Ok(());
        };
        let last = self.expect.newest().log.last();
        let from = (last + 1).saturating_sub(depth).max(self.applied + 1);
        match store.truncate_suffix(Index(from)) {
            Ok(ticket) => self.expect.submit(ticket, from, &[], None),
            Err(e) if is_injected_fault(&e) => return self.reopen_after(&e),
            Err(e) => return Err(format!("refused: {e}")),
        }
        self.term += 1;
        Ok(())
    }

    fn vote(&mut self, later: u64, vote: u64) -> Checked {
        let Some(store) = self.writable() else {
            return Ok(());
        };
        let now = self.expect.newest().vote;
        // A vote does not change within its term.
        let has_voted = later == 0 && now.vote != NO_VOTE;
        let vote = if has_voted { now.vote } else { vote };
        let next = Vote {
            term: now.term + later,
            vote,
        };
        let batch = Batch::from(afterimage_testing::vote(next.term, vote));
        let ticket = store.submit(batch).map_err(|e| format!("refused: {e}"))?;
        let from = self.expect.newest().log.last() + 1;
        self.expect.submit(ticket, from, &[], Some(next));
        Ok(())
    }

    fn save(&mut self, back: u64, bytes: usize) -> Checked {
        let Some(running) = &mut self.running else {
            return Ok(());
        };
        let durable = &self.expect.versions[0].log;
        let upto = running.store.durable_index().0.saturating_sub(back);
        if running.save.is_some() || upto <= self.expect.covered() || upto <= durable.base {
            return Ok(());
        }
        // Saving would commit `upto`, which the snapshot being installed might contradict.
        let installing = self.expect.install;
        if installing.is_some_and(|install| upto >= install.last) {
            return Ok(());
        }
        // The model must agree with the store that `upto` is durable.
        let Some(item) = self.expect.newest().log.get(upto) else {
            return Err(format!("{upto} is durable, but not in the log"));
        };
        if durable.get(upto) != Some(item) {
            return Err(format!("{upto} counts as durable and is not persisted"));
        }
        let snapshot = Snapshot {
            last: upto,
            term: item.term,
            bytes,
        };
        let source = afterimage_testing::source(snapshot.data());
        running.save = Some(running.store.save_snapshot(snapshot.meta(), source));
        self.expect.save = Some(snapshot);
        self.applied = self.applied.max(upto);
        Ok(())
    }

    /// The snapshot ends `offset` from the log's end. `agrees`: with the log's term there, if any.
    fn install(&mut self, offset: i64, agrees: bool, bytes: usize) -> Checked {
        let newest = &self.expect.newest().log;
        let last = newest.last().saturating_add_signed(offset).max(1);
        let Some(running) = &mut self.running else {
            return Ok(());
        };
        // A leader's snapshot never contradicts what was applied.
        if running.install.is_some() || last <= self.applied {
            return Ok(());
        }
        let ours = newest.get(last).filter(|_| agrees).map(|item| item.term);
        let term = ours.unwrap_or_else(|| {
            self.term += 1;
            self.term
        });
        let snapshot = Snapshot { last, term, bytes };
        let mut install = running.store.install(snapshot.meta());
        let data = snapshot.data();
        let half = data.len() / 2;
        install.push(0, data[..half].to_vec(), MORE_PIECES);
        install.push(half as u64, data[half..].to_vec(), LAST_PIECE);
        running.install = Some(install);
        self.expect.install = Some(snapshot);
        Ok(())
    }
}

/// Stepping the tasks, and crashing.
impl Rig {
    /// Steps the task that the random number `draw` selects. Returns whether anything happened.
    fn step(&mut self, draw: u64) -> Result<bool, String> {
        use Task::{Cleaner, Install, Preallocator, Save, Writer};
        let Some(running) = &mut self.running else {
            return Ok(false);
        };
        let task = [Writer, Cleaner, Preallocator, Save, Install][draw as usize % 5];
        let result = running.step(task);
        let saved = running.saved.take();
        let installed = running.installed.take().is_some_and(|done| done.taken);
        let persisted = running.store.persisted();
        if self.disk.crash_fired() {
            self.lose_power();
            self.open()?;
            return Ok(true);
        }
        self.expect.persisted(persisted);
        if let Some(taken) = saved {
            self.saved(taken)?;
        }
        if installed && let Some(install) = self.expect.install.take() {
            self.expect.installed(install);
            self.applied = self.applied.max(install.last);
        }
        match result {
            Ok(step) => Ok(step == Step::Ran),
            Err(e) => {
                let running = self.running.as_ref();
                let poisoned = running.is_some_and(|running| running.store.is_poisoned());
                if poisoned || !is_injected_fault(&e) {
                    self.reopen_after(&e)?;
                } else if task == Save {
                    self.expect.save = None;
                } else if task == Install {
                    self.expect.install = None;
                }
                Ok(true)
            }
        }
    }

    /// `taken`: the store adopted the snapshot. It must do so exactly if it is newer than its own.
    fn saved(&mut self, taken: bool) -> Checked {
        let Some(save) = self.expect.save.take() else {
            return Err("a save ended that never began".into());
        };
        if taken != (save.last > self.expect.covered()) {
            return Err(format!(
                "{save:?} taken: {taken}, over {:?}",
                self.expect.snapshot
            ));
        }
        if taken {
            self.expect.snapshot = Some(save);
        }
        Ok(())
    }

    /// Runs steps of the tasks, in an order drawn from `order`, until they have nothing to do.
    fn drain(&mut self, order: u64) -> Checked {
        let mut idle = 0;
        for step in 0..STEPS_MAX {
            if self.step(hash(&[order, step]))? {
                idle = 0;
            } else {
                idle += 1;
            }
            if idle == IDLE_STEPS {
                break;
            }
        }
        Ok(())
    }

    fn arm_cut(&mut self, cut: &Cut) {
        self.fates = cut.fates;
        self.disk.arm_crash(CrashTrigger {
            pattern: Pattern::any(),
            nth: cut.nth,
            point: cut.point,
        });
    }

    fn kill(&mut self) {
        self.running = None;
        self.disk.kill();
    }

    fn lose_power(&mut self) {
        self.running = None;
        let report = self.disk.power_cut(&Fates::Random(self.fates));
        self.is_all_synced = true;
        let lines = report.fates.iter().map(|row| &row.line);
        self.note("power cut", &Vec::from_iter(lines));
    }

    /// Reopens the store after an error, keeping the page cache. The error must be an injected one.
    fn reopen_after(&mut self, error: &Error) -> Checked {
        self.note("died", &error.to_string());
        if !is_injected_fault(error) {
            return Err(format!("no fault explains: {error}"));
        }
        self.kill();
        self.open()
    }

    fn note(&mut self, what: &str, detail: &dyn std::fmt::Debug) {
        let _ = writeln!(self.story, "{what}: {detail:?}");
    }
}

/// Opening, and reading everything back.
impl Rig {
    /// Opens the store, again after each injected fault or power cut. On a full disk it stays
    /// closed.
    fn open(&mut self) -> Checked {
        loop {
            let before = self.disk.fork();
            let is_all_synced = std::mem::take(&mut self.is_all_synced);
            if let Some(cut) = self.recovery_cuts.pop() {
                self.arm_cut(&cut);
            }
            let store = match self.try_open() {
                Some(Ok(store)) => store,
                Some(Err(e)) => {
                    self.note("refused", &e.to_string());
                    if !is_injected_fault(&e) {
                        return Err(format!("it does not open: {e}"));
                    }
                    self.kill();
                    if e.is_no_space() {
                        return Ok(()); // until there is space again
                    }
                    continue;
                }
                None => {
                    self.lose_power();
                    continue;
                }
            };
            let found = match read(&store) {
                Ok(found) => found,
                Err(e) if is_injected_fault(&e) => {
                    self.kill();
                    continue;
                }
                Err(e) => return Err(format!("it does not read back: {e}")),
            };
            self.note("found", &found);
            // With unsynced writes, a cut could lose some, and the results would rightly differ.
            if is_all_synced {
                self.check_interrupted_open(&before, &found)?;
            }
            // Checks that a crash may leave this state, and resets the model to it.
            self.expect.recovered(&found)?;
            self.applied = self.expect.covered();
            self.term += 1;
            self.running = Some(Driver::new(store));
            return Ok(());
        }
    }

    /// `None`: the power was cut during the open.
    fn try_open(&mut self) -> Option<Result<Store, Error>> {
        let mut job = open_job(&self.disk, &self.env, &self.options);
        let result = loop {
            let result = job.step();
            if self.disk.crash_fired() {
                return None;
            }
            if let Some(result) = result {
                break result;
            }
        };
        Some(result.map(|(store, _)| store))
    }

    /// Checks that the same is found if a power cut interrupts the open. `copy` is the disk from
    /// before the open.
    fn check_interrupted_open(&self, copy: &SimFs, found: &Contents) -> Checked {
        let draw = hash(&[self.fates, self.env.count()]);
        let mut job = open_job(copy, &self.env, &self.options);
        for _ in 0..draw % OPEN_STEPS_MAX {
            if job.step().is_some() {
                break;
            }
        }
        drop(job);
        copy.power_cut(&Fates::Random(draw));
        let (store, _) = open_job(copy, &self.env, &self.options)
            .run()
            .map_err(|e| format!("the copy does not open: {e}"))?;
        let other = read(&store).map_err(|e| format!("the copy does not read back: {e}"))?;
        if other == *found {
            Ok(())
        } else {
            Err(format!("opened again: {other:?}, not {found:?}"))
        }
    }

    fn check(&mut self) -> Checked {
        let Some(running) = &self.running else {
            return Ok(());
        };
        match read(&running.store) {
            Ok(found) => self.expect.check_live(&found),
            Err(e) if is_injected_fault(&e) => self.reopen_after(&e),
            Err(e) => Err(format!("it does not read back: {e}")),
        }
    }
}

fn open_job(
    disk: &SimFs,
    env: &Arc<CountingEnv>,
    options: &Options,
) -> Job<Result<(Store, Report), Error>> {
    let host = Host {
        fs: disk.boot(),
        env: env.clone(),
    };
    Store::open(host, Path::new(DIR), options.clone())
}

/// Whether an injected fault explains the error. `Poisoned` is assumed to follow from one.
fn is_injected_fault(error: &Error) -> bool {
    match error {
        Error::Io { source, .. } => is_injected(source),
        Error::Poisoned => true,
        _ => false,
    }
}
