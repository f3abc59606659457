//! Lets a user's build of the command line test their own replicated protocol instead of the
//! engine. Scenario lookup, plan generation and the list of planted bugs all consult [`custom`].

use std::marker::PhantomData;
use std::sync::OnceLock;

use crate::model::member::Member;
use crate::model::member::erased::{FactoryOf, MemberFactory};
use crate::model::mutants::MutantInfo;
use crate::model::plan::NodeSetup;

/// What a report says is not tested, for a protocol with that exemption.
pub(crate) const REAL_IO_ALLOWED: &str = "data in real files (`Member::ALLOWS_REAL_IO`)";

/// An implementation of [`Member`] as a value. The fields are named after its constants.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Protocol {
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
    /// Whether it is a user's protocol, and not the engine.
    pub is_foreign: bool,
    /// Called once for each run. Only the engine has a use for the argument.
    pub factory: fn(NodeSetup) -> Box<dyn MemberFactory>,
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
                is_foreign: true,
                factory: |_| Box::new(FactoryOf::<M>(PhantomData)),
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

/// The protocol that this program tests instead of the engine.
pub(crate) static CUSTOM: OnceLock<Protocol> = OnceLock::new();

/// Makes this program test the members of another protocol instead of the engine.
///
/// # Panics
///
/// If it is called twice.
pub fn set_protocol<M: Member>() {
    let is_first = CUSTOM.set(*Protocol::of::<M>()).is_ok();
    assert!(is_first, "a program is about one protocol");
}

/// The protocol that `set_protocol` has set; `None`: the engine is tested.
pub(crate) fn custom() -> Option<&'static Protocol> {
    CUSTOM.get()
}

/// What the reports of the command line must say is not tested of the user's protocol.
pub fn exemption_of_protocol() -> Option<&'static str> {
    custom()?.allows_real_io.then_some(REAL_IO_ALLOWED)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_scenario_has_as_many_members_as_a_plan_can_have() {
        let members = |scenario| crate::execute::engine::ENGINE.members(scenario);
        assert_eq!(members("raft-1"), Some(1));
        assert_eq!(members("raft-0"), None);
        assert_eq!(members("raft-8"), None);
    }
}
