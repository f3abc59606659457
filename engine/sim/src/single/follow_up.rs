//! Goes on with the store that a trial has recovered on its copy of the disk. Each follow-up checks a
//! guarantee that needs a long sequence of steps, which a plan would hardly ever draw.

use std::io::Cursor;
use std::path::Path;

use afterimage_engine::raft::LogView;
use afterimage_engine::repair::Doubt;
use afterimage_engine::store::{Batch, MemberStore, Store};
use afterimage_engine::{
    Entry, Error, HardState, Index, Job, Membership, NodeId, SnapshotMeta, Step, Term,
};
use afterimage_sim::disk::{FailTrigger, Fates, FaultKind, OpKind, Pattern, SimFs};
use afterimage_sim::plan::NODE;

use super::STEPS_MAX;
use super::tamper::Tampering;
use super::trial::Trial;
use crate::check::on_disk::copies::{has_ambiguous_tail, names};
use crate::check::on_disk::file_sizes::FileSizes;
use crate::check::one_store::probes::{Audited, demand};
use crate::node::DIR;

/// Above each term of a plan.
const LATE_TERM: Term = Term(1 << 40);
/// A state that is much larger than a segment, as a real one is.
const STATE_BYTES: u64 = 64 << 10;
const SEGMENT_BYTES: u64 = 2 << 10;
/// This is also the most segments that stay unsynced.
const OPEN_FILES: usize = 4;
const CUTS_AFTER_SHORT_WRITE: u32 = 8;

impl Trial<'_> {
    pub(super) fn follow_up_on_store(&mut self, store: Store) -> Audited {
        use_on_one_thread(&store, &self.copy, store.last_index().next())?;
        if store.is_poisoned() {
            return Ok(());
        }
        match self.rng.below(3) {
            0 => self.fail_during_save(&store),
            1 => self.tear_first_segments(store),
            _ => self.sync_many_segments(store),
        }
    }

    pub(super) fn follow_up_on_member(&mut self, store: Store) -> Audited {
        let choice = self.rng.below(7);
        match choice {
            0 => return self.lose_votes_while_running(store),
            6 => return self.cut_after_short_write(store),
            _ => {}
        }
        drop(store);
        match choice {
            1 => self.shorten_trail(),
            2 => self.fill_disk(),
            3 => self.trim_damaged_files(),
            4 => {
                // Without `member`, a founder can't know that it has no peers to repair it.
                self.tamper("member", Tampering::Garble);
                self.tamper("hardstate", Tampering::Garble);
                self.began_alone = true;
                self.doubts_votes(NODE, "a founder trusts its overwritten votes")
            }
            _ => self.doubts_votes(
                NodeId(2),
                "another member opens the directory, and takes its votes for its own",
            ),
        }
    }

    fn doubts_votes(&mut self, id: NodeId, otherwise: &str) -> Audited {
        demand(
            MemberStore(&self.open(id)?.0).doubt() == Some(Doubt::Votes),
            otherwise,
        )
    }

    /// A sync that follows a failed one proves nothing, so the save must not go on to its rename.
    fn fail_during_save(&mut self, store: &Store) -> Audited {
        append(store, 0)?;
        let snapshot_id = || {
            self.copy
                .fork()
                .process()
                .id(&Path::new(DIR).join("snapshot"))
                .ok()
        };
        let mut job = save(store, 100);
        if (0..self.rng.between(1, 6)).any(|_| job.step().is_some()) {
            return Ok(());
        }
        let before = snapshot_id();
        let pattern = Pattern {
            kind: Some(OpKind::Write),
            name: "hardstate".into(),
        };
        self.copy.arm_fail(FailTrigger {
            pattern,
            nth: 1,
            fault: FaultKind::Eio,
        });
        demand(
            enter_late_term(store).is_err() && store.is_poisoned(),
            "a failed write of the vote is ignored",
        )?;
        let saved = job.run();
        demand(
            snapshot_id() == before,
            format_args!("a poisoned store replaces its snapshot: {saved:?}"),
        )
    }

    fn reopen_with_small_segments(&mut self, store: Store) -> Result<Store, Error> {
        drop(store);
        (self.options.segment_bytes, self.options.unsynced_bytes) = (SEGMENT_BYTES, 1 << 20);
        (self.options.open_files, self.options.cache_bytes) = (OPEN_FILES, 0);
        Ok(self.open(NODE)?.0)
    }

    /// A power cut may keep later segments and lose the first, so that none follows the snapshot.
    fn tear_first_segments(&mut self, store: Store) -> Audited {
        let durable = store.last_index();
        let store = self.reopen_with_small_segments(store)?;
        append_unsynced(&store, &[SEGMENT_BYTES; OPEN_FILES])?;
        drop(store);
        self.copy
            .power_cut_unreported(&Fates::Random(self.rng.next_u64()));
        demand(
            self.open(NODE)?.1.last_index >= durable,
            "unsynced entries take durable ones with them",
        )
    }

    /// One sync covers several segments. Only a later record proves that, and so tells damage in
    /// them from a torn tail.
    fn sync_many_segments(&mut self, store: Store) -> Audited {
        let store = self.reopen_with_small_segments(store)?;
        let mut older = Vec::new();
        for _ in 0..=OPEN_FILES {
            append(&store, SEGMENT_BYTES)?;
            older.push(store.last_index());
        }
        append_unsynced(&store, &[SEGMENT_BYTES, 0])?;
        // These reads make the pool close each file that it may close.
        for index in older.repeat(2) {
            store.entries(index, 1)?;
        }
        write(&store, Batch::default())?;
        append(&store, 0)?;
        let durable = store.last_index();
        drop(store);
        let is_damaged = self.rng.below(2) == 0;
        if is_damaged {
            let mut segments = names(&self.copy);
            segments.retain(|name| name.starts_with("log-"));
            self.tamper(&segments[segments.len() - 2], Tampering::Flip);
        }
        self.copy.power_cut_unreported(&Fates::Lose);
        match self.open(NODE) {
            Err(Error::Corrupt { .. }) if is_damaged => Ok(()),
            opened => demand(
                opened?.1.last_index == durable,
                "the open drops segments that were synced after their roll",
            ),
        }
    }

    /// A running member has its votes in memory, so damage to their files must cost it nothing.
    fn lose_votes_while_running(&mut self, store: Store) -> Audited {
        let (had, name) = (store.hard_state(), *self.rng.pick(&["hardstate", "member"]));
        self.tamper(name, Tampering::Garble);
        let Some(damage) = scrub(&store) else {
            return demand(
                false,
                format_args!("the scrub misses an overwritten {name}"),
            );
        };
        MemberStore(&store)
            .prepare_repair(damage, Index(0), None)
            .run()?;
        drop(store);
        let store = self.open(NODE)?.0;
        demand(
            store.hard_state() == had && MemberStore(&store).doubt().is_none(),
            format_args!("a running member does not restore an overwritten {name}"),
        )
    }

    /// A power cut may keep the first part of a short write, lose its rest, and keep later appends.
    /// Few random cuts choose just that, so this tries several.
    fn cut_after_short_write(&mut self, store: Store) -> Audited {
        enter_late_term(&store)?;
        append(&store, 0)?;
        let pattern = Pattern {
            kind: Some(OpKind::Write),
            name: "log-*".into(),
        };
        self.copy.arm_fail(FailTrigger {
            pattern,
            nth: 1,
            fault: FaultKind::Short,
        });
        let short_bytes = *self.rng.pick(&[0, 0, 700]);
        append_unsynced(&store, &[short_bytes, 700])?;
        drop(store);
        let written = self.copy.fork();
        (0..CUTS_AFTER_SHORT_WRITE).try_for_each(|_| {
            self.copy = written.fork();
            self.copy
                .power_cut_unreported(&Fates::Random(self.rng.next_u64()));
            let doubt = MemberStore(&self.open(NODE)?.0).doubt();
            demand(
                doubt.is_none() || has_ambiguous_tail(&self.copy),
                "a member takes a short write and a power cut for damage",
            )
        })
    }

    /// The oldest damaged files go first, in whatever order the directory lists them.
    fn trim_damaged_files(&mut self) -> Audited {
        let (fs, name) = (self.copy.boot(), |age| {
            format!("damaged-{:08}-snapshot", 9999 - age)
        });
        for age in 0..3 {
            let file = fs.create_new(&Path::new(DIR).join(name(age)));
            file.and_then(|it| it.set_len(100))
                .expect("a copy has no faults");
        }
        let store = self.open(NODE)?.0;
        MemberStore(&store).trim_aside(100);
        let mut upkeep = store.upkeep();
        run(|| upkeep.step())?;
        let files = FileSizes::read(&self.copy).expect("a copy has no faults");
        demand(
            files.named("damaged-").eq([&(name(0), 100)]),
            "a member does not keep just its newest damaged file",
        )
    }

    /// `follow_space` limits the trail to twice the snapshot, also of segments that an open has found.
    fn shorten_trail(&mut self) -> Audited {
        (self.options.trailing_entries, self.snapshot_bytes) = (1 << 20, 1);
        let store = self.open(NODE)?.0;
        enter_late_term(&store)?;
        append(&store, 0)?;
        save(&store, 0).run()?;
        let covered = store.last_index();
        append(&store, 0)?;
        MemberStore(&store).review_space(covered);
        let mut cleaner = store.cleaner();
        run(|| cleaner.step())?;
        let files = FileSizes::read(&self.copy).expect("a copy has no faults");
        demand(
            files.log_upto(covered) <= 2 * files.bytes_of("snapshot"),
            "a member keeps a trail of more than `snapshot_bytes`",
        )
    }

    /// The log and its preallocated segment must leave the space that the next snapshot needs.
    fn fill_disk(&mut self) -> Audited {
        (self.options.segment_bytes, self.options.chunk_bytes) = (SEGMENT_BYTES, 16 << 10);
        self.options.reserve_bytes = 0;
        let store = self.open(NODE)?.0;
        enter_late_term(&store)?;
        append(&store, 0)?;
        save(&store, STATE_BYTES).run()?;
        let mut cleaner = store.cleaner();
        run(|| cleaner.step())?;
        let spare = self.rng.between(8, 10) * SEGMENT_BYTES;
        if self.rng.below(2) == 0 {
            self.copy.limit_space(Some(STATE_BYTES + spare));
            while append(&store, self.rng.between(200, 400))? != Step::Stalled {
                MemberStore(&store).review_space(store.durable_index());
            }
            return Ok(save(&store, STATE_BYTES).run().map(drop)?);
        }
        self.copy.limit_space(Some(spare));
        // The store measures its disk when it begins a segment.
        append(&store, SEGMENT_BYTES)?;
        append(&store, 0)?;
        MemberStore(&store).review_space(store.durable_index());
        demand(
            !store.preallocator().has_work(),
            "a member preallocates a segment although no snapshot fits",
        )
    }
}

/// Steps a task until it is idle or stalled.
fn run(mut step: impl FnMut() -> Result<Step, Error>) -> Result<Step, Error> {
    let mut steps = (0..STEPS_MAX).map(|_| step());
    steps
        .find(|it| !matches!(it, Ok(Step::Ran)))
        .expect("a task comes to an end")
}

fn write(store: &Store, batch: Batch) -> Result<Step, Error> {
    store.submit(batch)?;
    let mut writer = store.writer();
    run(|| writer.step())
}

fn enter_late_term(store: &Store) -> Result<Step, Error> {
    write(
        store,
        HardState {
            term: LATE_TERM,
            vote: None,
        }
        .into(),
    )
}

fn next_entry(store: &Store, bytes: u64) -> Vec<Entry> {
    vec![Entry::command(
        store.last_index().next(),
        LATE_TERM,
        vec![1; bytes as usize],
    )]
}

fn append(store: &Store, bytes: u64) -> Result<Step, Error> {
    write(store, next_entry(store, bytes).into())
}

fn append_unsynced(store: &Store, sizes: &[u64]) -> Result<(), Error> {
    let mut writer = store.writer();
    for bytes in sizes {
        store.submit_unsynced(next_entry(store, *bytes))?;
        run(|| writer.step())?;
    }
    Ok(())
}

fn late_meta(last_index: Index) -> SnapshotMeta {
    SnapshotMeta {
        last_index,
        last_term: LATE_TERM,
        membership: Membership::default(),
    }
}

fn save(store: &Store, bytes: u64) -> Job<Result<bool, Error>> {
    store.save_snapshot(
        late_meta(store.durable_index()),
        Box::new(Cursor::new(vec![1; bytes as usize])),
    )
}

/// The damage that one pass of a member's scrub finds.
pub(super) fn scrub(store: &Store) -> Option<Error> {
    let mut upkeep = store.upkeep();
    let mut first_pass = (0..STEPS_MAX).take_while(|_| MemberStore(store).scrub(u64::MAX) == 0);
    first_pass
        .find_map(|_| upkeep.step().err())
        .filter(Error::is_damage)
}

/// A recovered store must take an entry and a snapshot, and its tasks must come to an end.
fn use_on_one_thread(store: &Store, disk: &SimFs, index: Index) -> Audited {
    let ticket = store.submit(Batch::from(vec![Entry::command(index, LATE_TERM, [])]))?;
    store.hint_commit(index);
    let mut tasks = store.tasks();
    // The writer must go on after it has found the disk full.
    disk.limit_space(Some(0));
    for _ in 0..STEPS_MAX {
        match tasks.step() {
            Ok(Step::Ran) => {}
            Err(error) if error.is_no_space() => return Ok(()),
            Ok(_) => break,
            Err(error) => return Err(error.into()),
        }
    }
    disk.limit_space(None);
    for _ in 0..STEPS_MAX {
        if !tasks.has_work() || tasks.step()? == Step::Idle {
            break;
        }
    }
    let is_done =
        store.persisted() == ticket && store.status().garbage == 0 && tasks.step()? == Step::Idle;
    demand(is_done, "`Tasks::step` leaves work undone")?;

    let last_index = index.next();
    store.install(late_meta(last_index)).finish()?.run()?;
    let mut cleaner = store.cleaner();
    run(|| cleaner.step())?;
    let status = store.status();
    demand(
        status.first_index > last_index && status.garbage == 0,
        "an install leaves a part of the old log",
    )
}
