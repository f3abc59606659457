//! Searches for a linearization of the operations on one key: an order that explains all they saw.
//!
//! `problem.rs` prepares the input. An operation is *open* from its call to its return, and
//! *unknown* if it has no outcome. A *state* is a value of the key. To *place* an operation is to
//! put it into the order. In each *round* one operation returns, and must be placed by then:
//!
//! 1. If it has its final place already, the round ends ([`Search::end_round`]).
//! 2. Otherwise it takes a place now, or another open operation goes before it, and this is
//!    repeated ([`Search::expand`]). Each choice is a configuration: what has a place, and the
//!    value after it.
//! 3. Operations that need not be placed now are left for later (Lowe's just-in-time
//!    linearization).
//!
//! For example, `write 1` and `write 2` are open when a read returns 1. The read can't be placed on
//! the initial value, so `write 1` goes before it. `write 2` is left for a later round.
//!
//! A `Config` marks open operations by their *slot*: `placed` if they have a place, and also
//! `fixed` if they can't move any more. Unknown operations with the same action form a *group*;
//! `spent` counts how many of each took effect, and `live` lists the groups that have begun and
//! still matter. Operation number `round` is the returning one.
//!
//! Visited configurations are not expanded again. Four more rules prune the search; their
//! conditions are computed in `lookahead.rs`.
//!
//! - **Unnoticed operations.** An operation that would change nothing in a state that came up while
//!   it was open can be placed there. So can a write or an append directly before a write. This
//!   costs nothing, and the operation may still take effect later ([`Config::fixed`]).
//! - **Equal states.** All states that no later operation can tell apart are [`OTHER`]. And an
//!   operation goes before the returning one only if another operation sees its effect before that
//!   is overwritten.
//! - **Lost states.** If a state must still be seen, and no operation can produce it any more, the
//!   search does not leave it. With unique values this alone decides most choices, as it does for
//!   Gibbons and Korach (1997).
//! - **A write with its reads.** If only open reads must still see a value, they and its write
//!   go together directly before any other write, where no other operation notices them.

use std::collections::BTreeSet;

use super::config::{Bits, Config, Visited};
use super::problem::{Action, Problem};
use super::space::{OTHER, State};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GaveUp {
    pub configurations: u64,
}

pub(super) struct Search<'a> {
    problem: &'a Problem,
    visited: Visited,
    /// The nodes to expand. The last one is the next.
    stack: Vec<Node>,
    /// The number of nodes that were expanded, and their maximum.
    expanded: u64,
    limit: u64,
}

/// A configuration, and where in a round it came up.
struct Node {
    round: usize,
    config: Config,
    /// Nothing has been placed in this round yet.
    is_new_round: bool,
    /// No operation has seen the effect of the last placement yet, and nothing else required that
    /// placement. A write now would make it pointless.
    is_unseen: bool,
}

/// The operation to place next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Candidate {
    /// An operation that returns in this round or later.
    Required(usize),
    /// One of the unknown operations of this group.
    Unknown(usize),
    /// An unknown write of a value that no operation can tell from others.
    Spare,
}

impl<'a> Search<'a> {
    /// Gives up after this many configurations.
    pub fn new(problem: &'a Problem, limit: u64) -> Self {
        Search {
            problem,
            visited: Visited::default(),
            stack: Vec::new(),
            expanded: 0,
            limit,
        }
    }

    /// Returns whether there is a linearization.
    pub fn run(mut self) -> Result<bool, GaveUp> {
        let problem = self.problem;
        if problem.rounds() == 0 {
            return Ok(true);
        }
        let first = Config {
            state: problem.space.initial,
            placed: Bits::new(problem.slots),
            fixed: Bits::new(problem.slots),
            spent: Default::default(),
            spare: 0,
        };
        self.begin_round(0, first);
        while let Some(node) = self.stack.pop() {
            if node.round == problem.rounds() {
                return Ok(true);
            }
            self.expanded += 1;
            if self.expanded > self.limit {
                return Err(GaveUp {
                    configurations: self.limit,
                });
            }
            self.expand(node);
        }
        Ok(false)
    }

    /// Pushes the possible next steps, in the reverse order of preference.
    fn expand(&mut self, node: Node) {
        let Node { round, config, .. } = &node;
        let returning = &self.problem.operations[*round];
        let placed = config.placed.has(returning.slot);
        let has_final_place = if returning.action.changes() {
            config.fixed.has(returning.slot)
        } else {
            placed
        };
        if has_final_place {
            self.end_round(*round, config.clone());
            return;
        }
        // Placed but not fixed: it can stay where it made no difference, or take effect now. The
        // latter is tried only if another operation could notice.
        let unnoticed = node.is_new_round && placed;
        if !unnoticed || self.problem.may_matter(&returning.action, config, *round) {
            self.try_others(&node);
            // An operation that only reads is placed by `place_satisfied`, once the state fits.
            if returning.action.changes() {
                self.try_returning(&node);
            }
        }
        if unnoticed {
            self.end_round_unnoticed(*round, config);
        }
    }

    /// Pushes a node for each operation that may go before the returning one.
    fn try_others(&mut self, node: &Node) {
        let (problem, round) = (self.problem, node.round);
        for &group in problem.live[round].iter().rev() {
            if problem.available(group, &node.config, round) {
                self.try_before(node, Candidate::Unknown(group));
            }
        }
        if problem.spare[round] > node.config.spare {
            self.try_before(node, Candidate::Spare);
        }
        for &open in problem.open[round].iter().rev() {
            let operation = &problem.operations[open];
            if open != round && operation.action.changes() && !node.config.fixed.has(operation.slot)
            {
                self.try_before(node, Candidate::Required(open));
            }
        }
    }

    /// Pushes the node with `candidate` before the returning operation, unless that is pointless.
    fn try_before(&mut self, node: &Node, candidate: Candidate) {
        let (problem, round, config) = (self.problem, node.round, &node.config);
        let action = self.action(candidate);
        if node.is_unseen && action.is_write() {
            return;
        }
        let Some(state) = problem.apply(action, config.state, round) else {
            return;
        };
        let is_same = state == config.state;
        if is_same && !action.is_write() {
            return;
        }
        // Such a write is placed later, together with its reads: see `place_writes_with_reads`.
        if let Action::Write(to) = *action
            && problem.operations[round].action != Action::Read(to)
            && problem.only_open_reads_need(to, config, round)
        {
            return;
        }
        let Some((next, is_seen)) = self.place(config, candidate, state, round) else {
            return;
        };
        // This writes the value that is already there, which helps only if others can go directly
        // before it.
        if is_same && !self.others_got_a_place(config, &next, candidate) {
            return;
        }
        // A compare-and-set that returns must be placed while the state is the one it expects. So
        // placing it here is not pointless, even if a write follows at once.
        let is_required_cas =
            matches!(candidate, Candidate::Required(_)) && matches!(action, Action::Cas(..));
        let is_unseen = !is_seen && !is_required_cas && !is_same;
        if is_unseen && !problem.can_be_built_on(&next, round) {
            return;
        }
        self.push(Node {
            round,
            config: next,
            is_new_round: false,
            is_unseen,
        });
    }

    /// Whether operations other than `candidate` got a place.
    fn others_got_a_place(&self, before: &Config, after: &Config, candidate: Candidate) -> bool {
        let mut placed = before.placed.clone();
        if let Candidate::Required(at) = candidate {
            placed.set(self.problem.operations[at].slot);
        }
        after.placed != placed
    }

    fn try_returning(&mut self, node: &Node) {
        let (problem, round, config) = (self.problem, node.round, &node.config);
        let returning = &problem.operations[round];
        let Some(state) = problem.apply(&returning.action, config.state, round) else {
            return;
        };
        if state == config.state && !returning.action.is_write() {
            // At the start of a round, `end_round_unnoticed` covers this case.
            if !node.is_new_round {
                self.end_round(round, config.clone());
            }
            return;
        }
        if node.is_unseen && returning.action.is_write() {
            return;
        }
        if let Some((next, _)) = self.place(config, Candidate::Required(round), state, round) {
            self.end_round(round, next);
        }
    }

    /// The returning operation stays where it made no difference: it can't take effect any more.
    fn end_round_unnoticed(&mut self, round: usize, config: &Config) {
        let returning = &self.problem.operations[round];
        let mut next = config.clone();
        next.fixed.set(returning.slot);
        let produced = returning.action.produces();
        let lost = produced.is_some_and(|state| self.problem.is_lost(state, &next, round));
        if !lost && !self.problem.is_dead_end(&next, round) {
            self.end_round(round, next);
        }
    }

    /// The configuration after `candidate` produced `state`, and whether this gave another
    /// operation a place. `None` if this cannot lead to a linearization.
    fn place(
        &self,
        config: &Config,
        candidate: Candidate,
        state: State,
        round: usize,
    ) -> Option<(Config, bool)> {
        let problem = self.problem;
        let mut next = config.clone();
        match candidate {
            Candidate::Required(at) => {
                next.placed.set(problem.operations[at].slot);
                next.fixed.set(problem.operations[at].slot);
            }
            Candidate::Unknown(group) => *next.spent.entry(group).or_default() += 1,
            Candidate::Spare => next.spare += 1,
        }
        // Open writes and appends can go unnoticed directly before a write: placed, not fixed.
        if self.action(candidate).is_write() {
            for operation in problem.open_in(round) {
                if operation.action.always_applies() {
                    next.placed.set(operation.slot);
                }
            }
            self.place_writes_with_reads(&mut next, state, round);
        }
        let before = std::mem::replace(&mut next.state, state);
        let seen = self.place_satisfied(&mut next, round);
        let lost = problem.is_lost(before, &next, round) || problem.is_dead_end(&next, round);
        (!lost).then_some((next, seen))
    }

    /// Places every open operation that changes nothing in this state. Returns whether any was.
    fn place_satisfied(&self, config: &mut Config, round: usize) -> bool {
        let mut has_placed = false;
        for operation in self.problem.open_in(round) {
            if !config.placed.has(operation.slot)
                && self.problem.apply(&operation.action, config.state, round) == Some(config.state)
            {
                config.placed.set(operation.slot);
                has_placed = true;
            }
        }
        has_placed
    }

    /// Applies the rule "a write with its reads", directly before a write that leaves `state`.
    fn place_writes_with_reads(&self, config: &mut Config, state: State, round: usize) {
        let problem = self.problem;
        let wanted: BTreeSet<State> = problem
            .open_in(round)
            .filter(|operation| !config.placed.has(operation.slot))
            .filter_map(|operation| match operation.action {
                Action::Read(wanted) if wanted != state => Some(wanted),
                _ => None,
            })
            .collect();
        for value in wanted {
            if !problem.only_open_reads_need(value, config, round)
                || !self.spend_write(value, config, round)
            {
                continue;
            }
            for operation in problem.open_in(round) {
                if operation.action == Action::Read(value) {
                    config.placed.set(operation.slot);
                }
            }
        }
    }

    /// Uses up a write of `value`, if there is one.
    fn spend_write(&self, value: State, config: &mut Config, round: usize) -> bool {
        let problem = self.problem;
        let write = Action::Write(value);
        let open = problem
            .open_in(round)
            .find(|operation| operation.action == write && !config.fixed.has(operation.slot));
        if let Some(operation) = open {
            config.placed.set(operation.slot);
            config.fixed.set(operation.slot);
            return true;
        }
        let group = problem.live[round].iter().copied().find(|group| {
            problem.unknown[*group].action == write && problem.available(*group, config, round)
        });
        if let Some(group) = group {
            *config.spent.entry(group).or_default() += 1;
        }
        group.is_some()
    }

    fn action(&self, candidate: Candidate) -> &'a Action {
        match candidate {
            Candidate::Required(at) => &self.problem.operations[at].action,
            Candidate::Unknown(group) => &self.problem.unknown[group].action,
            Candidate::Spare => &Action::Write(OTHER),
        }
    }

    /// The round's operation has returned, so its slot is free for another one.
    fn end_round(&mut self, round: usize, mut config: Config) {
        let slot = self.problem.operations[round].slot;
        config.placed.clear(slot);
        config.fixed.clear(slot);
        self.begin_round(round + 1, config);
    }

    fn begin_round(&mut self, round: usize, mut config: Config) {
        if round < self.problem.rounds() {
            // The state becomes `OTHER` if no remaining operation can distinguish it.
            config.state = self.problem.space.as_of(config.state, round);
            self.merge_spare_writes(&mut config, round);
            self.place_satisfied(&mut config, round);
        }
        self.push(Node {
            round,
            config,
            is_new_round: true,
            is_unseen: false,
        });
    }

    /// Writes whose value no longer matters count as spare writes from now on.
    fn merge_spare_writes(&self, config: &mut Config, round: usize) {
        let Config { spent, spare, .. } = config;
        spent.retain(|group, n| match self.problem.unknown[*group].action {
            Action::Write(to) if self.problem.space.as_of(to, round) == OTHER => {
                *spare += *n;
                false
            }
            _ => true,
        });
    }

    fn push(&mut self, node: Node) {
        let state = node.config.state;
        let point = (node.round, node.is_new_round, node.is_unseen, state);
        // If there is only one path, nothing needs to be remembered.
        if self.stack.is_empty() || self.visited.add(point, &node.config) {
            self.stack.push(node);
        }
    }
}
