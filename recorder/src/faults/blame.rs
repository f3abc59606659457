//! Decides whether a state that the check rejects is the fault's doing. Each combination of facts
//! matches exactly one row of [`TABLE`].

use super::states::Loss;

/// What is known about a rejected state without a further run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Facts {
    pub loss: Loss,
    /// The same loss fails just before the fault.
    pub fails_before: bool,
    /// An acknowledgement or a successful exit lies between the fault and this state.
    pub is_claimed: bool,
    /// Nothing is acknowledged yet, and the check rejects the initial files too.
    pub is_in_setup: bool,
    /// The search without faults has findings.
    pub has_crash_bugs: bool,
    pub is_in_restart: bool,
    /// The process has ended.
    pub is_at_end: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Blame {
    Fault,
    /// The files were not there yet.
    Setup,
    /// A power cut does the same without the fault.
    Crash,
    /// The fault, unless the same loss fails in a run without it.
    AskControl,
}

/// `None` matches both.
type Column = Option<bool>;
const YES: Column = Some(true);
const NO: Column = Some(false);
const ANY: Column = None;

const CACHE: &[Loss] = &[Loss::Nothing];
const PAGES: &[Loss] = &[Loss::FailedPages];
const UNSYNCED: &[Loss] = &[Loss::Unsynced];
const CUTS: &[Loss] = &[Loss::FailedPages, Loss::Unsynced];
const ALL: &[Loss] = &[Loss::Nothing, Loss::FailedPages, Loss::Unsynced];

/// The columns are those of [`Facts::columns`].
#[rustfmt::skip]
const TABLE: [(&[Loss], [Column; 3], Blame); 6] = [
    //         early old  final
    (ALL,      [YES, ANY, ANY], Blame::Setup),
    (CUTS,     [NO,  YES, ANY], Blame::Crash),
    // The same crash point passes with the pages.
    (PAGES,    [NO,  NO,  ANY], Blame::Fault),
    (UNSYNCED, [NO,  NO,  ANY], Blame::AskControl),
    // A kill has to come at the wrong time. An error that leaves the same is a bug of its own.
    (CACHE,    [NO,  ANY, YES], Blame::Fault),
    (CACHE,    [NO,  ANY, NO],  Blame::AskControl),
];

impl Facts {
    /// - *early*: the state failed before the fault, while the files were first written;
    /// - *old*: it failed before the fault, and either nothing was claimed since, or the program
    ///   loses data anyway;
    /// - *final*: it is what the first process has left.
    fn columns(self) -> [bool; 3] {
        [
            self.fails_before && !self.is_claimed && self.is_in_setup,
            self.fails_before && (!self.is_claimed || self.has_crash_bugs),
            self.is_at_end && !self.is_in_restart,
        ]
    }

    fn matches(self) -> impl Iterator<Item = Blame> {
        let rows = TABLE.into_iter().filter(move |(losses, columns, _)| {
            let mut both = columns.iter().zip(self.columns());
            losses.contains(&self.loss) && both.all(|(row, fact)| row.is_none_or(|it| it == fact))
        });
        rows.map(|(.., blame)| blame)
    }

    pub fn blame(self) -> Blame {
        self.matches().next().expect("the table is exhaustive")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_facts_match_one_row_and_no_new_failure_is_excused_without_a_control() {
        for (&loss, bits) in ALL.iter().flat_map(|loss| (0..64).map(move |n| (loss, n))) {
            let bit = |index: u32| bits >> index & 1 == 1;
            let facts = Facts {
                loss,
                fails_before: bit(0),
                is_claimed: bit(1),
                is_in_setup: bit(2),
                has_crash_bugs: bit(3),
                is_in_restart: bit(4),
                is_at_end: bit(5),
            };
            assert_eq!(facts.matches().count(), 1, "{facts:?}");
            let is_excused = [Blame::Setup, Blame::Crash].contains(&facts.blame());
            assert!(facts.fails_before || !is_excused, "{facts:?}");
        }
    }
}
