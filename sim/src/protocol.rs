//! Lets a user's build of the command line test their own replicated protocol instead of the
//! engine. Scenario lookup, plan generation and the list of planted bugs all consult [`custom`].

use std::sync::OnceLock;

use crate::member::Member;
use crate::mutants::MutantInfo;
use crate::watchdog::Run;
use crate::world;

/// An implementation of [`Member`] with its type erased, so that a `static` can hold it.
#[derive(Debug, Clone, Copy)]
pub struct Protocol {
    pub name: &'static str,
    /// Bugs that can be planted in it.
    pub mutants: &'static [MutantInfo],
    pub(crate) run: Run,
}

impl Protocol {
    pub const fn of<M: Member>() -> Self {
        Protocol {
            name: M::NAME,
            mutants: M::MUTANTS,
            run: world::run::<M>,
        }
    }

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
static CUSTOM: OnceLock<Protocol> = OnceLock::new();

/// Makes this program test the members of another protocol instead of the engine. All names of
/// scenarios and planted bugs are then those of that protocol. Must be called before any of them is
/// used: see `afterimage::main_of`.
///
/// # Panics
///
/// If it is called twice.
pub fn set_protocol<M: Member>() {
    let first = CUSTOM.set(Protocol::of::<M>()).is_ok();
    assert!(first, "a program is about one protocol");
}

/// The protocol that [`set_protocol`] has set; `None`: the engine is tested.
pub(crate) fn custom() -> Option<&'static Protocol> {
    CUSTOM.get()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Engine;

    #[test]
    fn a_scenario_has_as_many_members_as_a_plan_can_have() {
        let members = |scenario| Protocol::of::<Engine>().members(scenario);
        assert_eq!(members("raft-1"), Some(1));
        assert_eq!(members("raft-0"), None);
        assert_eq!(members("raft-8"), None);
    }
}
