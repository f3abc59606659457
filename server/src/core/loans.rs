//! Lends the state machine for the node's work or for queries, whichever has its turn.

use std::time::Duration;

use afterimage_engine::Result;
use afterimage_engine::node::Loan;
use afterimage_engine::rule::Rule;

use super::{Core, Turn};
use crate::lock;
use crate::machine::Machine;

const READ_TURNS: [Turn; 2] = [Turn::Reads, Turn::StaleReads];

impl Core {
    /// Whether [`Core::lend_machine`] would hand it out.
    pub fn has_machine_work(&self) -> bool {
        let has_queries = || {
            let queries = lock(&self.queries);
            READ_TURNS.iter().any(|turn| queries.has_work(*turn))
        };
        self.node.has_machine_work() || (self.node.can_query() && has_queries())
    }

    pub fn lend_machine(&mut self) -> Result<Option<(Loan<Machine>, Turn)>> {
        let queries = lock(&self.queries);
        let turn = self.turns.choose(|turn| match turn {
            Turn::Log => self.node.has_machine_work(),
            Turn::Reads | Turn::StaleReads => queries.has_work(turn) && self.node.can_query(),
        });
        drop(queries);
        let loan = match turn {
            None => None,
            Some(Turn::Log) => self.node.lend_machine()?,
            Some(Turn::Reads | Turn::StaleReads) => self.node.lend_for_queries(),
        };
        Ok(loan.zip(turn))
    }

    pub fn take_machine_back(
        &mut self,
        loan: Loan<Machine>,
        turn: Turn,
        took: Duration,
    ) -> Result<()> {
        // The other kinds would otherwise make up for one long call with a pause as long.
        let charged = took.min(self.shared.config.election_timeout);
        self.turns.charge(turn, charged);
        let before = (!self.node.is_restoring()).then(|| self.node.applied_index());
        self.node.take_machine_back(loan)?;
        let applied = self.node.applied_index();
        if let Some(before) = before.filter(|before| *before < applied) {
            self.horizon.count_applied(applied.0 - before.0, charged);
        }
        Ok(())
    }

    /// For the seeded bug with which the node lends nothing.
    pub(super) fn query_unless_lent(&mut self) {
        if Rule::MachinesRunOutsideTheNode.is_kept() {
            return;
        }
        let mut queries = lock(&self.queries);
        for turn in READ_TURNS {
            while let Some(mut caller) = queries.next(turn) {
                let answer = caller.run_query(self.node.machine());
                queries.finish(turn, caller, answer);
            }
        }
    }
}
