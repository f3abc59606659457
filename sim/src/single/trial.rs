//! Opens a copy of a running store's undamaged disk, after a power cut or with a bad file. A fault of
//! the plan ends the process, so a plan can test few of the moments of a long-lived store.

use std::path::Path;
use std::sync::Arc;

use afterimage_engine::__private::MemberStore;
use afterimage_engine::repair::{Doubt, Position};
use afterimage_engine::store::{Batch, Report, Store};
use afterimage_engine::{
    Entry, Error, Host, Index, Job, Membership, NodeId, SnapshotMeta, Step, Term,
};

use super::audit::{Audit, Audited, Mismatch, Readers, demand};
use super::mirror::Mirror;
use super::tamper::{self, Tampering};
use super::{STEPS_MAX, Single, store_options};
use crate::check::{DiskDamage, check_copy};
use crate::disk::{Fates, SimFs};
use crate::engine::copies::{EntryCopy, copies};
use crate::engine::{DIR, stored};
use crate::env::SimEnv;
use crate::model::{Finding, RuleId};
use crate::plan::{NODE, NodeSetup};
use crate::rng::SimRng;
use crate::trace::Contents;

/// Above each term of a plan.
const LATE_TERM: Term = Term(1 << 40);
const READS_OF_A_BAD_FILE: u32 = 12;

struct Trial<'a> {
    run: &'a Single,
    copy: SimFs,
    rng: SimRng,
}

impl Single {
    /// Makes a trial with a probability of one in `odds`.
    pub(super) fn sometimes_try(&mut self, odds: u64) {
        let draw = self.rng.next_u64();
        if draw.is_multiple_of(odds) {
            self.try_copy(draw, /* loses_all */ false);
        }
    }

    /// The plan's own power cut may happen to keep what was never synced.
    pub(super) fn try_losing_all(&mut self) {
        self.try_copy(self.disk.op_count(), /* loses_all */ true);
    }

    fn try_copy(&mut self, draw: u64, loses_all: bool) {
        let is_due = self.plan.node.host.audits && self.checks_causes;
        let Some(up) = self.up.as_ref().filter(|_| is_due) else {
            return;
        };
        if self.recorder.model().node(NODE).disk_damage != DiskDamage::None
            || self.disk.is_read_only()
        {
            return;
        }
        let mut trial = Trial {
            run: self,
            copy: self.disk.fork(),
            rng: SimRng::new(draw, "trial"),
        };
        // While a task runs, the files are ahead of the mirror.
        let is_idle = !up.is_stalled() && up.driver.save.is_none() && up.driver.install.is_none();
        let chosen = (is_idle && !loses_all && trial.rng.below(2) == 0)
            .then(|| tamper::choose(&trial.copy, self.ledger.is_some(), &mut trial.rng));
        let (rule, fault, result) = if let Some((name, way)) = chosen.flatten() {
            let what = way
                .apply(&*trial.copy.boot(), &name, &mut trial.rng)
                .expect("a copy has no faults");
            trial.copy.sync_all();
            (
                RuleId::BadFileReported,
                format!("{name} {what}"),
                trial.with_bad_file(&name, way, &up.mirror),
            )
        } else {
            (
                RuleId::AlwaysRecoverable,
                "the power is cut now".to_owned(),
                trial.after_power_cut(loses_all),
            )
        };
        let problem = match result {
            Ok(()) => return,
            Err(Mismatch::Failed(error)) => error.to_string(),
            Err(Mismatch::Wrong(problem)) => problem,
        };
        self.violate(Finding::new(
            rule,
            format!("on a copy of the disk, {fault}: {problem}"),
        ));
    }
}

impl Trial<'_> {
    fn host(&mut self) -> Host {
        let fs = crate::mutants::wrap(self.copy.boot(), self.run.options.mutant);
        let env = Arc::new(SimEnv::new(self.rng.next_u64(), "env"));
        Host { fs, env }
    }

    fn open(&mut self, id: NodeId) -> Result<(Store, Report), Error> {
        let (host, dir, options) = (self.host(), Path::new(DIR), store_options(&self.run.plan));
        match self.run.ledger {
            None => Store::open(host, dir, options).run(),
            Some(_) => Job::new(MemberStore::open(
                host,
                dir,
                options,
                id,
                NodeSetup::default().snapshot_bytes,
            ))
            .run(),
        }
    }

    fn after_power_cut(&mut self, loses_all: bool) -> Audited {
        let draw = self.rng.next_u64();
        self.copy
            .power_cut_unreported(&if loses_all || draw.is_multiple_of(3) {
                Fates::Lose
            } else {
                Fates::Random(draw)
            });
        let (store, report) = self.open(NODE)?;
        if let Some(doubt) = MemberStore(&store).doubt() {
            // A part of a sector can look like damage: see `docs/repair.md`.
            return demand(
                self.run.had_short_write,
                format_args!("the member says that it {doubt}"),
            );
        }
        demand(!report.bad_hard_state_slot, "the open reports a bad slot")?;
        let (acked, found) = (
            &self.run.recorder.model().node(NODE).store,
            Contents::read(&store)?,
        );
        check_copy(acked, &found, None).map_err(Mismatch::Wrong)?;
        if self.rng.below(8) > 0 {
            return Ok(());
        }
        // Released versions read a plain store's files, and do not know masks.
        let is_member = self.run.ledger.is_some();
        let is_wrong = |it: &EntryCopy| {
            if is_member {
                it.has_zero_sector
            } else {
                it.is_masked
            }
        };
        demand(
            !copies(&self.copy).iter().any(is_wrong),
            "a record is not masked as the format says",
        )?;
        if !is_member {
            return use_on_one_thread(&store, &self.copy, found.last_index.next());
        }
        drop(store);
        let is_unnoticed = MemberStore(&self.open(NodeId(2))?.0).doubt() != Some(Doubt::Votes);
        demand(
            !is_unnoticed,
            "another member opens the directory, and takes its votes for its own",
        )
    }

    fn with_bad_file(&mut self, name: &str, way: Tampering, mirror: &Mirror) -> Audited {
        let before = self.copy.fork();
        // A report must outlast a process that ends before it has passed the report on.
        let mut opened = self.open(NODE);
        while opened.is_ok() && self.rng.below(2) == 0 {
            drop(opened);
            opened = self.open(NODE);
        }
        let may_refuse = way != Tampering::NewerVersion
            && name != "commit"
            && (self.run.ledger.is_none() || way == Tampering::OtherLog);
        let (store, report) = match opened {
            Err(Error::Version { .. }) if way == Tampering::NewerVersion => return Ok(()),
            Err(Error::Corrupt { .. }) if may_refuse => return Ok(()),
            opened => opened?,
        };
        let doubt = MemberStore(&store).doubt();
        match (way, name) {
            (Tampering::Delete | Tampering::Garble, "member" | "hardstate") => {
                demand(
                    doubt == Some(Doubt::Votes),
                    "the open does not doubt the votes",
                )?;
                drop(store);
                let plain =
                    Store::open(self.host(), Path::new(DIR), store_options(&self.run.plan)).run();
                return demand(
                    matches!(plain, Err(Error::Misuse(_))),
                    "a plain store opens the directory of a member in doubt",
                );
            }
            (Tampering::Flip, "hardstate") if report.bad_hard_state_slot => {
                return demand(
                    !self.run.plan.node.host.strict_slots,
                    "the open accepts a bad slot",
                );
            }
            // A save that has failed may have left one good copy.
            (Tampering::Flip, "member") => {
                return demand(
                    doubt.is_none() || self.run.had_io_error,
                    "the open does not use the other copy",
                );
            }
            (Tampering::Flip | Tampering::OtherLog, "commit") => {
                demand(report.commit_hint == Index(0), "the open uses the hint")?;
            }
            (Tampering::Flip | Tampering::Delete | Tampering::Shorten, _) => {}
            (Tampering::OtherLog, _) if self.run.ledger.is_some() => {}
            _ => return demand(false, "the open accepts that"),
        }
        let (acked, found) = (
            &self.run.recorder.model().node(NODE).store,
            Contents::read(&store)?,
        );
        if let Some(doubt) = doubt {
            let index = acked.durable_index();
            let end = Position::new(acked.term(index).unwrap_or_default(), index);
            let is_covered = found.last_index >= index || doubt >= Doubt::Entries(end);
            return demand(
                is_covered,
                format_args!("the member has lost {end}, and says only that it {doubt}"),
            );
        }
        if !found.corrupt {
            let is_cut = self.run.ledger.is_none()
                && report.ambiguous_tail
                && found.last_index < acked.durable_index();
            check_copy(acked, &found, is_cut.then(|| stored::intact(&before)))
                .map_err(Mismatch::Wrong)?;
        }
        // A member may have set a file aside that it did not need.
        if self.run.ledger.is_some() {
            return demand(
                !found.corrupt || scrub_finds_damage(&store),
                "a read finds the damage, and the scrub does not",
            );
        }
        let (mirror, readers) = (&mirror.reopened(found.last_index), &mut Readers::default());
        let mut audit = Audit {
            store: &store,
            mirror,
            readers,
            host: self.run.plan.node.host,
            rng: &mut self.rng,
        };
        (0..READS_OF_A_BAD_FILE).try_for_each(|_| match audit.run() {
            Err(Mismatch::Failed(Error::Corrupt { .. })) => Ok(()),
            result => result,
        })
    }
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
    let install = store.install(SnapshotMeta {
        last_index,
        last_term: LATE_TERM,
        membership: Membership::default(),
    });
    install.finish()?.run()?;
    let mut cleaner = store.cleaner();
    for _ in 0..STEPS_MAX {
        if cleaner.step()? != Step::Ran {
            break;
        }
    }
    let status = store.status();
    demand(
        status.first_index > last_index && status.garbage == 0,
        "an install leaves a part of the old log",
    )
}

fn scrub_finds_damage(store: &Store) -> bool {
    let mut upkeep = store.upkeep();
    let mut first_pass = (0..STEPS_MAX).take_while(|_| MemberStore(store).scrub(u64::MAX) == 0);
    first_pass
        .find_map(|_| upkeep.step().err())
        .is_some_and(|it| it.is_damage())
}
