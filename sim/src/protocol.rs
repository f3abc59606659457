//! Lets a user's build of the command line test their own replicated protocol instead of the
//! engine. Scenario lookup, plan generation and the list of planted bugs all consult [`custom`].

use std::sync::OnceLock;

use crate::mutants::MutantInfo;

/// The constants of an implementation of `Member`, as a value that a `static` can hold.
#[derive(Debug, Clone, Copy)]
pub struct Protocol {
    pub name: &'static str,
    pub has_leader: bool,
    /// Bugs that can be planted in it.
    pub mutants: &'static [MutantInfo],
}

impl Protocol {
    /// The cluster size in a scenario name such as `raft-3`. `None` if the name is not this
    /// protocol's, or the size is out of range.
    pub fn members(&self, scenario: &str) -> Option<u32> {
        let members = scenario.strip_prefix(self.name)?.strip_prefix('-')?;
        let members: u32 = members.parse().ok()?;
        (1..=crate::plan::NODES_MAX)
            .contains(&members.into())
            .then_some(members)
    }
}

/// The protocol that this program tests instead of the engine.
pub(crate) static CUSTOM: OnceLock<Protocol> = OnceLock::new();

/// The protocol that `run::set_protocol` has set; `None`: the engine is tested.
pub(crate) fn custom() -> Option<&'static Protocol> {
    CUSTOM.get()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_has_as_many_members_as_a_plan_can_have() {
        let (name, has_leader, mutants) = ("raft", true, &[]);
        let members = |scenario| {
            Protocol {
                name,
                has_leader,
                mutants,
            }
            .members(scenario)
        };
        assert_eq!(members("raft-1"), Some(1));
        assert_eq!(members("raft-0"), None);
        assert_eq!(members("raft-8"), None);
    }
}
