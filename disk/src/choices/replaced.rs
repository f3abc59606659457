//! Recognizes sets of groups that leave the same state on every filesystem.
//!
//! A power cut gives a sector, or a file's length, the latest version that it keeps. So it makes no
//! difference whether a group is kept if a later one that is kept changes all the same *places*.
//! That is true of most appends to a log.

use std::collections::BTreeSet;

/// For each group, the later groups that replace it.
pub(super) struct Replaced(Vec<u128>);

impl Replaced {
    /// `places`: those of each group, in order.
    pub fn of(places: &[BTreeSet<u32>]) -> Self {
        let by = |(index, own): (usize, &BTreeSet<u32>)| {
            let later = (index + 1..places.len()).filter(|later| own.is_subset(&places[*later]));
            later.fold(0, |set, later| set | 1 << later)
        };
        Replaced(places.iter().enumerate().map(by).collect())
    }

    /// The set without the groups that others in it replace.
    pub fn without(&self, groups: u128) -> u128 {
        let replaced = (self.0.iter().enumerate()).filter(|(_, by)| groups & **by != 0);
        replaced.fold(groups, |left, (index, _)| left & !(1 << index))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use proptest::prelude::*;

    use crate::choices::{Level, Limits, choices};
    use crate::disk::{Profile, SimFs};

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 60,
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn the_same_states_come_in_the_same_order(
            profile in proptest::sample::select(Profile::ALL.to_vec()),
            groups in 3..20usize,
            steps in prop::collection::vec((0..10u8, 0..2usize, 0..1200u64, 1..600usize), 4..12),
        ) {
            let disk = SimFs::with_profile(1, profile);
            let fs = disk.boot();
            let files = ["a", "b"].map(|name| fs.create_new(Path::new(name)).unwrap());
            for (byte, (kind, file, offset, len)) in (1..).zip(steps) {
                let file = &files[file];
                match kind {
                    0..=3 => drop(file.write_at(&[byte; 90], file.len().unwrap()).unwrap()),
                    4..=6 => drop(file.write_at(&vec![byte; len], offset).unwrap()),
                    7 => file.set_len(offset).unwrap(),
                    8 => file.sync(afterimage_fs::SyncMode::Data).unwrap(),
                    _ => drop(fs.create_new(Path::new(&byte.to_string())).unwrap()),
                }
            }
            let mut predictor = disk.predictor();
            let limits = Limits { groups, choices: 20_000 };
            let [all, distinct] = [None, Some(predictor.places())].map(|places| {
                let (mut kept, mut images) = (vec![false; predictor.units().len()], Vec::new());
                let listed = choices(predictor.units(), places.as_deref(), Level::TwoFlips, limits);
                for choice in listed.subsets {
                    choice.write(&mut kept);
                    let image = predictor.hash(&kept);
                    if !images.contains(&image) {
                        images.push(image);
                    }
                }
                images
            });
            prop_assert_eq!(all, distinct);
        }
    }
}
