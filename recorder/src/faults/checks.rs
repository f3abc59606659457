//! Runs the user's check on the states of a run with a fault, each state once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::{CheckRequest, CrashSpec, Verdict};

use super::Stop;
use super::states::{self, Loss, Moment};
use crate::check::{Checker, SearchOptions, Trouble, View, Viewer};
use crate::recording::Recording;

/// The user's check, for the states of one recording.
pub(super) struct Checks<'a> {
    pub checker: Checker<'a>,
    recording: &'a Recording,
    explore: &'a SearchOptions,
    /// With `--observe`: the first event of the restart, and how to see its data.
    pub restart: Option<(usize, &'a Viewer)>,
    /// By the hashes of the state, and its interval.
    verdicts: BTreeMap<(u64, u64, usize), Verdict>,
    pub count: u64,
    /// A state fails unless the program has stored the same bytes again, which was not seen.
    pub depends_on_unseen_stores: bool,
}

impl<'a> Checks<'a> {
    pub fn new(checker: Checker<'a>, recording: &'a Recording, explore: &'a SearchOptions) -> Self {
        Checks {
            checker,
            recording,
            explore,
            restart: None,
            verdicts: BTreeMap::new(),
            count: 0,
            depends_on_unseen_stores: false,
        }
    }

    pub fn moments(
        &self,
        wanted: Vec<usize>,
    ) -> Result<impl Iterator<Item = Result<Moment, Trouble>> + use<'a>, Trouble> {
        let all = states::moments(self.recording, self.explore.options.profile, wanted)
            .map_err(Trouble::Play)?;
        Ok(all.map(|moment| moment.map_err(Trouble::Play)))
    }

    pub fn moment(&self, at: usize) -> Result<Moment, Trouble> {
        states::moment(self.recording, self.explore.options.profile, at).map_err(Trouble::Play)
    }

    /// The first of these losses that fails at this moment, its crash, and the check's message.
    pub fn first_rejected(
        &mut self,
        moment: &Moment,
        losses: &[Loss],
    ) -> Result<Option<(Loss, CrashSpec, String)>, Stop> {
        // A failure is proved only if it happens with those stores, and a pass only without them.
        let saved = states::maybe_stored_again(self.recording, moment.at);
        let rejected = self.first_rejected_with(moment, losses, &saved)?;
        if rejected.is_none() && !saved.is_empty() && !self.depends_on_unseen_stores {
            let without = self.first_rejected_with(moment, losses, &BTreeSet::new())?;
            self.depends_on_unseen_stores = without.is_some();
        }
        Ok(rejected)
    }

    fn first_rejected_with(
        &mut self,
        moment: &Moment,
        losses: &[Loss],
        saved: &BTreeSet<usize>,
    ) -> Result<Option<(Loss, CrashSpec, String)>, Stop> {
        for loss in losses {
            for crash in moment.crashes(self.recording, *loss, saved) {
                if let Verdict::Fail(says) = self.verdict(moment, &moment.after(&crash))? {
                    return Ok(Some((*loss, crash, says)));
                }
            }
        }
        Ok(None)
    }

    pub fn verdict(&mut self, moment: &Moment, state: &SimFs) -> Result<Verdict, Stop> {
        let key = (
            state.image_hash(),
            state.attributes_hash(),
            self.checker.oracle.interval(moment.acknowledged, moment.at),
        );
        if let Some(verdict) = self.verdicts.get(&key) {
            return Ok(verdict.clone());
        }
        let verdict = self.ask(&CheckRequest::new(state, moment.acknowledged, moment.at))?;
        let verdict = self.in_restart(moment, state, verdict)?;
        self.verdicts.insert(key, verdict.clone());
        Ok(verdict)
    }

    /// Whether a written check accepts the files when ACKS has only the lines before this event.
    pub fn passes_with_acks_before(&mut self, moment: &Moment, event: usize) -> Result<bool, Stop> {
        let acknowledged = after_acks(self.recording, 0..event).len();
        let request = CheckRequest::new(&moment.disk, acknowledged, moment.at);
        Ok(self.ask(&request)? == Verdict::Pass)
    }

    /// Fails if the check accepts the state this time.
    pub fn confirm(&mut self, moment: &Moment, state: &SimFs, says: &str) -> Result<(), Stop> {
        let mut request = CheckRequest::new(state, moment.acknowledged, moment.at);
        request.is_repeat = true;
        let verdict = self.ask(&request)?;
        match self.in_restart(moment, state, verdict)? {
            Verdict::Pass => Err(Trouble::Flaky(says.to_owned()).into()),
            _ => Ok(()),
        }
    }

    /// The observer's verdict counts only lines that the first run prints too, but a restart may go
    /// on with `saved 4`. Any line of a restart acknowledges data that has changed since its last line.
    fn in_restart(
        &mut self,
        moment: &Moment,
        state: &SimFs,
        verdict: Verdict,
    ) -> Result<Verdict, Stop> {
        let Some((start, viewer)) = self.restart else {
            return Ok(verdict);
        };
        let mut acks = after_acks(self.recording, start..moment.at);
        if acks.pop() != Some(moment.at) {
            return Ok(verdict);
        }
        let view = |disk: &SimFs| viewer.view(&self.checker, disk)?.ok_or(Stop::Stopped);
        let cached = view(&moment.disk)?;
        if view(state)?.has_data_of(&cached) {
            let is_readable = matches!(cached, View::Observed(seen) if seen.verdict.is_ok());
            return Ok(if is_readable { Verdict::Pass } else { verdict });
        }
        let previous = self.moment(acks.pop().unwrap_or(start))?;
        if verdict != Verdict::Pass
            || self.explore.integrity
            || view(&previous.disk)?.has_data_of(&cached)
        {
            return Ok(verdict);
        }
        let says = "the output differs from that at the restart's last acknowledgement";
        if self.checker.suppresses(state, |text| says.contains(text)) {
            return Ok(Verdict::Suppressed);
        }
        Ok(Verdict::Fail(says.to_owned()))
    }

    fn ask(&mut self, request: &CheckRequest<'_>) -> Result<Verdict, Stop> {
        if !self.checker.budget.has_time() {
            return Err(Stop::Stopped);
        }
        self.count += 1;
        match self.checker.verdict(request)? {
            Verdict::Stopped => Err(Stop::Stopped),
            verdict => Ok(verdict),
        }
    }
}

/// The moments right after the acknowledgements among these events.
pub(super) fn after_acks(recording: &Recording, events: Range<usize>) -> Vec<usize> {
    let acks = events.filter(|event| recording.events[*event].op.is_print());
    acks.map(|event| event + 1).collect()
}
