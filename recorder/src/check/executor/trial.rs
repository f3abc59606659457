//! Tries the check before the search, on the files as the program left them. That shows whether it
//! works at all, whether it works in namespaces, and whether two of it can run side by side.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use super::Executor;
use crate::check::listeners::{self, Address};
use crate::check::oracle::{Attempt, unless_halted};
use crate::check::{Trouble, Verdict};
use crate::lock;

impl Executor<'_> {
    /// The check must accept the program's final files, twice. Returns its message if it does not.
    pub fn trial(&self, attempt: Attempt<'_>) -> Result<Option<String>, Trouble> {
        let Some(mut message) = self.try_twice(attempt)? else {
            return Ok(None);
        };
        // In namespaces a check can't look at a process of the host, or pass DIR to one. Without
        // them, the sandbox still keeps its signals and connections from those processes.
        if self.jobs.has_namespaces()
            && !self.jobs.wants_network()
            && !self.has_timed_out.load(Ordering::Relaxed)
            && self.budget.has_time()
        {
            lock(&self.idle).clear();
            *lock(&self.verdicts) = Default::default();
            self.give_up_namespaces();
            if self.try_twice(attempt)?.is_none() {
                self.failure_in_namespaces.get_or_init(|| message);
                return Ok(None);
            }
        } else if let Some(note) = self.jobs.note_on_links() {
            message += &format!("; note that {note}");
        }
        Ok(Some(message))
    }

    /// Whether the trial has found that the check works only without namespaces.
    pub fn fails_in_namespaces(&self) -> bool {
        self.failure_in_namespaces.get().is_some()
    }

    pub fn give_up_namespaces(&self) {
        self.jobs.give_up_namespaces("the check fails in them");
    }

    /// The check's message, if it fails each time.
    fn try_twice(&self, attempt: Attempt<'_>) -> Result<Option<String>, Trouble> {
        self.add_slot()?;
        if self.jobs.wants_network() && !self.jobs.has_namespaces() {
            self.run_alone("there is no private network", /* is_of_network */ true);
        }
        let (first, addresses) = self.try_once(attempt)?;
        let again = if !self.budget.has_time() {
            None
        } else if addresses.is_empty() {
            self.try_once(attempt)?.0
        } else {
            // Only another job shows whether the addresses depend on `$AFTERIMAGE_JOB`.
            self.end_servers();
            self.add_slot()?;
            let (again, others) = self.try_once(attempt)?;
            if let Some(shared) = addresses.intersection(&others).next() {
                let is_of_network = !matches!(shared, Address::Path(_));
                self.run_alone(&format!("each listens on {shared}"), is_of_network);
                lock(&self.idle).pop();
            }
            again
        };
        let has_passed = [&first, &again].contains(&&Some(Ok(())));
        match first.into_iter().chain(again).find_map(Result::err) {
            Some(failure) if has_passed => Err(Trouble::Flaky(failure.message)),
            failure => Ok(failure.map(|it| it.message)),
        }
    }

    /// The next check runs in a new job.
    fn add_slot(&self) -> Result<(), Trouble> {
        self.new_slot().map(|slot| lock(&self.idle).push(slot))
    }

    /// Also returns the addresses on which the check listened, and which parallel ones could reach.
    fn try_once(
        &self,
        attempt: Attempt<'_>,
    ) -> Result<(Option<Verdict>, BTreeSet<Address>), Trouble> {
        let is_parallel = self.explore.options.jobs > 1 && self.clash.get().is_none();
        let supervisor = self.with_slot(|slot| Ok(slot.runner.job.supervisor.clone()))?;
        let (verdict, mut addresses) = match supervisor.filter(|_| is_parallel) {
            Some(supervisor) => listeners::during(supervisor.process(), attempt),
            None => (attempt(), BTreeSet::new()),
        };
        addresses.retain(|address| match address {
            Address::Path(path) => !self.jobs.is_private(path),
            Address::Tcp(_) | Address::Abstract(_) => !self.jobs.wants_network(),
        });
        Ok((unless_halted(verdict)?, addresses))
    }
}
