//! Follows what may excuse the end of a node's process, and says what follows such an end.
//! `check/exits.rs` has the rules.

use std::collections::BTreeSet;
use std::mem;
use std::process::ExitStatus;

use afterimage_disk::disk::OpOutcome;
use afterimage_sim::report::Finding;
use afterimage_sim::trace::TraceEvent;
use afterimage_sim::verdict::RuleId;

use super::findings::with_log;
use super::guest::{GuestState, RESTART_US};
use super::stage::Stage;
use super::surroundings::{Hardware, ProgramWorld, hardware};
use crate::check::exits::{Circumstances, Excuse, ExitVerdict, NodeExit};
use crate::check::supervisor::SupervisedExit;
use crate::model::{Exemption, ProgramFinding, RestartPolicy};

/// The pause before a restart grows up to this many times [`RESTART_US`].
const RESTART_FACTOR_MAX: u64 = 5;

/// Those of a node's present process.
#[derive(Default)]
pub(super) struct Excuses {
    excuse: Excuse,
    /// The IDs of the `full` steps that excuse an exit.
    full_steps: BTreeSet<u32>,
}

impl Excuses {
    pub fn apply(&self) -> bool {
        self.excuse.applies()
    }

    pub fn follow(&mut self, outcome: OpOutcome) {
        self.excuse.follow(outcome);
    }

    pub fn age(&mut self, hardware: &Hardware, now_us: u64, by_us: u64) {
        if !hardware.full_steps.is_empty() {
            self.excuse.note_full_disk();
            self.full_steps = hardware.full_steps.clone();
        } else if now_us >= hardware.paused_until_us && hardware.slow_factor() == 1 {
            self.excuse.age(by_us);
            if !self.excuse.has_full_disk() {
                self.full_steps.clear();
            }
        }
    }

    /// An end `is_expected` if an action or damage allows it.
    pub fn circumstances(&self, hardware: &Hardware, is_expected: bool) -> Circumstances {
        Circumstances {
            excuse: self.excuse,
            is_full: !hardware.full_steps.is_empty(),
            is_read_only: hardware.disk.is_read_only(),
            is_expected,
        }
    }

    /// A full disk that makes a program exit has had an effect, even if no write has failed.
    pub fn take_full_steps(&mut self, hardware: &Hardware) -> BTreeSet<u32> {
        let mut steps = mem::take(&mut self.full_steps);
        steps.extend(&hardware.full_steps);
        steps
    }
}

/// The end of a node's own program.
pub(super) struct Exit {
    status: ExitStatus,
    pub outcome: ExitOutcome,
}

pub(super) enum ExitOutcome {
    /// The node starts again after `wait_us`.
    Excused {
        found: Finding,
        exemption: Exemption,
        wait_us: u64,
    },
    Broken(Finding),
    /// The run proves nothing. No fault can be the reason if this `is_first_start`.
    NeverWorked {
        why: String,
        is_first_start: bool,
    },
}

impl Exit {
    /// Call this before the world marks the node as down.
    pub fn check(
        world: &ProgramWorld,
        node: &mut GuestState,
        stage: Stage,
        status: ExitStatus,
        is_expected: bool,
        policy: RestartPolicy,
        supervised: &SupervisedExit,
    ) -> Exit {
        let hardware = hardware(world, node.id);
        let exit = NodeExit {
            node: node.id,
            status,
            circumstances: node.excuses.circumstances(hardware, is_expected),
            has_ever_worked: stage != Stage::Starting && node.has_sent_data,
            is_restarting: node.starts > 1 && !node.has_survived_start(hardware, world.now_us),
        };
        let outcome = match exit.check(|| node.supervisor.follow_exit(policy, supervised)) {
            ExitVerdict::Excused {
                found,
                exemption,
                wait_us,
            } => ExitOutcome::Excused {
                found,
                exemption,
                wait_us: wait_us.unwrap_or(RESTART_US * node.starts.min(RESTART_FACTOR_MAX)),
            },
            ExitVerdict::Broken(violation) => ExitOutcome::Broken(violation),
            ExitVerdict::NeverWorked => {
                let hint = if status.success() {
                    "; it must stay in the foreground, or be a [[setup]] if it only runs once"
                } else {
                    ""
                };
                ExitOutcome::NeverWorked {
                    why: format!("n{} does not start ({status}){hint}", node.id),
                    is_first_start: node.starts == 1,
                }
            }
        };
        Exit { status, outcome }
    }

    pub fn exemption(&self) -> Option<Exemption> {
        match self.outcome {
            ExitOutcome::Excused { exemption, .. } => Some(exemption),
            ExitOutcome::Broken(_) | ExitOutcome::NeverWorked { .. } => None,
        }
    }

    pub fn event(&self) -> TraceEvent {
        TraceEvent::Died {
            error: self.status.to_string().into(),
            excused: self.exemption().is_some(),
            corrupt: false,
        }
    }
}

/// A process of the node has crashed, and the node may go on. `how` names the process and the signal.
pub(super) fn crash_finding(
    node: &GuestState,
    how: &str,
    exemption: Option<Exemption>,
    now_us: u64,
) -> ProgramFinding {
    let detail = format!("a process of n{} has crashed ({how})", node.id);
    let found = Finding::of_node(node.id, RuleId::NodeStaysUp, detail);
    let mut finding = with_log(found, exemption, &node.log);
    finding.crash = Some((node.role, now_us));
    finding
}
