//! A user's protocol as a subject: its scenarios, its seeded bugs, and the run of its members.

use afterimage_disk::disk::Callers;
use afterimage_disk::interposer::{INTERPOSER, take_escape};
use afterimage_host::{Host, NodeId};

use super::calls::panic_in_words;
use super::{CallResult, Hooks, ProtocolRun};
use crate::check::Checkers;
use crate::execute::scope::DiskScope;
use crate::execute::{Runner, Subject, world};
use crate::generate::{Fault, SEARCH, Scenario, UnknownScenario, Vocabulary, generate_with};
use crate::model::member::erased::{FactoryOf, MemberFactory};
use crate::model::member::{Member, interned};
use crate::model::memory::TraceSink;
use crate::model::mutants::MutantInfo;
use crate::model::protocol::Protocol;
use crate::model::run::RunOptions;
use crate::model::trace::blame::AfterFault;
use crate::model::{Plan, RunReport};

/// This many runs at the start of a campaign are repeated.
const REPEATED_RUNS: u64 = 2;

/// The subject whose members implement [`Member`].
#[derive(Debug, Clone, Copy)]
pub struct UserProtocol {
    pub protocol: &'static Protocol,
    factory: fn() -> Box<dyn MemberFactory>,
    /// Within which a healthy majority must answer each call, also during the faults.
    pub deadline_us: Option<u64>,
}

impl UserProtocol {
    pub fn of<M: Member>() -> Self {
        UserProtocol {
            protocol: Protocol::of::<M>(),
            factory: || Box::new(FactoryOf::<M>(std::marker::PhantomData)),
            deadline_us: None,
        }
    }
}

impl Subject for UserProtocol {
    fn run(
        &self,
        runner: &Runner,
        plan: &Plan,
        options: &RunOptions,
        sink: Option<&TraceSink>,
    ) -> RunReport {
        assert!(plan.cluster_file.is_none(), "the plan needs its cluster");
        let protocol = *self.protocol;
        let mut checkers = if protocol.has_leader {
            Checkers::of_a_cluster()
        } else {
            Checkers::of_a_leaderless_cluster()
        };
        if protocol.keeps_client_contract {
            checkers.check_contract();
        }
        let _bug = options.mutant.and_then(MutantInfo::switch_on);
        let factory = (self.factory)();
        let mut run = ProtocolRun::new(
            protocol,
            factory,
            UserHooks,
            checkers,
            plan,
            options,
            runner.memory,
        );
        if let Some(walkthrough) = run.world.recorder.walkthrough() {
            let machines = run.world.machines.iter();
            walkthrough
                .callers
                .extend(machines.map(|machine| (machine.id, Callers::of(&machine.disk))));
        }
        run.world.limit_trace(sink);
        if let Some(deadline_us) = self.deadline_us {
            run.check_availability(deadline_us);
        }
        if runner.collects_states() {
            run.collect_states();
        }
        world::run(&mut run);
        run.report()
    }

    fn allows_real_io(&self) -> bool {
        self.protocol.allows_real_io
    }

    fn untested(&self) -> Option<&'static str> {
        self.protocol
            .allows_real_io
            .then_some("data in real files (`Member::ALLOWS_REAL_IO`)")
    }

    fn is_sample(&self, number: u64) -> bool {
        number < REPEATED_RUNS
    }

    fn protocol_name(&self) -> Option<&'static str> {
        Some(self.protocol.name)
    }

    /// There is one for each size of the cluster, and a search of each.
    fn scenarios(&self) -> Vec<Scenario> {
        let with_members = |members: u32| Scenario {
            name: interned(&format!("{}-{members}", self.protocol.name)),
            about: format!("{members} members"),
            default: members == 3 || members == 5,
            required: Vec::new(),
        };
        let search = |usual: Scenario| Scenario {
            name: interned(&format!("{}-{SEARCH}", usual.name)),
            about: format!("{}, in a search that learns from its runs", usual.about),
            default: false,
            ..usual
        };
        let usual = [3, 5, 1, 2, 4].map(with_members);
        [usual.clone(), usual.map(search)].concat()
    }

    fn runs_plans_of(&self, scenario: &str) -> bool {
        self.protocol.members(scenario).is_some()
    }

    fn plan_of_seed(&self, scenario: &str, seed: u64, _: bool) -> Result<Plan, UnknownScenario> {
        let Protocol {
            name, has_leader, ..
        } = *self.protocol;
        let members = self
            .protocol
            .members(scenario)
            .ok_or_else(|| UnknownScenario {
                name: scenario.to_owned(),
                known: format!("{name}-3, and other numbers of members"),
            })?;
        Ok(generate_with(
            name,
            has_leader,
            members,
            seed,
            Fault::DEFAULT,
        ))
    }

    fn vocabulary(&self, scenario: &str, _: bool) -> Option<Vocabulary> {
        let Protocol {
            name, has_leader, ..
        } = *self.protocol;
        let members = self
            .protocol
            .members(scenario.strip_suffix(SEARCH)?.strip_suffix('-')?)?;
        Some(Vocabulary::of_protocol(
            (name, has_leader),
            members,
            Fault::DEFAULT,
            None,
        ))
    }

    fn seeded_bugs(&self) -> &'static [MutantInfo] {
        self.protocol.mutants
    }
}

struct UserHooks;

impl Hooks for UserHooks {
    type Note = ();

    fn scope_of(host: &Host) -> DiskScope {
        DiskScope::of(&host.fs)
    }

    /// An injected error can't be recognized once it has become a panic, or an errno of
    /// `afterimage-libc`. The disk's records of this call tell instead.
    fn returns(run: &mut ProtocolRun<Self>, node: NodeId, outcome: &mut CallResult) {
        if let Some(escape) = take_escape() {
            run.world
                .recorder
                .fail(Some(node), format!("n{node}: {escape}"));
        }
        let text = match (&outcome.panic, &outcome.error) {
            (Some(panic), _) if run.protocol.panics_on_io_error => panic_in_words(panic),
            (_, Some(error)) if INTERPOSER.get().is_some() => error.to_string(),
            _ => return,
        };
        let disk = &run.world.machine(node).disk;
        if disk.has_failed_operation() && !disk.crash_fired() {
            (outcome.panic, outcome.error) = (None, Some(AfterFault(text).into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::member::tests::Idle;

    #[test]
    fn a_protocol_need_not_reach_any_coverage_point() {
        let scenarios = UserProtocol::of::<Idle>().scenarios();
        assert!(scenarios.iter().all(|one| one.required.is_empty()));
    }
}
