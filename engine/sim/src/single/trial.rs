//! Opens a copy of a running store's undamaged disk, after a power cut or with a bad file. A fault of
//! the plan ends the process, so a plan can test few of the moments of a long-lived store.

use std::path::Path;
use std::sync::Arc;

use afterimage_engine::format::parse_segment_name;
use afterimage_engine::fs::Fs;
use afterimage_engine::raft::LogView;
use afterimage_engine::repair::{Doubt, Position};
use afterimage_engine::store::{MemberStore, Options, Report, Store};
use afterimage_engine::{Error, Host, Index, Job, NodeId};
use afterimage_sim::check::{DiskDamage, check_copy};
use afterimage_sim::disk::{Fates, OpKind, OpRecord, SimFs};
use afterimage_sim::execute::env::SimEnv;
use afterimage_sim::plan::{NODE, NodeSetup};
use afterimage_sim::rng::SimRng;
use afterimage_sim::trace::Complaint;

use super::audit::{Audit, Readers};
use super::follow_up::scrub;
use super::tamper::{self, Tampering};
use super::{Single, store_options};
use crate::check::on_disk::copies::{EntryCopy, copies, has_ambiguous_tail};
use crate::check::on_disk::stored;
use crate::check::one_store::Mirror;
use crate::check::one_store::probes::{self, Audited, CopyFault, Mismatch, demand};
use crate::contents;
use crate::node::DIR;

const READS_OF_A_BAD_FILE: u32 = 12;

pub(super) struct Trial<'a> {
    run: &'a Single,
    pub copy: SimFs,
    /// The process that runs on the copy.
    fs: Option<Arc<dyn Fs>>,
    pub rng: SimRng,
    /// The settings of the next open.
    pub options: Options,
    pub snapshot_bytes: u64,
    pub began_alone: bool,
    /// Those of the power cut, if it has met the copy unchanged.
    fates: Option<Fates>,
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
            fs: None,
            options: store_options(&self.plan),
            snapshot_bytes: NodeSetup::default().snapshot_bytes,
            began_alone: false,
            fates: None,
        };
        // While a task runs, the files are ahead of the mirror.
        let is_idle = !up.is_stalled() && up.driver.save.is_none() && up.driver.install.is_none();
        let chosen = (is_idle && !loses_all && trial.rng.below(2) == 0)
            .then(|| tamper::choose(&trial.copy, self.ledger.is_some(), &mut trial.rng));
        let (fault, result) = if let Some((name, way)) = chosen.flatten() {
            let has_unsynced = up.store().durable_index() < up.store().last_index();
            let salvages = self.ledger.is_some() && parse_segment_name(&name).is_some();
            let (what, result) = if salvages && has_unsynced && trial.rng.below(2) == 0 {
                let what = trial.tamper_in_cache(&name, Tampering::Garble);
                (what, trial.keeps_what_it_salvages())
            } else {
                let what = trial.tamper(&name, way);
                (what, trial.with_bad_file(&name, way, &up.mirror))
            };
            (CopyFault::BadFile { name, what }, result)
        } else {
            (CopyFault::PowerCut, trial.after_power_cut(loses_all))
        };
        let finding = probes::check_trial(fault, result);
        let is_explained = finding.is_some()
            && self.recorder.has_walkthrough()
            && self.recorder.violation().is_none();
        // Only a failure is worth the time for a report, so its power cut is repeated.
        if let Some(fates) = trial.fates.take().filter(|_| is_explained) {
            trial.copy = self.disk.fork();
            let cut = trial.copy.power_cut(&fates);
            let opened = trial.open(NODE);
            let contents = opened.and_then(|(store, _)| contents::read(&store));
            let walkthrough = self.recorder.walkthrough().expect("it was asked above");
            walkthrough.fail_by_trial(NODE, cut, contents.map_err(|error| Complaint::of(&error)));
        }
        self.violate(finding);
    }
}

impl Trial<'_> {
    fn host(&mut self) -> Host {
        let fs = afterimage_sim::mutants::wrap(
            self.fs.insert(self.copy.boot()).clone(),
            self.run.options.mutant,
        );
        let env = Arc::new(SimEnv::new(self.rng.next_u64(), "env"));
        Host { fs, env }
    }

    /// Returns what has happened to the file, in words.
    pub fn tamper(&mut self, name: &str, way: Tampering) -> &'static str {
        let what = self.tamper_in_cache(name, way);
        self.copy.sync_all();
        what
    }

    fn tamper_in_cache(&mut self, name: &str, way: Tampering) -> &'static str {
        let fs = self.fs.get_or_insert_with(|| self.copy.boot());
        let what = way.apply(&**fs, name, &mut self.rng);
        what.expect("a copy has no faults")
    }

    fn begin_open(&mut self, id: NodeId) -> Job<Result<(Store, Report), Error>> {
        let (host, dir, options) = (self.host(), Path::new(DIR), self.options.clone());
        match self.run.ledger {
            None => Store::open(host, dir, options),
            Some(_) => Job::new(MemberStore::open(
                host,
                dir,
                options,
                id,
                self.began_alone,
                self.snapshot_bytes,
            )),
        }
    }

    pub fn open(&mut self, id: NodeId) -> Result<(Store, Report), Error> {
        self.begin_open(id).run()
    }

    /// Kills an open right after it has changed a directory entry, which is then only in the page
    /// cache. The result does not matter: the next open is checked.
    fn interrupt_open(&mut self, kind: OpKind, prefix: &str) {
        let mut job = self.begin_open(NODE);
        let prefix = format!("/{prefix}");
        let is_due =
            |op: &OpRecord| op.kind == kind && op.to.as_ref().unwrap_or(&op.path).contains(&prefix);
        self.copy.record_ops(true);
        while job.step().is_none() && !self.copy.take_ops().iter().any(is_due) {}
        self.copy.kill();
        self.copy.record_ops(false);
    }

    fn after_power_cut(&mut self, loses_all: bool) -> Audited {
        let draw = self.rng.next_u64();
        let interrupts_opens = !loses_all && draw % 12 == 1;
        if interrupts_opens {
            self.interrupt_open(OpKind::Rename, "log-");
            self.interrupt_open(OpKind::Unlink, "log-");
        }
        let fates = if loses_all || draw.is_multiple_of(3) {
            Fates::Lose
        } else {
            Fates::Random(draw)
        };
        self.copy.power_cut_unreported(&fates);
        self.fates = (!interrupts_opens).then_some(fates);
        let (store, report) = self.open(NODE)?;
        if let Some(doubt) = MemberStore(&store).doubt() {
            return demand(
                has_ambiguous_tail(&self.copy),
                format_args!("the member says that it {doubt}"),
            );
        }
        demand(!report.bad_hard_state_slot, "the open reports a bad slot")?;
        let (acked, found) = (
            &self.run.recorder.model().node(NODE).store,
            contents::read(&store)?,
        );
        check_copy(acked, &found, None).map_err(Mismatch::Wrong)?;
        if self.rng.below(8) > 0 {
            return Ok(());
        }
        // Only a member's segments have masks.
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
        if is_member {
            self.follow_up_on_member(store)
        } else {
            self.follow_up_on_store(store)
        }
    }

    /// The segments before the damage may be only in the page cache, and an open counts its log as durable.
    fn keeps_what_it_salvages(&mut self) -> Audited {
        let salvaged = self.open(NODE)?.0.last_index();
        self.copy.power_cut_unreported(&Fates::Lose);
        let left = self.open(NODE)?.0.last_index();
        demand(
            left >= salvaged,
            format_args!(
                "the open keeps the log up to {salvaged}, and a power cut only up to {left}"
            ),
        )
    }

    /// A plain store would take the shortened log of a member in doubt for a whole one.
    fn refuses_plain_open(&mut self, member: Store) -> Audited {
        drop(member);
        let plain = Store::open(self.host(), Path::new(DIR), self.options.clone()).run();
        demand(
            matches!(plain, Err(Error::Misuse(_))),
            "a plain store opens the directory of a member in doubt",
        )
    }

    /// Opens a copy of this disk, with a limit on its free space.
    fn open_error(&mut self, disk: &SimFs, free_bytes: Option<u64>) -> Option<Error> {
        let limited = disk.fork();
        // Otherwise the open would get the space of the deleted files that this process holds.
        limited.kill();
        limited.sync_all();
        limited.limit_space(free_bytes);
        let copy = std::mem::replace(&mut self.copy, limited);
        let fs = self.fs.take();
        let error = self.open(NODE).err();
        self.copy = copy;
        self.fs = fs;
        error
    }

    /// Whether an open of this disk fails because the disk is full, whatever its error says.
    fn needs_space(&mut self, disk: &SimFs) -> bool {
        self.open_error(disk, Some(0))
            .is_some_and(|error| error.is_no_space() || self.open_error(disk, None).is_none())
    }

    /// A store that does not open can't free any space. Only a damaged segment needs a copy.
    fn needs_no_more_space(&mut self, damaged: &SimFs) -> Audited {
        demand(
            !self.needs_space(damaged) || self.needs_space(&self.run.disk),
            "only for that reason, the store does not open on a full disk",
        )
    }

    fn with_bad_file(&mut self, name: &str, way: Tampering, mirror: &Mirror) -> Audited {
        let before = self.copy.fork();
        if way == Tampering::Flip && parse_segment_name(name).is_none() {
            self.needs_no_more_space(&before)?;
        }
        if self.run.ledger.is_some() && name == "member" && self.rng.below(2) == 0 {
            // The last process has met damage, so the open salvages the directory.
            self.copy
                .boot()
                .create_new(&Path::new(DIR).join("suspect"))
                .expect("an open removes it");
            self.interrupt_open(OpKind::Rename, name);
        }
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
                return self.refuses_plain_open(store);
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
            contents::read(&store)?,
        );
        if let Some(doubt) = doubt {
            let index = acked.durable_index();
            let end = Position::new(acked.term(index).unwrap_or_default(), index);
            let is_covered = found.last_index >= index || doubt >= Doubt::Entries(end);
            self.refuses_plain_open(store)?;
            if let (Tampering::Flip, Some((base, _))) = (way, parse_segment_name(name)) {
                demand(doubt != Doubt::Votes, "the member doubts its votes")?;
                demand(
                    found.last_index >= index.min(base.prev()),
                    "the member sets intact segments before the damage aside",
                )?;
            }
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
                !found.corrupt || scrub(&store).is_some(),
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
