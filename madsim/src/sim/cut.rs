//! Cuts the power of one disk, and loses only what the run's plan allows.

use afterimage_disk::disk::{CrashReport, Fates, OpId, Part, SimFs};
use afterimage_disk::rng::SimRng;

use super::plan::{Choice, Plan};

pub(super) fn power_cut(fs: &SimFs, seed: u64, cut: &str, plan: &Plan) -> CrashReport {
    let drawn = Fates::Random(SimRng::new(seed, cut).next_u64());
    if plan.allows(&Choice::Losses { cut: cut.into() }) {
        return fs.power_cut(&drawn);
    }
    let mut keep = fs.fork().power_cut(&drawn).keep;
    for unit in fs.pending() {
        match unit.part {
            _ if plan.allows(&loss(cut, unit.op)) => {}
            Part::Garbage(_) => keep.remove(unit),
            _ => keep.insert(unit),
        }
    }
    fs.power_cut(&Fates::Explicit(keep))
}

pub(super) fn loss(cut: &str, op: OpId) -> Choice {
    let dot = if op.boot == 0 { "." } else { "" };
    Choice::Loss {
        cut: cut.into(),
        op: format!("{dot}{op}"),
    }
}
