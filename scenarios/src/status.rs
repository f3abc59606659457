//! The exit status of the `afterimage` command. The numbers are a stable interface.

use std::process::ExitCode;

use afterimage_sim::verdict::Verdict;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Ok = 0,
    /// Something was found: a broken invariant, a planted bug that survived, a damaged log.
    Broken = 1,
    /// Wrong usage or unreadable input.
    Usage = 2,
    /// Inconclusive, for example because a run was nondeterministic or outside the fault model.
    Unproven = 3,
    /// Ctrl-C.
    Interrupted = 130,
    /// SIGTERM.
    Terminated = 143,
}

impl Status {
    pub fn code(self) -> u8 {
        self as u8
    }
    /// `Broken` if something was found, else `Ok`.
    pub fn broken_if(found: bool) -> Self {
        if found { Status::Broken } else { Status::Ok }
    }
    /// This status, or the other one if this one is `Ok`.
    pub fn or(self, other: Self) -> Self {
        match self {
            Status::Ok => other,
            worse => worse,
        }
    }
    pub fn of(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Pass => Status::Ok,
            Verdict::Fail(_) => Status::Broken,
            Verdict::Vacuous | Verdict::Nondeterministic => Status::Unproven,
        }
    }
}

impl From<Status> for ExitCode {
    fn from(status: Status) -> Self {
        ExitCode::from(status.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_invariant_outranks_what_is_unproven() {
        assert_eq!(Status::Ok.or(Status::Unproven), Status::Unproven);
        assert_eq!(Status::Broken.or(Status::Unproven), Status::Broken);
    }
}
