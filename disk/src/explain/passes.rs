//! The stages of a search in their order, and a log of how far its passes have come.

use std::collections::BTreeSet;

use super::coverage::{Coverage, GapClass};
use super::states::Cap;
use super::{Options, Pass, Strategy};
use crate::choices::Level;
use crate::disk::Profile;

#[derive(Clone, Copy)]
pub(super) enum Stage {
    /// A few crashes across the whole recording, and the end of the setup.
    Probes,
    /// These passes, on ever more of the recording.
    Growing([Strategy; 4]),
    Chosen(Strategy),
    /// A pass with wide limits. It takes long, so it runs only if it can complete the search.
    Wide(Strategy),
    /// A pass on the unordered disk, for syncs that only other filesystems would need.
    Posix(Strategy),
    /// Repeats the finished passes with all syncs in place, if these have changed.
    Proof,
    /// Looks for missing syncs that a kill window masks.
    Masked,
    Deadlines,
    Alternatives,
}

/// The most useful first. A search may be stopped anywhere, so each stage that can add or move a
/// sync has a proof soon after it.
pub(super) fn stages(level: Level) -> [Stage; 16] {
    use Strategy::{Likely, Pairs, Promised, Whole};
    let level = Strategy::Level(level);
    [
        Stage::Probes,
        Stage::Growing([Whole, Promised, Likely, level]),
        Stage::Proof,
        Stage::Masked,
        Stage::Proof,
        Stage::Deadlines,
        Stage::Posix(Likely),
        Stage::Proof,
        Stage::Wide(level),
        Stage::Chosen(Pairs),
        Stage::Proof,
        Stage::Posix(level),
        Stage::Posix(Pairs),
        Stage::Deadlines,
        Stage::Proof,
        Stage::Alternatives,
    ]
}

/// The passes that were begun. One that has reached the end has the caps of its latest run.
#[derive(Default)]
pub(super) struct PassLog(Vec<(Pass, Option<BTreeSet<Cap>>)>);

impl PassLog {
    pub fn add(&mut self, pass: Pass, caps: Option<BTreeSet<Cap>>) {
        let Some(index) = self.position(pass.profile, pass.strategy) else {
            return self.0.push((pass, caps));
        };
        let (known, known_caps) = &mut self.0[index];
        known.events = known.events.max(pass.events);
        *known_caps = caps.or(known_caps.take());
    }

    pub fn passes(&self) -> impl Iterator<Item = Pass> {
        self.0.iter().map(|(pass, _)| *pass)
    }

    fn position(&self, profile: Profile, strategy: Strategy) -> Option<usize> {
        self.passes()
            .position(|pass| (pass.profile, pass.strategy) == (profile, strategy))
    }

    /// What a pass has left out. `None` if it has not reached the end.
    pub fn caps(&self, profile: Profile, strategy: Strategy) -> Option<&BTreeSet<Cap>> {
        self.0[self.position(profile, strategy)?].1.as_ref()
    }

    /// What the passes have left out of so many `events`. `why`: what has ended them early.
    pub fn left_out(&self, options: &Options, events: usize, why: &str) -> Coverage {
        const PAIRS: &str = "some torn writes together with a second loss";
        let (profile, level, posix) = (options.profile, options.level, Profile::POSIX_WORST);
        let describe = |caps: &BTreeSet<Cap>| caps.iter().map(|cap| cap.describe(level)).collect();
        let mut coverage = Coverage::default();
        if let Some(caps) = self.caps(profile, Strategy::Level(level)) {
            coverage.left_out = describe(caps);
        } else {
            let pass = self.position(profile, Strategy::Level(level));
            let left = events.saturating_sub(pass.map_or(0, |index| self.0[index].0.events));
            let part = if left < events {
                format!("in the last {}% of", (100 * left.max(1)).div_ceil(events))
            } else {
                "throughout".to_owned()
            };
            coverage.leave_out(
                GapClass::Sampled,
                format!("crash states {part} the run: {why}"),
            );
        }
        if self.caps(profile, Strategy::Pairs).is_none() {
            coverage.extras_left_out.push(format!("{PAIRS}: {why}"));
        }
        let strategies = [Strategy::Likely, Strategy::Level(level), Strategy::Pairs];
        let of_posix = match strategies.map(|strategy| self.caps(posix, strategy)) {
            _ if !options.then_posix || profile == posix => Vec::new(),
            [None, ..] => vec![why.to_owned()],
            [_, None, _] => vec![format!(
                "only its likely losses were tried everywhere; --profile {posix} tries all of \
                 level {level}"
            )],
            [_, Some(caps), Some(_)] => describe(caps),
            [_, Some(caps), None] => {
                let pairs = format!("{PAIRS}; --profile {posix} tries them");
                [describe(caps), vec![pairs]].concat()
            }
        };
        let only_posix = |what| format!("a part of what only POSIX permits: {what}");
        coverage
            .extras_left_out
            .extend(of_posix.iter().map(only_posix));
        coverage
    }
}
