//! Finds the causes of the unordered disk that the chosen one has too, behind another finding.
//!
//! The passes on the chosen disk take a state for a repeat if it resembles a failure that no sync
//! prevents. They also run with the syncs that a failing rewrite lacks, which no finding will name
//! and which can save other files through a shared journal. Either way a loss is first seen on the
//! unordered disk, although the user's filesystem permits it.

use std::collections::BTreeSet;
use std::io;

use super::cause::{Cause, needs_on};
use super::crash::{CrashSpec, EventEffect};
use super::events::Events;
use super::places::{Need, syncs_for};
use super::timeline::{ReplayedDisk, Syncs};
use super::walker::Walker;
use crate::disk::{Class, Profile};
use crate::recording::role;

/// Moves each such cause to the chosen disk. If the search is stopped before it is known which disk
/// a cause belongs to, the cause is left out with the rest of the search.
pub(super) fn reveal_hidden(chosen: &Walker<'_>, causes: &mut Vec<Cause>) -> io::Result<()> {
    let (events, verdicts) = (chosen.subject().events, chosen.subject().verdicts);
    let profile = chosen.timeline().profile;
    let may_hide = |cause: &Cause| cause.shows_on(profile) && !cause.is_missing_sync();
    if !causes.iter().any(may_hide) {
        return Ok(());
    }
    let syncs = reported_syncs(events, causes, profile);
    for mut cause in std::mem::take(causes) {
        let is_superfluous = cause.is_missing_sync() && cause.needs.is_empty();
        if !cause.shows_on(profile) && !is_superfluous {
            let moment = chosen.timeline().moment(&syncs, cause.smallest.crash.at)?;
            let crash = same_loss(events, &moment, &cause);
            match crash.map(|crash| verdicts.failure_of(&moment, &crash)) {
                Some(Some(failure)) => {
                    let blamed = BTreeSet::from_iter(cause.blamed.iter().map(|it| it.event));
                    let damage = failure.crash.damage().copied();
                    cause.blamed = damage.filter(|it| blamed.contains(&it.event)).collect();
                    cause.smallest = failure;
                    cause.found_with.clone_from(&syncs);
                    // The passes that would prove an alternative do not show this failure.
                    cause.is_masked = true;
                    cause.alternatives.clear();
                }
                Some(None) if verdicts.is_stopped() => continue,
                Some(None) | None => (),
            }
        }
        causes.push(cause);
    }
    Ok(())
}

/// The missing syncs of the chosen disk, except for those that the fix of a rewrite takes the place of.
fn reported_syncs(events: &Events<'_>, causes: &[Cause], profile: Profile) -> Syncs {
    let shown = causes.iter().filter(|cause| cause.shows_on(profile));
    let failing = shown.filter_map(|cause| cause.rewrite(events));
    let failing = BTreeSet::from_iter(failing.map(|rewrite| role(&rewrite.path)));
    let is_reported = |need: &&Need| {
        let rewrite = events.rewrites().with_event(need.after);
        rewrite.is_none_or(|rewrite| !failing.contains(&role(&rewrite.path)))
    };
    syncs_for(needs_on(causes, profile).filter(is_reported))
}

/// A crash at this moment of the chosen disk that does the harm of the cause, if that disk has one.
fn same_loss(events: &Events<'_>, moment: &ReplayedDisk, cause: &Cause) -> Option<CrashSpec> {
    let mut predictor = moment.predictor();
    if !cause.is_missing_sync() {
        let crash = CrashSpec {
            profile: moment.kill().profile,
            ..cause.smallest.crash.clone()
        };
        return (predictor.image(&crash) == cause.smallest.state.image).then_some(crash);
    }
    let blamed = BTreeSet::from_iter(cause.blamed.iter().map(|effect| effect.event));
    let is_blamed = |effect: EventEffect| blamed.contains(&effect.event);
    // A journal loses a change only with the later ones. The fatal step has to persist, though.
    let later = *blamed.first()?..events.last_step(&cause.smallest.crash).start;
    let forced: [&[Class]; 3] = [
        &[],
        &[Class::Name, Class::Size],
        &[Class::Name, Class::Size, Class::Data],
    ];
    forced.into_iter().find_map(|classes| {
        let is_forced =
            |it: EventEffect| later.contains(&it.event) && classes.contains(&it.part.class());
        let mut crash = moment.kill();
        let pending = predictor.effects.iter().filter(|it| !it.part.is_garbage());
        (crash.lost).extend(pending.filter(|it| is_blamed(**it) || is_forced(**it)));
        let is_lost = blamed.is_subset(&moment.resolved(&crash).damaged_events())
            && predictor.image(&crash) != predictor.image(&crash.keeping(is_blamed));
        is_lost.then_some(crash)
    })
}
