//! Says whether a failure on `posix-worst` also occurs on ext4. `posix-worst` is the default
//! profile, and no common filesystem is as bad, so the answer decides how urgent the failure is.

use super::Explore;
use super::replay::Replay;
use super::series::Series;
use super::under_test::StoreUnderTest;
use crate::disk::Profile;

/// `None` on another profile, or for a failure without a crash. Only the chosen failure of
/// `under_test` counts.
pub(super) fn remark(under_test: &StoreUnderTest<'_>, series: &Series) -> Option<String> {
    let (worst, ext4) = (Profile::POSIX_WORST, Profile::EXT4_ORDERED);
    if under_test.explore.profile != worst || series.crashes.is_empty() {
        return None;
    }
    let on_ext4 = under_test.for_one_stage(Explore {
        profile: ext4,
        ..under_test.explore
    });
    let also = || Some(format!("This failure also occurs on {ext4}."));
    if Replay::of(&on_ext4, series).fails_only_at_the_end() {
        return also();
    }
    // One schedule of a store's threads says too little, and a search of all takes too long.
    let searched = (!under_test.store.is_scheduled()).then(|| on_ext4.search());
    match searched {
        Some(searched) if searched.simplest.is_some() => also(),
        Some(searched)
            if !searched.is_capped
                && !on_ext4.effort.has_searched_enough()
                && under_test.explore.seeds.is_none() =>
        {
            Some(format!(
                "This failure needs {worst}: the same search on {ext4} does not find it."
            ))
        }
        _ => Some(format!(
            "These crashes show this failure on {worst}, and not on {ext4}. Others may show it there: \
             to search them all, set `.profile(Profile::EXT4_ORDERED)`."
        )),
    }
}
