//! The breadth-first search. It finds a shortest counterexample, or visits all states within the
//! bounds.
//!
//! We do not use stateright: version 0.31 turns on `os_rng` in the `rand_core` below `imbl`, so
//! `cargo test` and `cargo sim` would no longer share the builds of four crates.

use std::hash::BuildHasher;

use super::bounds::Bounds;
use super::choices::Choices;
use super::counterexample::Counterexample;
use super::exchange::{Cluster, Exchange};
use super::member::Member;
use super::recovery::{Continuation, is_guaranteed};
use super::safety::Violation;
use super::step::{Budget, Cost, Step, Trigger};
use super::table::{Map, Table};
use super::truth::Truth;
use super::{Group, place};
use crate::ids::NodeId;

#[derive(Clone, Copy)]
struct State {
    cluster: Cluster,
    left: Budget,
}

pub(super) struct Search {
    bounds: Bounds,
    table: Table,
    /// In the order of their discovery, each with the place of its parent and the step from there.
    states: Vec<(State, usize, Step)>,
    /// For the hash of each cluster, the budgets with which it was reached.
    seen: Map<u64, Vec<Budget>>,
    recovers: Map<Cluster, ()>,
    /// The states to which a guarantee of recovery applies.
    pub guaranteed_states: usize,
}

impl Search {
    pub fn new(bounds: Bounds) -> Self {
        let mut table = Table::default();
        let all = Group::from_iter((1..=bounds.members).map(NodeId));
        let mut cluster = Cluster {
            all,
            ..Cluster::default()
        };
        for id in all.ids() {
            let member = Member::new(id, bounds.first_membership(id), Truth::new(id, &bounds));
            cluster.members[place(id)] = table.members.intern(member);
        }
        let left = Budget::AMPLE;
        Search {
            bounds,
            table,
            states: vec![(State { cluster, left }, 0, Step::new(Trigger::Nothing, all))],
            seen: Map::default(),
            recovers: Map::default(),
            guaranteed_states: 0,
        }
    }

    pub fn states(&self) -> usize {
        self.seen.len()
    }

    pub fn member_states(&self) -> usize {
        self.table.members.len()
    }

    pub fn run(&mut self) -> Result<(), Counterexample> {
        let mut level = self.open()?..self.states.len();
        for _ in 0..self.bounds.steps_max() {
            for parent in level.clone() {
                for step in self.choices(parent, self.bounds) {
                    let known = self.states.len();
                    self.visit(parent, step)?;
                    (known..self.states.len()).try_for_each(|at| self.check_outlooks(at))?;
                }
            }
            level = level.end..self.states.len();
        }
        Ok(())
    }

    /// Takes the steps of the opening, and returns the place of the state after them.
    fn open(&mut self) -> Result<usize, Counterexample> {
        let unbounded = Bounds {
            damages: |_| true,
            victims: &[1, 2, 3, 4],
            ..self.bounds
        };
        // The members meet.
        self.visit(0, self.states[0].2)?;
        for (parent, line) in (1..).zip(self.bounds.opening) {
            let steps = self.choices(parent, unbounded);
            let step = steps.iter().find(|it| it.describe(&self.table) == *line);
            self.visit(
                parent,
                *step.unwrap_or_else(|| panic!("`{line}` is no step")),
            )?;
            assert_eq!(self.states.len(), parent + 2, "`{line}` leads nowhere");
        }
        self.seen.clear();
        self.guaranteed_states = 0;
        let last = self.states.len() - 1;
        self.states[last].0.left = self.bounds.budget();
        Ok(last)
    }

    fn choices(&mut self, at: usize, bounds: Bounds) -> Vec<Step> {
        let State { cluster, left } = self.states[at].0;
        let mut choices = Choices {
            bounds: &bounds,
            table: &mut self.table,
            cluster,
            left,
        };
        choices.list()
    }

    fn visit(&mut self, parent: usize, step: Step) -> Result<(), Counterexample> {
        let State { cluster, mut left } = self.states[parent].0;
        let mut exchange = Exchange::new(&mut self.table, cluster, step);
        let outcome = exchange.run();
        let mut next = exchange.cluster;
        if let Err(violation) = outcome {
            if next.witnesses.is_outside_model && !violation.needs_no_witness() {
                return Ok(());
            }
            return Err(self.explain(violation, parent, vec![(step, next)]));
        }
        let is_outside = next.witnesses.is_outside_model;
        if next == cluster || (is_outside && !self.bounds.has_late_witnesses) {
            return Ok(());
        }
        left.spend(step.trigger.cost());
        left.spend(step.fault.map(|fault| fault.kind.cost()));
        next.backup.take_if(|_| !left.allows(Some(Cost::Damages)));
        let state = State {
            cluster: next,
            left,
        };
        let budgets = self
            .seen
            .entry(self.seen.hasher().hash_one(next))
            .or_default();
        // An earlier visit had at least as many steps left, too.
        if budgets.iter().any(|earlier| earlier.includes(&left)) {
            return Ok(());
        }
        budgets.push(left);
        self.states.push((state, parent, step));
        if budgets.len() > 1 || is_outside || !is_guaranteed(&next, &self.table) {
            return Ok(());
        }
        self.guaranteed_states += 1;
        let mut continuation = Continuation::new(&mut self.table, next);
        let outcome = continuation.run(&mut self.recovers);
        let steps = continuation.steps;
        outcome.map_err(|violation| self.explain(violation, self.states.len() - 1, steps))
    }

    fn check_outlooks(&mut self, at: usize) -> Result<(), Counterexample> {
        let Some(survivor) = self.bounds.survivor else {
            return Ok(());
        };
        let mut continuation = Continuation::new(&mut self.table, self.states[at].0.cluster);
        let outcome = continuation.check_outlooks(NodeId(survivor));
        let steps = continuation.steps;
        outcome.map_err(|violation| self.explain(violation, at, steps))
    }

    /// `after`: the steps that follow the state at this place.
    fn explain(
        &self,
        violation: Violation,
        mut at: usize,
        after: Vec<(Step, Cluster)>,
    ) -> Counterexample {
        let mut steps = Vec::new();
        while at > 0 {
            let (state, parent, step) = self.states[at];
            steps.insert(0, (step, state.cluster));
            at = parent;
        }
        // Attempts to recover that get nowhere would only hide the cause.
        if violation != Violation::NoRecovery {
            steps.extend(after);
        } else {
            steps.extend(after.last());
        }
        Counterexample::new(violation, &steps, &self.table)
    }
}
