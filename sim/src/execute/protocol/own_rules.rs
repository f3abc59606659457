//! Checks the rules that a protocol states itself, over the states of its members:
//! `Member::invariant` and `Member::converged`.

use afterimage_host::NodeId;

use super::calls::panic_in_words;
use super::member_state::Machine;
use super::process::Process;
use super::{Hooks, ProtocolRun};
use crate::check::own_invariant;
use crate::model::member::erased::AnyMembers;
use crate::panics;

impl<H: Hooks> ProtocolRun<H> {
    /// Called after each call of `node` that it has survived.
    pub(super) fn check_invariant(&mut self, node: NodeId) {
        let Some(invariant) = &mut self.invariant else {
            return;
        };
        if self.world.recorder.violation().is_some() {
            return;
        }
        let answer = ask(self.world.machines.iter(), invariant);
        if let Some(violation) = own_invariant::check(self.protocol.invariant_name, node, answer) {
            self.world.recorder.violate(violation);
        }
    }
}

/// Applies the rule to the members that are up. A failed assertion in it counts as an error.
pub(super) fn ask<'a>(
    machines: impl Iterator<Item = &'a Machine>,
    rule: impl FnOnce(&AnyMembers<'a>) -> Result<(), String>,
) -> Result<(), String> {
    let members = machines.filter_map(|machine| match &machine.member.process {
        Process::Up(member) if machine.is_up() => Some((machine.id, &**member)),
        _ => None,
    });
    let members = members.collect();
    panics::caught(|| rule(&members)).unwrap_or_else(|panic| Err(panic_in_words(&panic)))
}
