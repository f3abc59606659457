//! Follows a test's script: a client that runs once, checks the nodes itself, and may cause faults.
//!
//! Its faults are no steps of the plan. The script is as deterministic as any program, so each run of a plan has
//! them at the same times, and no smaller plan can drop a fault on which the script's assertions rely.

use std::collections::BTreeSet;

use afterimage_disk::disk::Fates;
use afterimage_disk::rng::hash;
use afterimage_host::NodeId;
use afterimage_sim::execute::world::{Link, SimNet};
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::RuleId;

use super::guests::Guests;
use super::surroundings::ProgramWorld;
use crate::check::service::Unserved;
use crate::file::ClusterFile;
use crate::model::{GapKind, GuestRole, RunGaps, excerpt};

/// The network knows each partition by the ID of its step, and this is far from those of plans.
const PARTITION_ID: u32 = u32::MAX;
const RULE: RuleId = RuleId::Own("script-succeeds");
const MESSAGE_CHARS_MAX: usize = 600;

pub(super) struct Script {
    pub machine: NodeId,
    /// The script waits for this node's start.
    pub awaited: Option<NodeId>,
    pub has_caused_faults: bool,
    pub has_returned: bool,
    /// When it has first stopped a node, and first restarted one.
    pub first_stop_us: Option<u64>,
    pub first_restart_us: Option<u64>,
    pub power_cuts: u64,
    cut_links: BTreeSet<Link>,
}

impl Script {
    pub fn new(cluster: &ClusterFile, guests: &Guests) -> Option<Self> {
        let machine = guests.with_role(GuestRole::Client(1));
        Some(Script {
            machine: machine.filter(|_| cluster.has_script)?,
            awaited: None,
            has_caused_faults: false,
            has_returned: false,
            first_stop_us: None,
            first_restart_us: None,
            power_cuts: 0,
            cut_links: BTreeSet::new(),
        })
    }

    /// Cuts the links between these two sets of machines, in both directions.
    pub fn cut(&mut self, net: &mut SimNet, one: &[NodeId], other: &[NodeId]) {
        for &from in one {
            let links = other.iter().flat_map(|&to| [(from, to), (to, from)]);
            self.cut_links.extend(links.filter(|(from, to)| from != to));
        }
        self.keep_partitions(net);
    }

    /// The script's partitions outlast the end of the plan's faults.
    pub fn keep_partitions(&self, net: &mut SimNet) {
        if !self.cut_links.is_empty() {
            net.cut(PARTITION_ID, self.cut_links.clone());
        }
    }

    pub fn heal(&mut self, net: &mut SimNet) {
        self.cut_links.clear();
        net.mend(PARTITION_ID);
    }

    /// What the script's next power cut keeps. It does not depend on the time, which a smaller plan shifts.
    pub fn next_fates(&mut self, seed: u64) -> Fates {
        self.power_cuts += 1;
        Fates::Random(hash(&[seed, PARTITION_ID.into(), self.power_cuts]))
    }

    pub fn unfinished(&self) -> Option<Unserved> {
        (!self.has_returned).then(|| Unserved {
            machine: self.machine,
            what: "the script has not returned".to_owned(),
        })
    }

    /// The script knows the nodes only as of their last data. `fault_us` is the time after which it must have got some.
    pub fn add_gaps(
        &self,
        gaps: &mut RunGaps,
        world: &ProgramWorld,
        guests: &Guests,
        fault_us: Option<u64>,
    ) {
        let heard_us = guests[self.machine].last_data_us;
        gaps.decide(heard_us.is_none(), GapKind::ScriptUnanswered);
        // As with a plan, a loss shows only after a restart, if there is one.
        if let Some(crash_us) = self.first_restart_us.or(self.first_stop_us) {
            gaps.decide(heard_us <= Some(crash_us), GapKind::ScriptCrashUnchecked);
        }
        if heard_us.is_some() && fault_us.is_some() {
            let begun = world.schedule.begun;
            gaps.decide(begun == 0 || heard_us < fault_us, GapKind::ScriptEarly);
            let has_left_steps = (1..world.plan.steps.len()).contains(&begun);
            gaps.open_if(has_left_steps, GapKind::StepsAfterScript);
        }
    }
}

/// The script has returned this error.
pub(super) fn failure(place: &str, message: &str) -> Finding {
    let message = Vec::from_iter(message.lines().map(str::trim)).join(" | ");
    let detail = format!("the script has failed at {place}: {message}");
    Finding::new(RULE, excerpt(&detail, MESSAGE_CHARS_MAX))
}
