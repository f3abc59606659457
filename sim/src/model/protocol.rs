//! A protocol without its types: what the simulated cluster knows of it, and its members as trait objects.

use crate::model::member::Member;
pub use crate::model::member::erased::{
    AnyInvariant, AnyMember, AnyMembers, AnyMessage, AnyOut, AnyWire, MemberFactory, Recovery,
    TASKS_MAX,
};
use crate::model::mutants::MutantInfo;

/// An implementation of [`Member`] as a value. The fields are named after its constants.
#[derive(Debug, Clone, Copy)]
pub struct Protocol {
    pub name: &'static str,
    pub has_leader: bool,
    /// Bugs that can be planted in it.
    pub mutants: &'static [MutantInfo],
    pub invariant_name: &'static str,
    pub tasks: usize,
    pub deduplicates: bool,
    pub ordered: bool,
    pub panics_on_io_error: bool,
    pub keeps_client_contract: bool,
    pub allows_real_io: bool,
}

impl Protocol {
    pub const fn of<M: Member>() -> &'static Self {
        &const {
            Protocol {
                name: M::NAME,
                has_leader: M::HAS_LEADER,
                mutants: M::MUTANTS,
                invariant_name: M::INVARIANT_NAME,
                tasks: M::TASKS,
                deduplicates: M::DEDUPLICATES,
                ordered: M::ORDERED,
                panics_on_io_error: M::PANICS_ON_IO_ERROR,
                keeps_client_contract: M::KEEPS_CLIENT_CONTRACT,
                allows_real_io: M::ALLOWS_REAL_IO,
            }
        }
    }

    /// The cluster size in a scenario name such as `raft-3`. `None` if the name is not this
    /// protocol's, or the size is out of range.
    pub fn members(&self, scenario: &str) -> Option<u32> {
        let members = scenario.strip_prefix(self.name)?.strip_prefix('-')?;
        let members: u32 = members.parse().ok()?;
        (1..=crate::model::plan::NODES_MAX)
            .contains(&members.into())
            .then_some(members)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_scenario_has_as_many_members_as_a_plan_can_have() {
        let members =
            |scenario| super::Protocol::of::<crate::model::member::tests::Idle>().members(scenario);
        assert_eq!(members("idle-1"), Some(1));
        assert_eq!(members("idle-0"), None);
        assert_eq!(members("idle-8"), None);
    }
}
