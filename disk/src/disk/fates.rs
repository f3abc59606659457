//! Chooses the *fate* of each pending effect at a power cut: whether it survives or is lost.
//!
//! A *pending effect* is a change that a process already sees, but that no sync has made durable: a
//! name operation, a new length of a file, or a new version of one sector. So one file operation
//! may have many effects. A [`Unit`] is the id of an effect in plans and reports.
//!
//! What is chosen here may be impossible. `resolve.rs` turns it into something that the filesystem
//! can do.

use super::keep::{Class, Keep, OpId, Part, Unit};
use super::pending::Effect;
use super::profile::FreshBlock;
use crate::rng::SimRng;

/// What decides which pending effects survive a power cut.
#[derive(Debug, Clone)]
pub enum Fates {
    /// Nothing pending survives.
    Lose,
    /// Everything pending survives.
    KeepAll,
    /// Chosen by this seed.
    Random(u64),
    /// These effects survive.
    Explicit(Keep),
}

/// What a sector has after the power cut. A version is known by its index among the pending
/// versions of the sector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pick {
    /// Its durable content: all pending versions are lost.
    Durable,
    Version(usize),
    /// The block that this version allocated, but without its data: it may show an older file's.
    Garbage(usize),
}

/// Chooses the fates of one power cut. It must be asked for the names first, and then for the
/// length and the sectors of each file: a seed gives the same result only in the same order.
#[derive(Debug)]
pub(super) struct Chooser<'a> {
    policy: Policy<'a>,
    /// What this filesystem shows in a new block whose data was lost. Only some show garbage.
    fresh_block: FreshBlock,
}

/// [`Fates`], prepared for one power cut.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "only one exists at a time")]
enum Policy<'a> {
    Lose,
    KeepAll,
    Explicit(&'a Keep),
    ByIndex(&'a [bool]),
    Random {
        rng: SimRng,
        bias: Bias,
        /// The probability that a new block without its data shows garbage, in eighths.
        garbage: u64,
    },
}

/// How the random fates of one power cut are distributed. If each of many effects survived with
/// probability 1/2, a power cut would almost never lose exactly one, or keep exactly one. But these
/// are the cases that reveal most bugs.
#[derive(Debug)]
enum Bias {
    /// Each effect survives with this probability, in eighths.
    Coins { names: u64, lengths: u64, data: u64 },
    /// The effects of all operations before `last` survive, and those of later ones are lost. Each
    /// effect of `last` itself survives with probability 1/2.
    Prefix { last: OpId },
    /// Everything survives except the target.
    OneLost(Target),
    /// Only the target survives. If `names` or `lengths` is true, so do all names or all lengths:
    /// without them, the target might be invisible.
    OneKept {
        target: Target,
        names: bool,
        lengths: bool,
    },
}

#[derive(Debug)]
enum Target {
    Unit(Unit),
    /// All effects of one operation.
    Op(OpId),
}

impl Target {
    fn draw(rng: &mut SimRng, pending: &[Unit]) -> Self {
        let unit = *rng.pick(pending);
        if rng.below(2) == 0 {
            Target::Unit(unit)
        } else {
            Target::Op(unit.op)
        }
    }

    fn includes(&self, unit: Unit) -> bool {
        match self {
            Target::Unit(target) => *target == unit,
            Target::Op(op) => *op == unit.op,
        }
    }
}

impl Bias {
    fn draw(rng: &mut SimRng, pending: &[Unit]) -> Self {
        let even = |eighths| Bias::Coins {
            names: eighths,
            lengths: eighths,
            data: eighths,
        };
        if pending.is_empty() {
            return even(0);
        }
        // The ranges are the weights of the kinds, in sixteenths.
        match rng.below(16) {
            0..5 => even(*rng.pick(&[0, 1, 4, 7, 8])),
            // For example names without data, or lengths without data.
            5..9 => Bias::Coins {
                names: *rng.pick(&[0, 4, 8]),
                lengths: *rng.pick(&[0, 4, 8]),
                data: *rng.pick(&[0, 4, 8]),
            },
            9..12 => Bias::Prefix {
                last: rng.pick(pending).op,
            },
            12..14 => Bias::OneLost(Target::draw(rng, pending)),
            _ => Bias::OneKept {
                target: Target::draw(rng, pending),
                names: rng.below(2) == 1,
                lengths: rng.below(2) == 1,
            },
        }
    }

    fn keeps(&self, rng: &mut SimRng, unit: Unit) -> bool {
        match self {
            Bias::Coins {
                names,
                lengths,
                data,
            } => {
                let eighths = match unit.part.class() {
                    Class::Name => names,
                    Class::Size => lengths,
                    Class::Data => data,
                };
                rng.below(8) < *eighths
            }
            Bias::Prefix { last } if unit.op == *last => rng.below(2) == 1,
            Bias::Prefix { last } => unit.op < *last,
            Bias::OneLost(target) => !target.includes(unit),
            Bias::OneKept {
                target,
                names,
                lengths,
            } => match unit.part {
                Part::Name if *names => true,
                Part::Size if *lengths => true,
                _ => target.includes(unit),
            },
        }
    }
}

/// What to do if a kept name operation builds on a lost one, which is impossible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repair {
    KeepEarlier,
    LoseLater,
}

impl<'a> Chooser<'a> {
    /// `pending` lists the effects that random fates can aim at: every name operation, and the
    /// latest version of each length and sector.
    pub fn new(
        fates: &'a Fates,
        fresh_block: FreshBlock,
        pending: impl FnOnce() -> Vec<Unit>,
    ) -> Self {
        let policy = match fates {
            Fates::Lose => Policy::Lose,
            Fates::KeepAll => Policy::KeepAll,
            Fates::Explicit(keep) => Policy::Explicit(keep),
            Fates::Random(seed) => {
                let mut rng = SimRng::new(*seed, "power-cut");
                let bias = Bias::draw(&mut rng, &pending());
                let garbage = *rng.pick(&[0, 4, 8]);
                Policy::Random { rng, bias, garbage }
            }
        };
        Chooser {
            policy,
            fresh_block,
        }
    }

    /// `kept`: for each of [`Pending::units`](super::pending::Pending::units), whether it survives.
    pub fn by_index(kept: &'a [bool], fresh_block: FreshBlock) -> Self {
        Chooser {
            policy: Policy::ByIndex(kept),
            fresh_block,
        }
    }

    /// Adds to `kept` whether each name operation should survive, and returns what to do where that
    /// is impossible.
    pub fn names(&mut self, ops: &[Effect], kept: &mut Vec<bool>) -> Repair {
        for op in ops {
            kept.push(self.keeps(op));
        }
        match &self.policy {
            // Otherwise `OneLost` would lose nothing if a later operation builds on its target.
            Policy::Random { bias, .. } if !matches!(bias, Bias::OneKept { .. }) => {
                Repair::LoseLater
            }
            // Effects that were asked for by name must survive: the target of `OneKept`, or a list.
            _ => Repair::KeepEarlier,
        }
    }

    /// What a sector gets. `versions`: its pending ones, oldest first.
    pub fn sector(&mut self, versions: &[Effect]) -> Pick {
        let kept = self.latest_kept(versions);
        // A lost version may have allocated a block for the sector, and that may survive by itself.
        let first_lost = kept.map_or(0, |kept| kept + 1);
        let mut allocating =
            (first_lost..versions.len()).filter(|index| versions[*index].allocates);
        let garbage = match &mut self.policy {
            Policy::Lose | Policy::KeepAll => None,
            _ if !self.fresh_block.shows_foreign_bytes() => None,
            Policy::Explicit(keep) => allocating.rfind(|index| {
                let garbage = versions[*index].as_garbage(self.fresh_block);
                garbage.is_some_and(|unit| keep.contains(unit))
            }),
            Policy::ByIndex(kept) => {
                allocating.rfind(|index| kept[versions[*index].garbage_index as usize])
            }
            // The first, though the last would do too. A change would alter what every seed gives.
            Policy::Random { rng, garbage, .. } => {
                allocating.next().filter(|_| rng.below(8) < *garbage)
            }
        };
        match (garbage, kept) {
            (Some(index), _) => Pick::Garbage(index),
            (None, Some(index)) => Pick::Version(index),
            (None, None) => Pick::Durable,
        }
    }

    fn keeps(&mut self, effect: &Effect) -> bool {
        match &mut self.policy {
            Policy::Lose => false,
            Policy::KeepAll => true,
            Policy::Explicit(keep) => keep.contains(effect.unit),
            Policy::ByIndex(kept) => kept[effect.unit_index as usize],
            Policy::Random { rng, bias, .. } => bias.keeps(rng, effect.unit),
        }
    }

    /// The latest of these versions, of a sector or a length, that survives. `None`: all are lost.
    pub fn latest_kept(&mut self, versions: &[Effect]) -> Option<usize> {
        let latest = versions.len().checked_sub(1)?;
        let Policy::Random {
            rng,
            bias: bias @ Bias::Coins { .. },
            ..
        } = &mut self.policy
        else {
            return versions.iter().rposition(|version| self.keeps(version));
        };
        // One coin for the latest version, whatever the number of versions. With one coin for each
        // version, a long chain would almost never be lost completely.
        if bias.keeps(rng, versions[latest].unit) {
            return Some(latest);
        }
        if rng.below(2) == 0 {
            return None;
        }
        // An older version, or the durable one: all are equally likely.
        match rng.below(versions.len() as u64) as usize {
            0 => None,
            drawn => Some(drawn - 1),
        }
    }
}
