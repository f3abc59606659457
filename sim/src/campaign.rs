//! Tests a cluster of your own protocol in an ordinary `#[test]`: runs many seeds, and shrinks the
//! first failure.

pub(crate) mod chance;
mod outcome;
mod progress;
mod report_file;

pub(crate) mod seeds;

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use afterimage_disk::diagnostic::safe_line;
use xxhash_rust::xxh3::xxh3_64;

use crate::execute::protocol::UserProtocol;

pub use self::chance::{FALSE_ALARM_MAX, ShareLimit};
pub use self::outcome::{Campaigned, Failure};
use self::outcome::{REPLAY, replay_command};
use self::progress::Progress;
pub use self::report_file::write_report;
pub use self::seeds::Source;
use crate::check::available::CHECKED;
use crate::disk::Profile;
use crate::execute::{Runner, SeedRun};
use crate::explain::Explained;
use crate::generate::{Fault, Vocabulary, add_lasting_faults, generate_with};
use crate::model::Plan;
use crate::model::idle_steps::{idle_steps, is_hand_written, require_effects};
use crate::model::member::{Member, interned};
use crate::model::plan::NodeSetup;
use crate::model::protocol::Protocol;
use crate::model::report::Refusal;
use crate::model::verdict::Verdict;
use crate::search::Search;

/// The number of seeds, unless a number or a time is given.
const SEEDS_DEFAULT: u64 = 100;
const SEEDS_OF_A_SEARCH: u64 = 2000;
/// To shrink a failure, at most this many smaller plans are tried.
const SHRINK_RUNS_MAX: u64 = 300;

/// Runs a cluster of your members with one seed after another. Each seed draws its own faults:
/// power cuts in the middle of file operations, failing syncs, full disks, partitions, lost and
/// reordered messages, pauses and clock jumps.
///
/// ```no_run
/// # use afterimage_sim::member::Member;
/// # fn campaign<Register: Member>() {
/// use afterimage_sim::Campaign;
///
/// Campaign::new().seeds(500).run::<Register>().assert();
/// # }
/// ```
///
/// A failure is shrunk to the smallest plan that still breaks the same rule, and explained in
/// the test's message and in an HTML report. A campaign that takes more than a second shows its
/// progress, if standard error is a terminal.
#[derive(Debug, Clone)]
pub struct Campaign {
    members: u32,
    first_seed: u64,
    seeds: Option<u64>,
    time: Option<Duration>,
    jobs: usize,
    faults: Vec<Fault>,
    profile: Profile,
    report_dir: Option<PathBuf>,
    mutant: Option<String>,
    deadline_us: Option<u64>,
    searches: bool,
    corpus: Option<PathBuf>,
}

impl Default for Campaign {
    fn default() -> Self {
        Campaign::new()
    }
}

impl Campaign {
    /// Three members, 100 seeds, as many threads as there are cores.
    pub fn new() -> Self {
        Campaign {
            members: 3,
            first_seed: 1,
            seeds: None,
            time: None,
            jobs: thread::available_parallelism().map_or(1, usize::from),
            faults: Fault::DEFAULT.to_vec(),
            profile: Profile::default(),
            report_dir: None,
            mutant: None,
            deadline_us: None,
            searches: false,
            corpus: None,
        }
    }

    /// # Panics
    ///
    /// With more than seven members: the plan of a failure could not be replayed from its text.
    #[track_caller]
    pub fn members(mut self, members: u32) -> Self {
        let most = crate::model::plan::NODES_MAX;
        assert!(
            u64::from(members) <= most,
            "a cluster has at most {most} members"
        );
        self.members = members.max(1);
        self
    }

    /// Derives the first seed from a text, for example so that each commit has seeds of its own.
    /// The first seed is 1 if this is not called, or if the text is empty.
    pub fn first_seed(mut self, text: &str) -> Self {
        if !text.is_empty() {
            // Half of the hash's range, so that the seeds after the first one fit into a `u64`.
            self.first_seed = xxh3_64(text.as_bytes()) >> 1;
        }
        self
    }

    /// The number of seeds. A campaign without any fails as vacuous.
    pub fn seeds(mut self, seeds: u64) -> Self {
        self.seeds = Some(seeds);
        self
    }

    /// Starts no further seed after this much real time. Unless [`seeds`](Campaign::seeds) is
    /// called too, there is no limit to their number. Shrinking a failure may take longer.
    pub fn time(mut self, time: Duration) -> Self {
        self.time = Some(time);
        self
    }

    /// The kinds of faults from which each seed draws its own, in place of [`Fault::DEFAULT`].
    ///
    /// # Panics
    ///
    /// If one of them is only for real programs.
    #[track_caller]
    pub fn faults(mut self, faults: impl IntoIterator<Item = Fault>) -> Self {
        self.faults = faults.into_iter().collect();
        if let Some(fault) = self
            .faults
            .iter()
            .find(|fault| !Fault::DEFAULT.contains(fault))
        {
            panic!("`Fault::{fault:?}` is only for real programs");
        }
        self
    }

    /// How the members' filesystems may behave at a power cut. The default is the worst that POSIX
    /// allows.
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }

    /// Checks availability during the faults too: while a majority of the members is up, able to
    /// write and linked pairwise, each call must be answered within `deadline`, whatever the others
    /// suffer. Time that the majority spends on its disks does not count. Half of the seeds then
    /// also get faults that never end. The campaign fails as vacuous if no seed had a healthy
    /// majority beside a faulty member for that long.
    ///
    /// # Panics
    ///
    /// If `deadline` is not between a second and ten minutes.
    #[track_caller]
    pub fn available_within(mut self, deadline: Duration) -> Self {
        assert!(
            (Duration::from_secs(1)..=Duration::from_mins(10)).contains(&deadline),
            "the deadline must be between a second and ten minutes"
        );
        self.deadline_us = Some(deadline.as_micros() as u64);
        self
    }

    /// Runs short plans with many faults, and learns from them: a plan that has reached a rare state
    /// is run again with other faults from that moment on. A state is made of the members'
    /// [`Status`](crate::model::member::Status), the kinds of their messages, and their
    /// [`fingerprint`](Member::fingerprint). A run is much shorter than usual, so the default
    /// number of seeds is 2,000.
    pub fn search(mut self) -> Self {
        self.searches = true;
        self
    }

    /// Like [`search`](Campaign::search), but it runs the plans in `dir`, in addition to
    /// its seeds. Unless it fails, it then leaves its own best plans there.
    pub fn corpus(mut self, dir: impl Into<PathBuf>) -> Self {
        self.corpus = Some(dir.into());
        self.search()
    }

    /// Where the HTML report of a failure is written. The default is `afterimage` in Cargo's target
    /// directory.
    pub fn report_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.report_dir = Some(dir.into());
        self
    }

    /// The number of threads. The result does not depend on it.
    pub fn jobs(mut self, jobs: usize) -> Self {
        self.jobs = jobs.max(1);
        self
    }

    /// Switches on one of the deliberate bugs in [`Member::MUTANTS`], to test that it is found.
    pub fn mutant(mut self, name: &str) -> Self {
        self.mutant = Some(name.to_owned());
        self
    }

    /// Runs the seeds, up to the first that fails. If none does, the campaign fails as vacuous if no
    /// fault had an effect in any seed, or if the share of such seeds is too far above 5% to be
    /// chance. For a search, that limit is 50%.
    ///
    /// If the environment variable `AFTERIMAGE_REPLAY` is set, runs only that seed and prints its
    /// trace. A search first runs the seeds before it again.
    ///
    /// # Panics
    ///
    /// If the protocol does not have the chosen mutant, `AFTERIMAGE_REPLAY` is not a number, the
    /// corpus can't be read or written, or the machine refuses a thread.
    #[track_caller]
    pub fn run<M: Member>(&self) -> Campaigned {
        self.run_protocol(UserProtocol::of::<M>())
    }

    #[track_caller]
    fn run_protocol(&self, subject: UserProtocol) -> Campaigned {
        let protocol = subject.protocol;
        let runner = self.runner(subject);
        let search = self.searches.then(|| self.new_search(protocol));
        let default = if self.searches {
            SEEDS_OF_A_SEARCH
        } else {
            SEEDS_DEFAULT
        };
        let seeds = self.seeds.or(self.time.is_none().then_some(default));
        let stored = search
            .as_ref()
            .map_or(0, |search| self.load_corpus(search, seeds));
        if let Some(seed) = seed_to_replay() {
            let plan = match &search {
                Some(search) => self.plan_of_search(protocol, &runner, search, seed),
                None => self.plan(protocol, seed),
            };
            return self.conclude(runner.explain(&plan, replay_command(Some(seed))));
        }
        let mut campaigned = Campaigned::default();
        let (mut failed, mut vacuous) = (None, Vec::new());
        let mut checked_ms = 0;
        let mut is_any_refused = false;
        let mut untestable = None;
        let mut progress = Progress::new(protocol.name);
        let seeds = seeds.map(|seeds| seeds.saturating_add(stored));
        let of_all = seeds.map_or(String::new(), |seeds| format!(" of {seeds}"));
        let Ok(()) = runner.campaign_with_searches(
            search.as_ref().as_slice(),
            seeds,
            self.time,
            |number| Ok::<_, !>(self.source(protocol, search.as_ref(), number)),
            |plan, run| Ok(runner.spot_check(plan, run)),
            |run| {
                campaigned.count(&run.report);
                is_any_refused |= run.report.refusal.is_some();
                untestable = wrong_setup(&run);
                if untestable.is_some() {
                    return Ok(ControlFlow::Break(()));
                }
                checked_ms =
                    checked_ms.max(run.report.watermarks.get(CHECKED).copied().unwrap_or(0));
                match run.verdict() {
                    Verdict::Pass => {}
                    Verdict::Vacuous => vacuous.push(run.seed),
                    Verdict::Fail(_) | Verdict::Nondeterministic => {
                        failed = Some(run);
                        return Ok(ControlFlow::Break(()));
                    }
                }
                progress.show(format_args!("{}{of_all} seeds", campaigned.seeds));
                Ok(ControlFlow::Continue(()))
            },
        );
        if untestable.is_some() {
            campaigned.failure = untestable;
            return campaigned;
        }
        if let Some(what) = runner.subject().untested() {
            println!("not tested: {what}");
        }
        if let (Some(search), None) = (&search, &failed) {
            end_search(search);
        }
        if self.tolerates(vacuous.len() as u64, campaigned.seeds, is_any_refused) {
            vacuous.clear();
        }
        campaigned.failure = match (failed, vacuous.first()) {
            (Some(run), _) => {
                let (seed, steps) = (run.seed, run.report.resolved.steps.len());
                Some(
                    self.investigate(&runner, run, progress)
                        .of_seed(seed, steps),
                )
            }
            (None, Some(&first)) => {
                let (count, all) = (vacuous.len(), campaigned.seeds);
                let what = format!(
                    "no planned fault had an effect in {count} of {all} seeds, so these tested \
                     nothing. Choose more kinds of faults."
                );
                Some(Failure::vacuous(self.plan(protocol, first), what))
            }
            (None, None) if campaigned.seeds == 0 => {
                let what = outcome::NO_SEEDS.to_owned();
                Some(Failure::vacuous(self.plan(protocol, self.first_seed), what))
            }
            (None, None) if self.deadline_us.is_some_and(|us| checked_ms < us / 1000) => {
                let what = format!(
                    "a healthy majority had a faulty member beside it for at most {checked_ms} ms, \
                     less than the deadline, so availability was not tested. It needs at least \
                     three members, and kills, partitions, or full or slow disks."
                );
                Some(Failure::vacuous(self.plan(protocol, self.first_seed), what))
            }
            (None, None) => None,
        };
        campaigned
    }

    /// Whether chance explains so many vacuous seeds.
    fn tolerates(&self, vacuous: u64, seeds: u64, is_any_refused: bool) -> bool {
        let limit = if self.searches {
            ShareLimit::OFTEN_VACUOUS
        } else if is_any_refused {
            return false;
        } else {
            ShareLimit::VACUOUS
        };
        vacuous < seeds && !limit.is_exceeded(vacuous, seeds)
    }

    /// Runs a single plan instead, for example the smallest one of an earlier failure. It fails
    /// as vacuous if it has faults and none of them happens. A hand-written plan does so if one of
    /// its steps has no effect (see `docs/plans.md`).
    ///
    /// # Panics
    ///
    /// If `plan` can't be parsed, or the protocol does not have the chosen mutant.
    #[track_caller]
    pub fn replay<M: Member>(&self, plan: &str) -> Campaigned {
        self.replay_protocol(UserProtocol::of::<M>(), plan)
    }

    #[track_caller]
    fn replay_protocol(&self, subject: UserProtocol, plan: &str) -> Campaigned {
        let parsed = match plan.trim().parse::<Plan>() {
            Ok(parsed) if !parsed.configures_engine() => Plan {
                node: NodeSetup::default(),
                ..parsed
            },
            Ok(_) => panic!("invalid plan: the section `node` is only for the engine"),
            Err(error) => panic!("invalid plan: {error}"),
        };
        let mut explained = self.runner(subject).explain(&parsed, replay_command(None));
        if is_hand_written(plan, None) {
            require_effects(&mut explained.report);
        }
        self.conclude(explained)
    }

    #[track_caller]
    fn runner(&self, mut subject: UserProtocol) -> Runner {
        let protocol = subject.protocol;
        let mutant = self.mutant.as_ref().map(|name| {
            let known = protocol.mutants.iter().find(|mutant| mutant.name == name);
            known.unwrap_or_else(|| panic!("{} has no mutant {name}", protocol.name))
        });
        subject.deadline_us = self.deadline_us;
        Runner::new(Arc::new(subject), mutant).jobs(self.jobs)
    }

    fn new_search(&self, protocol: &'static Protocol) -> Search {
        let (protocol, deadline_ms) = (
            (protocol.name, protocol.has_leader),
            self.deadline_us.map(|us| us / 1000),
        );
        let mut vocabulary =
            Vocabulary::of_protocol(protocol, self.members, &self.faults, deadline_ms);
        vocabulary.profile = self.profile;
        Search::new(vocabulary, self.first_seed)
    }

    /// Returns the number of stored plans.
    fn load_corpus(&self, search: &Search, seeds: Option<u64>) -> u64 {
        let Some(dir) = &self.corpus else { return 0 };
        let loaded = search.load(dir, self.mutant.as_deref(), seeds);
        let (stored, skipped) = loaded.unwrap_or_else(|error| panic!("{error}"));
        for file in skipped {
            println!("skip {}", safe_line(&file.to_string()));
        }
        stored
    }

    fn source<'a>(
        &self,
        protocol: &'static Protocol,
        search: Option<&'a Search>,
        nth: u64,
    ) -> (&'static str, Source<'a>) {
        let seed = self.first_seed.wrapping_add(nth);
        let source = match search {
            Some(search) => Source::Search { search, nth, seed },
            None => Source::Plan(Box::new(self.plan(protocol, seed))),
        };
        (
            interned(&format!("{}-{}", protocol.name, self.members)),
            source,
        )
    }

    /// Repeats the search up to this seed.
    #[track_caller]
    fn plan_of_search(
        &self,
        protocol: &'static Protocol,
        runner: &Runner,
        search: &Search,
        seed: u64,
    ) -> Plan {
        let Some(before) = seed.checked_sub(self.first_seed) else {
            panic!(
                "{REPLAY}={seed}: the search begins with seed {}",
                self.first_seed
            );
        };
        let Ok(()) = runner.campaign_with_searches(
            &[search],
            Some(before),
            None,
            |number| Ok::<_, !>(self.source(protocol, Some(search), number)),
            |_, _| Ok(None),
            |_| Ok(ControlFlow::Continue(())),
        );
        search.plan(before).expect("the search is not closed")
    }

    fn plan(&self, protocol: &'static Protocol, seed: u64) -> Plan {
        let mut plan = generate_with(
            protocol.name,
            protocol.has_leader,
            self.members,
            seed,
            &self.faults,
        );
        plan.disk.profile = self.profile;
        if let Some(deadline_us) = self.deadline_us {
            add_lasting_faults(&mut plan, &self.faults, deadline_us / 1000);
        }
        plan
    }

    /// Shrinks and explains a run that failed.
    fn investigate(&self, runner: &Runner, run: SeedRun, mut progress: Progress) -> Failure {
        let can_be_repeated = run.can_be_repeated();
        // Neither a verdict nor a smaller plan means much if runs differ.
        if let Some(difference) = run.difference {
            return Failure::nondeterministic(run.report.resolved, difference.event);
        }
        if !can_be_repeated {
            return Failure::new(run.report);
        }
        let steps = run.report.resolved.steps.len();
        let (seed, mut tried) = (run.seed, 0);
        let shrunk = runner.smallest(run.report, &[], SHRINK_RUNS_MAX, |left| {
            tried += 1;
            progress.show(format_args!(
                "seed {seed} failed; shrinking: {left} of {steps} steps left, {tried} plans tried"
            ));
        });
        let explained = runner.explain_again(&shrunk.report, replay_command(Some(run.seed)));
        let report_file = self.write_report(&explained);
        Failure::explained(explained, report_file)
    }

    fn write_report(&self, run: &Explained) -> Result<PathBuf, String> {
        write_report(self.report_dir.as_deref(), self.mutant.as_deref(), run)
    }

    /// The result of a single run. Prints its whole trace and its idle steps to standard output.
    fn conclude(&self, explained: Explained) -> Campaigned {
        let report = &explained.report;
        let idle: String = idle_steps(report)
            .iter()
            .map(|step| format!("\n{step}"))
            .collect();
        println!(
            "{}{idle}",
            report.trace.as_deref().unwrap_or_default().trim_end()
        );
        let mut campaigned = Campaigned::default();
        campaigned.count(report);
        campaigned.failure = match report.verdict {
            Verdict::Fail(_) => {
                let report_file = self.write_report(&explained);
                Some(Failure::explained(explained, report_file))
            }
            _ if let Some(refusal) = &report.refusal => Some(Failure::vacuous(
                report.resolved.clone(),
                refusal.to_string(),
            )),
            // The plan of a bug that has been fixed need not have any faults.
            Verdict::Vacuous if !report.kinds.is_empty() || !report.faults.is_empty() => {
                let what = if report.faults.is_empty() {
                    "none of the plan's faults had an effect, so it tested nothing."
                } else {
                    "the run did not go as the plan says."
                };
                Some(Failure::vacuous(
                    report.resolved.clone(),
                    format!("{what}{idle}"),
                ))
            }
            _ => None,
        };
        campaigned
    }
}

#[track_caller]
fn seed_to_replay() -> Option<u64> {
    let text = std::env::var(REPLAY).ok()?;
    let Ok(seed) = text.parse() else {
        panic!("{REPLAY}={text}: the seed must be a decimal number");
    };
    Some(seed)
}

/// The failure of a campaign whose other seeds would be refused like this run.
fn wrong_setup(run: &SeedRun) -> Option<Failure> {
    let refusal = run.report.refusal.as_ref()?;
    matches!(refusal, Refusal::Untestable { is_setup: true, .. })
        .then(|| Failure::vacuous(run.report.resolved.clone(), refusal.to_string()))
}

/// Prints how far a search without a failure has come, and saves its corpus.
fn end_search(search: &Search) {
    let progress = search.progress();
    println!("search: {progress}");
    progress.of_corpus().inspect(|it| println!("corpus: {it}"));
    search
        .save()
        .unwrap_or_else(|error| panic!("no seed failed, but {error}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_faults_are_those_that_a_lease_needs_too() {
        let protocol = &const {
            Protocol {
                has_leader: true,
                ..*Protocol::of::<crate::model::member::tests::Idle>()
            }
        };
        let plans = (1..=SEEDS_DEFAULT).map(|seed| Campaign::new().plan(protocol, seed));
        let steps = Vec::from_iter(plans.flat_map(|plan| plan.steps));
        for name in ["pause", "jump"] {
            assert!(
                steps.iter().any(|step| step.action.name() == name),
                "{name}"
            );
        }
    }

    #[test]
    #[should_panic(expected = "`Fault::Wipe` is only for real programs")]
    fn a_fault_that_no_plan_would_have_is_refused() {
        Campaign::new().faults([Fault::Kill, Fault::Wipe]);
    }

    #[test]
    fn only_vacuous_seeds_that_chance_explains_are_tolerated() {
        let usual = Campaign::new();
        assert!(usual.tolerates(1, 2, false) && usual.tolerates(10, 100, false));
        assert!(!usual.tolerates(1, 1, false) && !usual.tolerates(25, 100, false));
        assert!(!usual.tolerates(1, 100, /* is_any_refused */ true));
        let search = usual.search();
        assert!(search.tolerates(7, 10, false));
        assert!(!search.tolerates(10, 10, false) && !search.tolerates(1200, 2000, false));
    }
}
