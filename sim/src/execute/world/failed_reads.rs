//! No program can tell a read that fails again and again from a read of an unreadable sector, so such
//! errors count as damage.

use crate::disk::{FaultKind, OpKind, OpOutcome, OpRecord};

const IN_A_ROW: u32 = 3;

/// The latest read of a machine, if it has failed, and how often in a row.
#[derive(Default)]
pub(super) struct FailedReads(Option<((Option<u64>, u64), u32)>);

impl FailedReads {
    /// Returns whether the data of this operation seems unreadable.
    #[inline]
    pub fn follow(&mut self, op: &OpRecord) -> bool {
        if op.kind != OpKind::Read {
            return false;
        }
        let place = (op.file, op.offset);
        let earlier = self.0.take().filter(|(at, _)| *at == place);
        if op.outcome == OpOutcome::Injected(FaultKind::Eio) {
            self.0 = Some((place, 1 + earlier.map_or(0, |(_, count)| count)));
        }
        self.0.is_some_and(|(_, count)| count >= IN_A_ROW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::op;

    #[test]
    fn only_three_errors_in_a_row_at_one_place_are_damage() {
        // A digit is a failed read at that offset, and `.` a successful read.
        for (reads, expected) in [
            ("000", true),
            ("1000", true),
            ("00", false),
            ("00.0", false),
            ("001", false),
        ] {
            let mut failed = FailedReads::default();
            let mut read = |sign: char| {
                let outcome = match sign {
                    '.' => OpOutcome::Ok,
                    _ => OpOutcome::Injected(FaultKind::Eio),
                };
                let mut op = op(1, OpKind::Read, "snapshot", 0, outcome);
                op.offset = sign.to_digit(10).unwrap_or(0).into();
                failed.follow(&op)
            };
            assert_eq!(reads.chars().any(&mut read), expected, "{reads}");
        }
    }
}
