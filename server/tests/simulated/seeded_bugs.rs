//! The seeded bugs that this campaign must detect, each with a regression seed.

use std::env;
use std::time::Duration;

use afterimage_madsim::{Crash, Error, NodeDisk, Test};
use afterimage_server::NodeId;
use afterimage_server::engine::rule::{Broken, Rule};
use afterimage_server::simulation::parts::{
    CROWD, Coverage, ELECTION_TIMEOUT, Resources, SLOW_CALL,
};
use madsim::runtime::Handle;
use madsim::time::{sleep, timeout};

use crate::{seeds, simulate, three_servers};

pub struct Bug {
    name: &'static str,
    pub plant: fn() -> Broken,
    seed: u64,
    /// The failure's message has one of these.
    symptoms: &'static [&'static str],
    /// The seeds that are worth trying.
    is_wanted: fn(&Resources) -> bool,
}

macro_rules! bugs {
    ($($rules:ident::$rule:ident, $seed:literal, $symptoms:expr, $is_wanted:ident;)*) => {
        const BUGS: &[Bug] = &[$(Bug {
            name: stringify!($rule),
            plant: || $rules::$rule.broken(),
            seed: $seed,
            symptoms: $symptoms,
            is_wanted: $is_wanted,
        },)*];
    };
}

/// A member has lost what it had stored, on a disk that no fault has damaged.
const LOST_FILES: &[&str] = &["a repair without damage"];
/// A member was elected without a committed entry. Whoever has that entry notices first.
const LOST_COMMIT: &[&str] = &[
    "two terms of committed entry",
    "two applied entries",
    "has another history",
    "what is committed or verified",
    "it acknowledges entries that were never sent",
];

bugs! {
    Rule::FailedSyncsAreFinal, 1928, LOST_FILES, quick;
    Rule::SegmentsAreWrittenBeforeTheyAreNamed, 291, LOST_FILES, quick;
    Rule::CleaningWaitsForTheSnapshot, 1382, LOST_FILES, quick;
    Rule::OneVoteATerm, 679, &["two leaders of term"], quick;
    Rule::FollowersAcknowledgeWhatIsDurable, 434, &["remembers more of it"], quick;
    Rule::ReadsAskAQuorum, 1455, &["not linearizable"], quick;
    Rule::InstallsBringTheirMembers, 182, &["two memberships at"], quick;
    Rule::MachinesRunOutsideTheNode, 6, &["does not report its status"], slow;
    Rule::StalledLeadersHandOver, 859, &["the disk of leader"], quick;
    Rule::SuccessorsHaveApplied, 210, &["hands over to node"], slow;
    Rule::PiecesFollowTheLink, 6904, &["unavailable"], thin;
    Rule::LogsAreKeptForCatchingUp, 796, &["does not catch up"], thin;
    Rule::LearnersThatKeepUpArePromoted, 250, &["is not promoted"], distant;
    Rule::ChangesKeepAWorkingMajority, 3883, &["accepts the voters"], quick;
    Rule::RemovedMembersAreTold, 104, &["is not told of its removal"], quick;
    Rule::SnapshotsFollowFreeSpace, 289, &["out of space"], finite;
    Rule::TrailsFollowFreeSpace, 953, &["out of space"], finite;
    Rule::FollowersCatchUpToRead, 2, &["not linearizable"], quick;
    Rule::LostForwardsAreUnknown, 111, &["reported as without effect", "two indexes of the write"], quick;
    Rule::DamagedTailsAreNotTorn, 1141, &["no repair", "two terms of committed entry", "has another history"], damaged;
    Rule::DamagedFilesAreKept, 61, &["no repair"], damaged;
    Rule::LostEntriesStillCountInVotes, 829, LOST_COMMIT, damaged;
    Rule::ForgetfulMembersDoNotVote, 109, LOST_COMMIT, damaged;
    Rule::PeersRememberIncarnations, 173, LOST_COMMIT, damaged;
    Rule::EntriesAreGatheredWithoutALeader, 21, &["no repair"], damaged;
}

fn damaged(resources: &Resources) -> bool {
    resources.has_damage
}

fn quick(resources: &Resources) -> bool {
    resources.writers == 0
        && resources.slow.is_none()
        && !resources.is_thin()
        && !resources.has_damage
}

fn slow(resources: &Resources) -> bool {
    resources.slow.is_some()
}

fn distant(resources: &Resources) -> bool {
    resources.distant.is_some() && resources.writers > 0
}

fn thin(resources: &Resources) -> bool {
    resources.is_thin()
}

fn finite(resources: &Resources) -> bool {
    resources.disk_bytes.is_some()
}

/// The bug that the variable `AFTERIMAGE_BUG` names, to see a campaign or a seed fail.
pub fn chosen() -> Option<&'static Bug> {
    let name = env::var("AFTERIMAGE_BUG").ok()?;
    let bug = BUGS.iter().find(|bug| bug.name == name);
    Some(bug.unwrap_or_else(|| panic!("AFTERIMAGE_BUG: there is no seeded bug {name:?}")))
}

/// All of them, or the chosen one.
#[test]
fn seeded_bugs_are_detected() {
    const SEEDS_MAX: u64 = 1000;
    for bug in chosen().map_or(BUGS, std::slice::from_ref) {
        let Bug { name, seed, .. } = *bug;
        let run = |seed: u64, planted| {
            simulate(
                seeds(seed..seed + 1).shrink_runs(0),
                planted,
                &bug.is_wanted,
                &mut Coverage::default(),
            )
        };
        let is_symptom = |message: &str| bug.symptoms.iter().any(|it| message.contains(it));
        assert!(!is_symptom(""), "{name} accepts any failure");
        // A change to the server or the disk changes all runs. A later seed may then detect the
        // bug: note the one that is printed, to keep this test quick.
        let failure = (seed..seed + SEEDS_MAX).find_map(|seed| match run(seed, Some(bug)) {
            Err(Error::Failed(failure)) if is_symptom(&failure.message) => Some(failure),
            _ => None,
        });
        let failure = failure.unwrap_or_else(|| panic!("no seed detects a broken {name}"));
        println!("{name}: seed {}: {}", failure.seed, failure.message);
        if let Err(error) = run(failure.seed, None) {
            panic!("the seed fails without a broken {name} too: {error}");
        }
    }
}

/// The campaign seldom lets a disk hang at this moment.
#[test]
fn a_server_whose_disk_hangs_in_an_install_reports_its_status() {
    async fn hang_in_an_install() {
        let world = three_servers();
        let machine = world.add_client_machine();
        let calls = async move {
            let (mut client, behind) = (world.patient_client(), NodeId(3));
            let disk = NodeDisk::of(world.machine(behind));
            disk.kill(Crash::PowerCut);
            for number in 0..150 {
                let command = format!("work 0 {number} {}", "#".repeat(500));
                client.propose(command).await.unwrap();
            }
            Handle::current().restart(world.machine(behind));
            while world.monitor.state().health.member(behind).process.installs == 0 {
                sleep(Duration::from_micros(100)).await;
            }
            disk.hang();
            sleep(ELECTION_TIMEOUT).await;
            let status = timeout(4 * ELECTION_TIMEOUT, client.status(behind)).await;
            assert!(matches!(status, Ok(Ok(_))), "no status: {status:?}");
        };
        machine.spawn(calls).await.unwrap();
    }
    let test = || Test::new().seeds(4).allow_unfired_faults();
    test().run(hang_in_an_install);
    let with_bug = test().shrink_runs(0).try_run(|| async {
        let _bug = Rule::InstallsRunOutsideTheNode.broken();
        hang_in_an_install().await;
    });
    assert!(matches!(with_bug, Err(Error::Failed(it)) if it.message.contains("no status")));
}

/// The followers' backlogs must fill before the leader's, with no fault to excuse its resignation.
/// Fewer than one seed in a thousand has that.
#[test]
fn followers_with_a_full_backlog_keep_their_leader() {
    async fn crowd_behind_a_slow_command() {
        let world = three_servers();
        let machine = world.add_client_machine();
        sleep(12 * ELECTION_TIMEOUT).await;
        let calls = Vec::from_iter((0..CROWD).map(|number| {
            let world = world.clone();
            machine.spawn(async move {
                let mut client = world.client_with(3, 8 * SLOW_CALL, 4 * SLOW_CALL);
                // No session can be registered while the state machine is busy.
                client
                    .propose(format!("work 0 first.{number} "))
                    .await
                    .unwrap();
                sleep(ELECTION_TIMEOUT + number * ELECTION_TIMEOUT / CROWD).await;
                let time_us = if number == 0 {
                    2 * SLOW_CALL.as_micros()
                } else {
                    0
                };
                client
                    .propose(format!("work {time_us} second.{number} "))
                    .await
                    .unwrap();
            })
        }));
        for call in calls {
            call.await.unwrap();
        }
    }
    let test = || Test::new().seeds(12).allow_unfired_faults();
    test().run(crowd_behind_a_slow_command);
    let with_bug = test().shrink_runs(0).try_run(|| async {
        let _bug = Rule::BusyFollowersAnswer.broken();
        crowd_behind_a_slow_command().await;
    });
    assert!(matches!(with_bug, Err(Error::Failed(it)) if it.message.contains("is deposed")));
}
