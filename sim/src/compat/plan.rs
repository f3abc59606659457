//! The released plan, which lacks the section `node`, and the ways to get one.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use super::action::Action;
use crate::generate::{Fault, UnknownScenario, generate_with, plan_of_seed};
use crate::model;
use crate::model::plan::{Cluster, Disk, NamedPlan, Net, NodeSetup, PlanError, STORE, Workload};

/// A run, fully described unless it is the base of a [`FullPlan`]: replaying it draws no fault from
/// a random stream.
/// Latencies and the faults of single messages follow from `seed` by hashing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    pub scenario: String,
    pub seed: u64,
    pub cluster: Cluster,
    pub net: Net,
    pub disk: Disk,
    pub workload: Workload,
    /// Carried out in the order of their times; steps with the same time in the order of this list.
    pub steps: Vec<Step>,
}

/// One step. The id is stable: deleting other steps does not change it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub id: u32,
    /// When it begins, not counting the time that earlier `await` steps waited. At time 0, steps
    /// come before the first boot. Always 0 in a plan for one store, whose steps run in sequence.
    pub at_ms: u64,
    pub action: Action,
}

/// All that a plan's text can say. Give it to [`Runner::for_plan`](crate::runner::Runner::for_plan).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FullPlan {
    /// All but the section `node`.
    pub base: Plan,
    pub node: NodeSetup,
}

impl From<Plan> for FullPlan {
    fn from(base: Plan) -> Self {
        let node = NodeSetup::default();
        FullPlan { base, node }
    }
}

impl From<Step> for model::Step {
    fn from(it: Step) -> Self {
        Self {
            id: it.id,
            at_ms: it.at_ms,
            action: it.action.into(),
        }
    }
}

impl From<model::Step> for Step {
    fn from(it: model::Step) -> Self {
        Self {
            id: it.id,
            at_ms: it.at_ms,
            action: it.action.into(),
        }
    }
}

impl From<Plan> for model::Plan {
    fn from(it: Plan) -> Self {
        Self {
            cluster_file: None,
            external: Default::default(),
            scenario: it.scenario,
            seed: it.seed,
            cluster: it.cluster,
            net: it.net,
            disk: it.disk,
            workload: it.workload,
            steps: it.steps.into_iter().map(Into::into).collect(),
            node: NodeSetup::default(),
        }
    }
}

impl From<model::Plan> for Plan {
    fn from(it: model::Plan) -> Self {
        Self {
            scenario: it.scenario,
            seed: it.seed,
            cluster: it.cluster,
            net: it.net,
            disk: it.disk,
            workload: it.workload,
            steps: it.steps.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<FullPlan> for model::Plan {
    fn from(it: FullPlan) -> Self {
        Self {
            node: it.node,
            ..it.base.into()
        }
    }
}

impl From<model::Plan> for FullPlan {
    fn from(it: model::Plan) -> Self {
        Self {
            node: it.node,
            base: it.into(),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        model::Step::from(self.clone()).fmt(f)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        model::Plan::from(self.clone()).fmt(f)
    }
}

impl fmt::Display for FullPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        model::Plan::from(self.clone()).fmt(f)
    }
}

impl FromStr for Plan {
    type Err = PlanError;

    /// Reads a plan. Never panics, and uses memory only in proportion to the text. One that needs a
    /// [`FullPlan`] is refused.
    fn from_str(text: &str) -> Result<Plan, PlanError> {
        model::Plan::parse_without_nodes(text).map(Into::into)
    }
}

impl FromStr for FullPlan {
    type Err = PlanError;

    fn from_str(text: &str) -> Result<FullPlan, PlanError> {
        model::Plan::parse_without_external(text).map(Into::into)
    }
}

impl Plan {
    /// Each kind of fault in the plan, and whether it had an effect in a run that `observed` these
    /// effects. The steps of a plan for one store are not included.
    pub fn kinds(&self, observed: &BTreeMap<&'static str, u64>) -> BTreeMap<&'static str, bool> {
        model::Plan::from(self.clone()).kinds(observed)
    }
}

impl NamedPlan {
    /// The base of [`NamedPlan::full_plan`]. Run by itself, it has `plain` nodes.
    pub fn plan(&self) -> Plan {
        self.parse().into()
    }

    /// Parses the text. It is built in, so a syntax error is a bug and panics.
    pub fn full_plan(&self) -> FullPlan {
        self.parse().into()
    }

    /// A workload's plan for the store of `Store::open`. `None` if it damages the disk, after which
    /// only a member's store opens.
    pub fn plain_plan(&self) -> Option<Plan> {
        let (plan, scenario) = (self.parse(), STORE.to_owned());
        (!plan.damages_its_store()).then(|| Plan {
            scenario,
            ..plan.into()
        })
    }
}

/// The plan of `seed`. With `unbounded`, any number of disks may go bad, and only safety is tested.
pub fn generate_full(
    scenario: &str,
    seed: u64,
    unbounded: bool,
) -> Result<FullPlan, UnknownScenario> {
    plan_of_seed(scenario, seed, unbounded).map(Into::into)
}

/// The base of the plan of `seed`: see [`generate_full`].
pub fn generate(scenario: &str, seed: u64) -> Result<Plan, UnknownScenario> {
    Ok(generate_full(scenario, seed, /* unbounded */ false)?.base)
}

/// Like [`generate`], with `unbounded`.
pub fn generate_unbounded(scenario: &str, seed: u64) -> Result<Plan, UnknownScenario> {
    Ok(generate_full(scenario, seed, /* unbounded */ true)?.base)
}

/// The plan of `seed` for a protocol other than the engine's. Unsynced data can be lost, but no
/// disk corrupts data, because not every protocol has checksums.
pub fn generate_for(protocol: &str, members: u32, seed: u64) -> Plan {
    let has_leader = true;
    generate_with(protocol, has_leader, members, seed, Fault::DEFAULT).into()
}
