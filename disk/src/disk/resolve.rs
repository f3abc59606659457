//! The first half of a simulated power cut: decides which *pending* (unsynced) effects survive.
//! Callers run `resolve_names`, set `has_name` for each file, and then run `resolve_files`.
//!
//! `fates.rs` makes a choice, which may be impossible because a plan can list any effects. It is
//! turned into a possible one here, with the rules of the filesystem in `rules.rs`.
//!
//! The *log* is the filesystem's journal, and the [`Frontier`] says how far it is durable. There is
//! none, one for each file, or one for all. With `Tear::Journal` it also holds data.

use super::fates::{Chooser, Pick, Repair};
use super::image::{BLOCK, block_of, start_of};
use super::keep::{OpId, Part};
use super::names::keep_earlier;
use super::pending::{Chain, Effect, FilePending, Pending};
use super::profile::{MetadataLog, Profile, Tear};
use super::rules::{BlockChange, Decided, Frontier};
use super::volumes::Volume;
use super::write_back::past_batches;

/// What survives. Its lists are in the order of those in the [`Pending`] that it belongs to.
#[derive(Debug, Default)]
pub(super) struct Survivors {
    /// For each name operation, whether it persists.
    pub names: Vec<bool>,
    pub files: Vec<FileSurvivors>,
}

#[derive(Debug, Default, Clone)]
pub(super) struct FileSurvivors {
    /// Whether the file keeps a name. If not, it is gone.
    pub has_name: bool,
    /// How far the log of its volume is durable, if all files there share one.
    frontier: Frontier,
    /// The index of the pending length that it gets. `None`: the durable one.
    pub length: Option<usize>,
    /// One for each *chain*, which is the pending versions of one sector: what that sector gets.
    /// `None`: it lies past the end of the file.
    pub picks: Vec<Option<Pick>>,
    /// Scratch space for [`FilePending::adjust_levels`]: how many versions of each sector survive.
    levels: Vec<usize>,
}

impl Pending {
    pub fn undecided_outcome(&self) -> Survivors {
        Survivors {
            names: Vec::with_capacity(self.names.len()),
            files: vec![FileSurvivors::default(); self.files.len()],
        }
    }

    /// Decides which name operations persist.
    pub fn resolve_names(
        &self,
        profile: &Profile,
        chooser: &mut Chooser<'_>,
        survivors: &mut Survivors,
    ) {
        let kept = &mut survivors.names;
        kept.clear();
        // A kept operation may build on a lost one. `repair` says whether to keep or to lose both.
        let repair = chooser.names(&self.names, kept);
        match repair {
            Repair::KeepEarlier => keep_earlier(&self.builds_on, kept),
            Repair::LoseLater => {
                for (later, earlier) in &self.builds_on {
                    kept[*later as usize] &= kept[*earlier as usize];
                }
            }
        }
        if profile.log == MetadataLog::Whole {
            for volume in 0..self.volume_count {
                self.resolve_log(volume, profile, repair, chooser, survivors);
            }
        }
    }

    /// Decides how far a volume's log is durable. A kept length or sector may extend the log, which
    /// then keeps more names. So these are chosen here, for all files, even those without a name.
    fn resolve_log(
        &self,
        volume: Volume,
        profile: &Profile,
        repair: Repair,
        chooser: &mut Chooser<'_>,
        survivors: &mut Survivors,
    ) {
        let Survivors { names, files } = survivors;
        let is_here = |name: &Effect| name.volume == volume;
        let mut frontier = Frontier::default();
        for (name, kept) in self
            .names
            .iter()
            .zip(&*names)
            .filter(|(name, _)| is_here(name))
        {
            if *kept {
                frontier.extend_to(name.unit.op);
            } else if repair == Repair::LoseLater {
                // With `KeepEarlier`, the choice for a file may still extend the log past this one.
                frontier.first_lost.get_or_insert(name.unit.op);
            }
        }
        let own = || {
            let files = self.files.iter().enumerate();
            files.filter(|(_, file)| file.volume == volume)
        };
        for (index, file) in own() {
            file.choose_with_log(profile, &mut frontier, chooser, &mut files[index]);
        }
        if let Some(last) = frontier.last_kept {
            let batches = own().filter_map(|(_, file)| file.batch_in_log());
            frontier.extend_to(past_batches(last, batches));
        }
        if let Some(last) = frontier.last_kept
            && profile.tear == Tear::Journal
        {
            let last_blocks =
                own().filter_map(|(index, file)| file.last_chosen_block(last, &files[index]));
            frontier.last_block = last_blocks.max();
        }
        for (index, _) in own() {
            files[index].frontier = frontier;
        }
        for (name, kept) in self
            .names
            .iter()
            .zip(names)
            .filter(|(name, _)| is_here(name))
        {
            *kept = frontier.keeps(name.unit.op);
        }
    }

    /// Decides the length and the sectors of each file that keeps a name.
    pub fn resolve_files(
        &self,
        profile: &Profile,
        chooser: &mut Chooser<'_>,
        survivors: &mut Survivors,
    ) {
        for (file, survivors) in self.files.iter().zip(&mut survivors.files) {
            if !survivors.has_name {
                continue;
            }
            if profile.log == MetadataLog::None {
                file.choose_without_log(chooser, survivors);
            } else {
                let mut frontier = survivors.frontier;
                if profile.log == MetadataLog::File {
                    file.choose_with_log(profile, &mut frontier, chooser, survivors);
                }
                // With one log for all files, `resolve_log` has already made the choice.
                file.apply_rules(profile, frontier, survivors);
            }
            // The file's later changes build on its batch.
            if file.has_batch && survivors.length.is_none() {
                survivors.picks.fill(None);
            }
        }
    }
}

impl FilePending {
    /// Without a log, the length and each sector are chosen independently. So any choice is
    /// possible.
    fn choose_without_log(&self, chooser: &mut Chooser<'_>, survivors: &mut FileSurvivors) {
        survivors.length = chooser.latest_kept(&self.lengths);
        let len = self.len(survivors.length);
        survivors.picks.clear();
        for chain in &self.chains {
            // A sector past the end is not part of the file: nothing to choose.
            let is_within = start_of(chain.sector) < len;
            let pick = is_within.then(|| chooser.sector(self.chain(*chain)));
            survivors.picks.push(pick);
        }
    }

    /// Chooses the length and the sectors, leaving out operations that `frontier` has already lost.
    /// Extends `frontier` to cover the chosen ones. A frontier `keeps` all up to `last_kept`, and
    /// `loses` all from `first_lost` on. For the operations in between, both return false.
    fn choose_with_log(
        &self,
        profile: &Profile,
        frontier: &mut Frontier,
        chooser: &mut Chooser<'_>,
        survivors: &mut FileSurvivors,
    ) {
        let mut length = chooser.latest_kept(&self.lengths);
        while let Some(index) = length
            && frontier.loses(self.length_op(index))
        {
            length = index.checked_sub(1);
        }
        survivors.length = length;
        if let Some(index) = length.filter(|index| self.needs_log(*index)) {
            frontier.extend_to(self.length_op(index));
        }
        survivors.picks.clear();
        for chain in &self.chains {
            let mut pick = chooser.sector(self.chain(*chain));
            if let Pick::Version(chosen) = pick {
                pick = self.before_first_lost(profile, *frontier, *chain, chosen);
            }
            survivors.picks.push(Some(pick));
            let Pick::Version(index) = pick else { continue };
            let version = chain.range().start + index;
            if self.is_logged(profile, version) && !frontier.loses(self.op(version)) {
                frontier.extend_to(self.op(version));
            }
        }
    }

    /// Lowers the `chosen` version of a sector to the last one before any that the log has lost.
    /// The caller extends the log only to that version. So the report of the power cut lists what
    /// really survived, and replaying the report gives the same result.
    fn before_first_lost(
        &self,
        profile: &Profile,
        frontier: Frontier,
        chain: Chain,
        chosen: usize,
    ) -> Pick {
        let start = chain.range().start;
        let is_lost = |index: &usize| {
            let version = start + index;
            self.is_logged(profile, version) && frontier.loses(self.op(version))
        };
        match (0..=chosen).find(is_lost) {
            None => Pick::Version(chosen),
            Some(0) => Pick::Durable,
            Some(lost) => Pick::Version(lost - 1),
        }
    }

    /// Whether the version at this index of `sectors` persists through the log. With a log for each
    /// file (btrfs), even an overwrite does, because its data goes to a new place.
    fn is_logged(&self, profile: &Profile, version: usize) -> bool {
        match (profile.tear, self.facts[version].block) {
            (Tear::Journal, _) | (_, BlockChange::Added | BlockChange::Freed) => true,
            (_, BlockChange::InPlace) => profile.log == MetadataLog::File,
        }
    }

    /// A log that also has the data may end in the middle of its last write, `last`. Returns the
    /// last block of that write that was chosen. `None`: the write is complete, or of another file.
    fn last_chosen_block(&self, last: OpId, chosen: &FileSurvivors) -> Option<u32> {
        let mut last_written = None;
        let mut last_chosen = None;
        for (chain, pick) in self.chains.iter().zip(&chosen.picks) {
            let mut versions = self.chain(*chain).iter();
            let Some(index) = versions.position(|version| version.unit.op == last) else {
                continue;
            };
            if self.facts[chain.range().start + index].block == BlockChange::Freed {
                return None; // An operation that frees blocks is never cut in the middle.
            }
            let block = block_of(chain.sector);
            last_written = last_written.max(Some(block));
            if *pick == Some(Pick::Version(index)) {
                last_chosen = last_chosen.max(Some(block));
            }
        }
        if let Some(index) = chosen.length
            && self.length_op(index) == last
        {
            last_chosen = match self.lengths[index].unit.part {
                Part::PartialSize(_) => {
                    // A length from the middle of a write ends a block: 8192 ends block 1.
                    last_chosen.max(Some((self.stages[index].len / BLOCK) as u32 - 1))
                }
                _ => None, // The write is complete.
            };
        }
        // If the write's last block was chosen, it is complete too.
        last_chosen.filter(|block| Some(*block) < last_written)
    }

    /// Turns the choice for the file into a possible one.
    fn apply_rules(
        &self,
        profile: &Profile,
        mut frontier: Frontier,
        survivors: &mut FileSurvivors,
    ) {
        let mut length = survivors.length;
        if profile.log == MetadataLog::File {
            // A write that made the file longer persists only together with its length.
            for (pick, chain) in survivors.picks.iter().zip(&self.chains) {
                if let Some(Pick::Version(index)) = pick {
                    let op = self.chain(*chain)[*index].unit.op;
                    let mut lengths = self.lengths.iter();
                    length = length.max(lengths.position(|length| length.unit.op == op));
                }
            }
        }
        length = length.max(self.last_logged_length(profile, frontier));
        let length_op = length.map(|index| self.length_op(index));
        if profile.log == MetadataLog::File {
            frontier.last_kept = frontier.last_kept.max(length_op);
        }
        let decided = Decided {
            frontier,
            length_op,
        };
        // The rules work on *levels*: 0 is the durable content, n is version n - 1 of the chain.
        let FileSurvivors { picks, levels, .. } = survivors;
        levels.clear();
        levels.extend(picks.iter().map(|pick| match pick {
            Some(Pick::Version(index)) => index + 1,
            _ => 0,
        }));
        self.adjust_levels(profile, decided, levels);
        let len = self.len(length);
        for ((chain, level), pick) in self.chains.iter().zip(levels).zip(picks) {
            let is_within = start_of(chain.sector) < len;
            *pick = match (*pick, level.checked_sub(1)) {
                _ if !is_within => None,
                // Garbage: this version's new block persisted without its data. That stays, unless
                // the rules ask for this version or a later one.
                (Some(Pick::Garbage(index)), _) if *level <= index => Some(Pick::Garbage(index)),
                (_, Some(index)) => Some(Pick::Version(index)),
                (_, None) => Some(Pick::Durable),
            };
        }
        survivors.length = length;
    }

    /// The latest length that the durable part of the log has. The file gets this one or a later
    /// one.
    pub fn last_logged_length(&self, profile: &Profile, frontier: Frontier) -> Option<usize> {
        (0..self.lengths.len()).rfind(|index| {
            let unit = self.lengths[*index].unit;
            // If the log ends in the middle of a write, it has only the lengths up to there.
            let is_cut_off = match (profile.tear, frontier.last_block) {
                (Tear::Journal, Some(last)) if frontier.last_kept == Some(unit.op) => {
                    let is_final_length = unit.part == Part::Size;
                    is_final_length || self.len(Some(*index)) > (u64::from(last) + 1) * BLOCK
                }
                _ => false,
            };
            let stage = &self.stages[*index];
            (stage.is_logged && frontier.keeps(unit.op) && !is_cut_off)
                || stage.logged_by.is_some_and(|op| frontier.keeps(op))
        })
    }
}
