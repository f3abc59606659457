//! Says whether a failure on `posix-worst` also occurs on ext4. `posix-worst` is the default
//! profile, and no common filesystem is as bad, so the answer decides how urgent the failure is.

use super::Explore;
use super::replay::Replay;
use super::series::Series;
use super::under_test::StoreUnderTest;
use crate::disk::Profile;

/// What is known about a failure on ext4.
enum OnExt4 {
    Occurs,
    /// A search has found only failures with other messages, which may have the same cause.
    OtherFailures,
    /// The same search is complete there, and passes.
    Passes,
    Unknown,
}

/// `None` on another profile, or for a failure without a crash. `under_test` has chosen the failure.
pub(super) fn remark(under_test: &StoreUnderTest<'_>, series: &Series) -> Option<String> {
    let (worst, ext4) = (Profile::POSIX_WORST, Profile::EXT4_ORDERED);
    if under_test.explore.profile != worst || series.crashes.is_empty() {
        return None;
    }
    let setting = "set `.profile(Profile::EXT4_ORDERED)`";
    Some(match look_for(under_test, series) {
        OnExt4::Occurs => format!("This failure also occurs on {ext4}."),
        OnExt4::OtherFailures => {
            format!("The test also fails on {ext4}, with another message. To see it, {setting}.")
        }
        OnExt4::Passes => {
            format!("This failure needs {worst}: the same search on {ext4} does not find it.")
        }
        OnExt4::Unknown => format!(
            "It is not known whether this failure also occurs on {ext4}. To search there, {setting}."
        ),
    })
}

fn look_for(under_test: &StoreUnderTest<'_>, series: &Series) -> OnExt4 {
    let mut explore = Explore {
        profile: Profile::EXT4_ORDERED,
        ..under_test.explore
    };
    // One schedule can't show that ext4 is safe, so its search is no wider than the failure needs.
    let is_scheduled = under_test.store.is_scheduled();
    if is_scheduled {
        explore.io_faults = series.has_faults();
        explore.bounds.depth = series.crashes.len() as u32;
    }
    let chosen = under_test.for_one_stage(explore);
    if Replay::of(&chosen, series).fails_only_at_the_end() {
        return OnExt4::Occurs;
    }
    let searched = chosen.anew(explore).for_any_failure().search();
    let Some(found) = searched.simplest else {
        let is_partial = is_scheduled
            || explore.seeds.is_some()
            || searched.is_capped
            || chosen.effort.has_searched_enough();
        return if is_partial {
            OnExt4::Unknown
        } else {
            OnExt4::Passes
        };
    };
    if Replay::of(&chosen, &found).fails_only_at_the_end() || chosen.search().simplest.is_some() {
        OnExt4::Occurs
    } else {
        OnExt4::OtherFailures
    }
}
