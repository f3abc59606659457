//! The public simulation finds the bugs of a user's state machine, and passes a correct one.
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "they are the bugs"
)]

use std::cell::Cell;
use std::collections::HashMap;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use afterimage_madsim::FailedSeed;
use afterimage_server::simulation::{Error, Simulation, Test};
use afterimage_server::{InMemory, Index, State};
use serde::{Deserialize, Serialize};

/// `add` and `take` are correct. Each other command and query has a bug.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Jobs {
    /// Its order makes the snapshots of two replicas differ, which is allowed.
    jobs: HashMap<u64, String>,
    deadline: u128,
    held_until: Duration,
    #[serde(skip)]
    tickets: u64,
    shared: Arc<Mutex<u64>>,
    reads: Cell<u64>,
}

impl State for Jobs {
    fn apply(&mut self, index: Index, command: &[u8]) -> Vec<u8> {
        let mut taken = None;
        match str::from_utf8(command).unwrap() {
            "take" => taken = self.jobs.keys().min().copied(),
            "take any" => taken = self.jobs.keys().next().copied(),
            "take blindly" => taken = Some(*self.jobs.keys().min().expect("no job")),
            "lease" => {
                self.deadline = SystemTime::now()
                    .duration_since(UNIX_EPOCH)
                    .unwrap()
                    .as_millis();
            }
            "share" => *self.shared.lock().unwrap() += 1,
            "ticket" => {
                self.tickets += 1;
                return self.tickets.to_string().into();
            }
            hold if hold.starts_with("hold ") => {
                let now = UNIX_EPOCH.elapsed().unwrap();
                let is_free = now > self.held_until;
                if is_free {
                    self.held_until = now + Duration::from_secs(hold[5..].parse().unwrap());
                }
                return is_free.to_string().into();
            }
            job => drop(self.jobs.insert(index.0, job.to_owned())),
        }
        format!("{:?}", taken.map(|id| self.jobs.remove_entry(&id))).into()
    }

    fn query(&self, query: &[u8]) -> Vec<u8> {
        match query {
            b"reads" => self.reads.replace(self.reads.get() + 1).to_string().into(),
            _ => format!("{} {}", self.jobs.len(), self.shared.lock().unwrap()).into(),
        }
    }
}

fn jobs(other: &'static str) -> Simulation<InMemory<Jobs>> {
    Simulation::new(InMemory::default)
        .commands(move |dice| dice.pick(&["add", other]))
        .queries(|_| "count")
        .with(Test::new().seeds(6).shrink_runs(0))
}

#[track_caller]
fn failure<M: 'static>(simulation: Simulation<M>, parts: &[&str]) -> Box<FailedSeed> {
    let Err(Error::Failed(failure)) = simulation.try_run() else {
        panic!("not found: {parts:?}");
    };
    println!("{failure}");
    assert!(
        parts.iter().all(|part| failure.message.contains(part)),
        "{parts:?}"
    );
    failure
}

#[test]
fn a_correct_service_passes_with_large_commands_answers_and_states() {
    jobs("take")
        .commands(|dice| dice.pick(&["take", "add", &"#".repeat(20_000)]).to_owned())
        .compare(|it| it.jobs.clone())
        .run();
}

#[test]
fn each_kind_of_bug_is_found_without_a_model() {
    failure(
        jobs("lease").compare(|it| it.deadline),
        &["replicas differ", "`lease`: the state is"],
    );
    failure(
        jobs("ticket"),
        &["`ticket`: its answer is", "(restored after entry"],
    );
    failure(jobs("share"), &["a snapshot does not restore the state"]);
    failure(
        jobs("take blindly"),
        &["`apply` fails", "`take blindly`", "services.rs", "no job"],
    );
    // Only clients ask it, so no comparison of replicas shows it.
    let counting = jobs("take").queries(|dice| if dice.number() < 16 { "count" } else { "reads" });
    failure(counting, &["does not explain an answer", "`reads`"]);
    let bounded = jobs("take").invariant(|it| assert!(it.jobs.len() < 3, "too many"));
    failure(bounded, &["an invariant fails", "`add`", "too many"]);
    failure(
        jobs("take").check_history(|calls| assert!(calls.len() < 9, "long")),
        &["long"],
    );
}

#[test]
fn a_lease_on_the_wall_clock_fails_in_any_seed() {
    for (seed, command) in (0..).zip(["hold 30", "hold 600", "hold 43200", "hold 604800"]) {
        let test = Test::new().first_seed(seed).seeds(1).shrink_runs(0);
        failure(
            jobs(command).with(test),
            &["replicas differ", "whose clock gains"],
        );
    }
}

#[test]
#[should_panic(expected = "vacuous")]
fn a_workload_that_changes_nothing_does_not_pass() {
    jobs("")
        .commands(|_| "take")
        .with(Test::new().seeds(1))
        .run();
}

#[test]
fn a_failure_is_shrunk_and_replays_in_another_process() {
    let failure = failure(
        jobs("take any").with(Test::new().shrink_time(Duration::MAX)),
        &["replicas differ", "`take any`: its answer"],
    );
    let shrunk = failure.shrunk.unwrap();
    if std::env::var_os("AFTERIMAGE_FAULTS").is_some() {
        return;
    }
    let commands = shrunk
        .events
        .iter()
        .filter_map(|line| line.split('`').nth(1));
    assert_eq!(commands.count(), 3, "two jobs, and one that is taken");
    let words = Vec::from_iter(failure.replay.split(' '));
    let output = Command::new(std::env::current_exe().unwrap())
        .envs(words[..2].iter().map(|word| word.split_once('=').unwrap()))
        .args(["--nocapture", "--exact", words.last().unwrap()])
        .output();
    assert!(
        String::from_utf8(output.unwrap().stdout)
            .unwrap()
            .contains(&shrunk.message)
    );
}

#[test]
fn shrinking_ends_with_its_time() {
    let hasty = jobs("take any").with(Test::new().shrink_time(Duration::ZERO));
    let shrunk = failure(hasty, &["replicas differ"]).shrunk.unwrap();
    assert!(!shrunk.is_minimal && shrunk.faults == shrunk.faults_before);
}

#[test]
fn a_failure_is_printed_before_it_is_shrunk() {
    const CHILD: &str = "AFTERIMAGE_TEST_CHILD";
    if std::env::var_os(CHILD).is_some() {
        let test = Test::new().shrink_runs(4).shrink_time(Duration::MAX);
        jobs("take any").with(test).run();
        return;
    }
    let output = Command::new(std::env::current_exe().unwrap())
        .env(CHILD, "1")
        .env_remove("RUST_TEST_NOCAPTURE")
        .args(["--exact", std::thread::current().name().unwrap()])
        .output()
        .unwrap();
    // The harness prints what it has captured to standard output, at the end.
    let [early, late] = [output.stderr, output.stdout].map(|it| String::from_utf8(it).unwrap());
    let mut lines = early.lines();
    for part in ["replicas differ", "MADSIM_TEST_SEED=", "shrinking: "] {
        assert!(lines.next().is_some_and(|it| it.contains(part)), "{early}");
    }
    assert!(
        late.contains("replicas differ") && !late.contains("context: "),
        "{late}"
    );
}

/// The tutorial's counter, with its seeded bug.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Forgetful {
    #[serde(skip)]
    total: i64,
}

impl State for Forgetful {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        let amount = str::from_utf8(command).unwrap().parse().ok();
        let Some(total) = amount.and_then(|n| self.total.checked_add(n)) else {
            return b"not a number, or too large".to_vec();
        };
        self.total = total;
        self.query(b"")
    }

    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.total.to_string().into()
    }
}

#[test]
fn the_tutorials_bug_is_reported_as_its_page_shows() {
    let simulation = Simulation::new(InMemory::<Forgetful>::default)
        .commands(|dice| dice.pick(&["1", "7", "-3", "9223372036854775807", "many"]))
        .queries(|_| "")
        .with(Test::new().shrink_time(Duration::MAX));
    let report = failure(simulation, &[]).to_string();
    let (_, shown) = include_str!("../../../docs/raft-tutorial.md")
        .split_once("```text\n")
        .unwrap();
    let mut rest = &*report;
    for part in shown
        .split_once("```")
        .unwrap()
        .0
        .lines()
        .flat_map(|line| line.split("..."))
    {
        rest = rest.split_once(part.trim()).expect(part).1;
    }
}
