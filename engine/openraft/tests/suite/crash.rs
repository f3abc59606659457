//! Runs each case of OpenRaft's storage test suite with a power cut at each of its changes to the
//! disk. Acknowledged data must survive. A call in progress may survive up to any of its steps. A
//! `Rig` is a simulated disk with the stores on it; it tracks the allowed outcomes in `expected`.

use afterimage_sim::disk::{CrashPoint, CrashTrigger, Fates, Pattern};

use crate::reopen::Rig;
use crate::{cases, run};

/// The outcomes of the power cuts, over all cases.
#[derive(Default)]
struct Outcomes {
    cuts: u64,
    /// Cuts after which an unacknowledged change was found.
    survived: u64,
    /// Cuts that lost the whole change in progress.
    lost: u64,
}

/// Which unsynced changes survive the `n`th cut: none, all or a random subset, in turn.
fn fates(n: u64) -> Fates {
    match n % 3 {
        0 => Fates::Lose,
        1 => Fates::KeepAll,
        _ => Fates::Random(n),
    }
}

/// Runs `case` with a power cut at its `nth` operation, then reopens and checks the log. Returns
/// `false` if the case has fewer operations.
fn cut_and_check(case: &'static str, nth: u64, point: CrashPoint, outcomes: &mut Outcomes) -> bool {
    let rig = Rig::new();
    rig.disk.arm_crash(CrashTrigger {
        pattern: Pattern::any(),
        nth,
        point,
    });
    let passed = match rig.open() {
        Ok((log, machine)) => {
            // The cases assume a healthy store, so they may panic once the power is cut.
            let case = std::panic::AssertUnwindSafe(|| run(cases::run(case, log, machine)));
            std::panic::catch_unwind(case).is_ok_and(|result| result.is_ok())
        }
        Err(_) => false,
    };
    if !rig.disk.crash_fired() {
        assert!(passed, "{case} fails without a power cut");
        return false;
    }
    rig.disk.power_cut(&fates(nth));
    let (found, _) = run(rig.reopen());
    let expected = rig.expected.lock().unwrap();
    outcomes.cuts += 1;
    if found == expected.acknowledged {
        outcomes.lost += u64::from(!expected.attempted.is_empty());
    } else {
        assert!(
            expected.attempted.contains(&found),
            "{case}, {point} operation {nth}: found {found:#?}, but {expected:#?}"
        );
        outcomes.survived += 1;
    }
    true
}

#[test]
fn a_power_cut_in_a_case_takes_nothing_that_was_acknowledged() {
    let mut outcomes = Outcomes::default();
    for (n, case) in cases::NAMES.iter().enumerate() {
        // Each operation gets only one kind of crash point. The kinds take turns.
        let point = |nth: u64| CrashPoint::ALL[(n + nth as usize) % CrashPoint::ALL.len()];
        let mut nth = 1;
        while cut_and_check(case, nth, point(nth), &mut outcomes) {
            nth += 1;
        }
    }
    println!(
        "{} cuts; what was on its way survived {} and was lost {}",
        outcomes.cuts, outcomes.survived, outcomes.lost
    );
    // Guards against a vacuous test: both outcomes must be common.
    assert!(outcomes.cuts > 1000 && outcomes.survived > 50 && outcomes.lost > 50);
}
