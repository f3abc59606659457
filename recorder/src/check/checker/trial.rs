//! Tries the check before the search, on the files as the program left them. That shows whether it
//! works at all, whether it works in namespaces, and whether two of it can run side by side.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::Verdict::{self, Fail, Pass, Stopped};

use super::observing::refusal;
use super::{Cache, Checker, Slot};
use crate::check::compare::Expected;
use crate::check::listeners::{self, Address};
use crate::check::{Check, Trouble};
use crate::lock;

impl Checker<'_> {
    /// `files`: as the program left them.
    pub fn begin(&self, files: &SimFs) -> Result<(), Trouble> {
        match &self.expected {
            None => self.try_check(files),
            Some(Expected::Observed(observer)) => {
                self.try_check(files)?;
                self.try_observer(observer)
            }
            Some(Expected::OldOrNew(_)) => Ok(()),
        }
    }

    /// The check must accept the program's final files, twice.
    fn try_check(&self, files: &SimFs) -> Result<(), Trouble> {
        let Some(mut message) = self.try_twice(files)? else {
            return Ok(());
        };
        // In namespaces a check can't use `sudo`, signal a process of the host, or pass DIR to one.
        // Without them it could change the originals, which may be just what it has tried.
        if self.jobs.has_namespaces() && !self.jobs.originals().is_empty() {
            message += "; note that it runs in namespaces, where your own copies of the files are \
                        read-only, unless AFTERIMAGE_NO_NAMESPACES=1 is set";
        } else if self.jobs.has_namespaces()
            && !self.jobs.wants_network()
            && !self.has_timed_out.load(Ordering::Relaxed)
            && self.budget.has_time()
        {
            lock(&self.idle).clear();
            *lock(&self.verdicts) = Default::default();
            self.give_up_namespaces();
            if self.try_twice(files)?.is_none() {
                self.failure_in_namespaces.get_or_init(|| message);
                return Ok(());
            }
        } else if let Some(note) = self.jobs.note_on_links() {
            message += &format!("; note that {note}");
        }
        Err(match (self.observer(), &self.explore.check) {
            (Some(observer), _) => refusal(
                observer,
                format!("it fails in the directory as the program left it: {message}"),
            ),
            (None, Check::Restart(_)) => Trouble::NoRestart(message),
            _ => Trouble::Refused(message),
        })
    }

    /// Whether `begin` has found that the check works only without namespaces.
    pub fn fails_in_namespaces(&self) -> bool {
        self.failure_in_namespaces.get().is_some()
    }

    pub fn give_up_namespaces(&self) {
        self.jobs.give_up_namespaces("the check fails in them");
    }

    /// The check's message, if it fails each time.
    fn try_twice(&self, files: &SimFs) -> Result<Option<String>, Trouble> {
        let mut slot = self.new_slot()?;
        if self.jobs.wants_network() && !self.jobs.has_namespaces() {
            self.run_alone("there is no private network", /* is_of_network */ true);
        }
        let (first, addresses) = self.try_once(&mut slot, files)?;
        let again = if !self.budget.has_time() {
            Stopped
        } else if addresses.is_empty() {
            self.try_once(&mut slot, files)?.0
        } else {
            // Only another job shows whether the addresses depend on `$AFTERIMAGE_JOB`.
            slot.runner.end_server();
            let mut other = self.new_slot()?;
            let (again, others) = self.try_once(&mut other, files)?;
            if let Some(shared) = addresses.intersection(&others).next() {
                let is_of_network = !matches!(shared, Address::Path(_));
                self.run_alone(&format!("each listens on {shared}"), is_of_network);
            } else {
                lock(&self.idle).push(other);
            }
            again
        };
        lock(&self.idle).push(slot);
        match (first, again) {
            (Pass, Fail(message)) | (Fail(message), Pass) => Err(Trouble::Flaky(message)),
            (Fail(message), _) | (_, Fail(message)) => Ok(Some(message)),
            _ => Ok(None),
        }
    }

    /// Also returns the addresses on which the check listened, and which parallel ones could reach.
    fn try_once(
        &self,
        slot: &mut Slot<'_>,
        files: &SimFs,
    ) -> Result<(Verdict, BTreeSet<Address>), Trouble> {
        let is_parallel = self.explore.options.jobs > 1 && self.clash.get().is_none();
        let supervisor = slot.runner.job.supervisor.as_ref().filter(|_| is_parallel);
        let ancestor = supervisor.map(|supervisor| supervisor.process());
        let mut check = || match self.observer() {
            None => self.verdict_in(slot, files, self.printed.len(), Cache::Bypass),
            Some(_) => Ok(match self.observe(slot, files, 0, Cache::Bypass)?.verdict {
                Ok(()) => Pass,
                Err(_) if self.budget.is_cancelled() => Stopped,
                Err(failure) => Fail(failure.message),
            }),
        };
        let (verdict, mut addresses) = match ancestor {
            Some(ancestor) => listeners::during(ancestor, check),
            None => (check(), BTreeSet::new()),
        };
        addresses.retain(|address| match address {
            Address::Path(path) => !self.jobs.is_private(path),
            Address::Tcp(_) | Address::Abstract(_) => !self.jobs.wants_network(),
        });
        Ok((verdict?, addresses))
    }
}
