//! No program can tell a read that fails again and again from a read of an unreadable sector. Such errors
//! count as damage once the member sets that file aside. Errors that it survives excuse nothing.

use afterimage_sim::disk::{FaultKind, OpKind, OpOutcome, OpRecord};

const IN_A_ROW: u32 = 3;

/// What the present process of a machine has failed to read.
#[derive(Default)]
pub(super) struct FailedReads {
    /// The file, the offset and the length of the latest read, if it has failed.
    place: Option<(Option<u64>, u64, u64)>,
    in_a_row: u32,
    unreadable: Vec<String>,
}

impl FailedReads {
    /// Returns whether this operation sets a file aside that seems unreadable.
    #[inline]
    pub fn follow(&mut self, op: &OpRecord) -> bool {
        if op.kind != OpKind::Read {
            let is_damaged = |name: &String| name.contains("/damaged-");
            return self.unreadable.contains(&op.path) && op.to.as_ref().is_some_and(is_damaged);
        }
        let has_failed = op.outcome == OpOutcome::Injected(FaultKind::Eio);
        let place = has_failed.then_some((op.file, op.offset, op.len));
        self.in_a_row = if place == self.place {
            self.in_a_row
        } else {
            0
        } + u32::from(has_failed);
        self.place = place;
        if self.in_a_row == IN_A_ROW {
            self.unreadable.push(op.path.clone());
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::op;

    #[test]
    fn only_a_file_that_is_set_aside_after_three_errors_at_one_place_is_damaged() {
        // A digit is a failed read of that length, and `.` a successful read. `!` sets the file aside, and `?` another.
        for (script, expected) in [
            ("111!", true),
            ("2111.!", true),
            ("111", false),
            ("111?", false),
            ("11!", false),
            ("11.1!", false),
            ("211!", false),
        ] {
            let mut failed = FailedReads::default();
            let follow = |sign: char| {
                let (kind, path, outcome) = match sign {
                    '.' => (OpKind::Read, "raft/snapshot", OpOutcome::Ok),
                    '!' => (OpKind::Rename, "raft/snapshot", OpOutcome::Ok),
                    '?' => (OpKind::Rename, "raft/log-1", OpOutcome::Ok),
                    _ => (
                        OpKind::Read,
                        "raft/snapshot",
                        OpOutcome::Injected(FaultKind::Eio),
                    ),
                };
                let mut op = op(1, kind, path, 0, outcome);
                op.len = sign.to_digit(10).unwrap_or(0).into();
                op.to = (kind == OpKind::Rename).then(|| "raft/damaged-1".to_owned());
                failed.follow(&op)
            };
            assert_eq!(script.chars().any(follow), expected, "{script}");
        }
    }
}
