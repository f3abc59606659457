//! What a `Campaign` reports, and its options.

use std::process::Command;
use std::time::Duration;

use afterimage_sim::disk::Profile;
use afterimage_sim::member::{Error, Input, Member, Out, Start, Status};
use afterimage_sim::verdict::Verdict;
use afterimage_sim::{Campaign, Campaigned, Fault};

use super::primary_backup::{Message, NEVER_SYNCS, Replica};

const LOSES_A_WRITE: &str = "plan 1\nscenario pair-2\ncluster nodes=2 duration_ms=600\n\
                             s1 @300 crash n1 op=* nth=0 down=10 keep=none\n\
                             s2 @300 crash n2 op=* nth=0 down=10 keep=none";

fn verdict(campaigned: Campaigned) -> Option<Verdict> {
    campaigned.failure.map(|failure| failure.verdict)
}

#[test]
fn a_campaign_without_seeds_does_not_pass() {
    for campaign in [
        Campaign::new().seeds(0),
        Campaign::new().time(Duration::ZERO),
    ] {
        assert_eq!(verdict(campaign.run::<Replica>()), Some(Verdict::Vacuous));
    }
}

#[test]
fn the_number_of_seeds_still_counts_with_a_time_limit() {
    let campaign = Campaign::new().time(Duration::from_hours(1)).seeds(1);
    assert_eq!(campaign.run::<Replica>().seeds, 1);
}

#[test]
fn a_plan_whose_faults_never_happen_does_not_pass() {
    let replay = |step: &str| {
        let plan = format!("plan 1\nscenario pair-2\ncluster nodes=2 duration_ms=300\n{step}");
        verdict(Campaign::new().replay::<Replica>(&plan))
    };
    let never = "s1 @200 crash n1 op=sync:other nth=1";
    assert_eq!(replay(never), Some(Verdict::Vacuous));
    assert_eq!(replay("s1 @200 crash n1 op=* nth=0"), None);
    assert_eq!(replay(""), None);
    let with_a_kill = format!("{never}\ns2 @100 kill n2 down=10");
    assert_eq!(replay(&with_a_kill), Some(Verdict::Vacuous));
}

#[test]
#[allow(clippy::disallowed_methods)]
fn a_failure_is_explained_in_the_message_and_in_an_html_report() {
    let campaign = Campaign::new().mutant(NEVER_SYNCS);
    let failure = campaign.replay::<Replica>(LOSES_A_WRITE).failure.unwrap();
    let (message, path) = (failure.to_string(), failure.report().unwrap());
    let cut = "The power of n1 is cut.";
    assert!(message.contains(cut), "{message}");
    assert!(message.contains(path.to_str().unwrap()), "{message}");
    assert!(std::fs::read_to_string(path).unwrap().contains(cut));

    // The report is a file, so nothing can be written below it.
    let campaign = campaign.report_dir(path.join("below"));
    let failure = campaign.replay::<Replica>(LOSES_A_WRITE).failure.unwrap();
    assert_eq!(failure.report(), None);
    let message = failure.to_string();
    assert!(
        message.contains("no HTML report: cannot write"),
        "{message}"
    );
}

#[test]
fn the_profile_reaches_the_plans() {
    let other = Profile::ALL.into_iter().find(|p| *p != Profile::default());
    let campaign = Campaign::new().seeds(0).profile(other.unwrap());
    let plan = campaign.run::<Replica>().failure.unwrap().plan;
    assert_eq!(Some(plan.disk.profile), other);
}

/// Believes a length that it might have read from a torn record.
struct Greedy;

impl Member for Greedy {
    const NAME: &'static str = "greedy";
    type Message = Message;

    async fn open(_: Start) -> Result<Self, Error> {
        std::hint::black_box(vec![0_u8; std::hint::black_box(1 << 60)]);
        Ok(Greedy)
    }
    fn handle(&mut self, _: Input<Message>, _: &mut Out<Message>) -> Result<(), Error> {
        Ok(())
    }
    fn status(&self) -> Status {
        Status::default()
    }
    fn digest(&self) -> u64 {
        0
    }
}

/// The test starts itself again, because the abort ends the process.
#[test]
#[cfg(all(unix, target_pointer_width = "64"))]
fn an_abort_names_its_seed() {
    use std::os::unix::process::ExitStatusExt;

    const IN_CHILD: &str = "AFTERIMAGE_TEST_ABORTS";
    if std::env::var_os(IN_CHILD).is_some() {
        let _ = Campaign::new().run::<Greedy>();
        return;
    }
    let child = Command::new("sh")
        .args(["-c", "ulimit -c 0; exec \"$0\" an_abort_names_its_seed"])
        .arg(std::env::current_exe().unwrap())
        .envs([(IN_CHILD, "1"), ("AFTERIMAGE_REPLAY", "17")])
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&child.stderr);
    assert_eq!(child.status.signal(), Some(libc::SIGABRT), "{stderr}");
    let named = "greedy-3, seed 17: the run aborted the process";
    assert!(stderr.contains(named), "{stderr}");
    assert!(
        stderr.contains("scenario greedy-3\nseed 0x11\n"),
        "{stderr}"
    );
}

const DEADLINE: Duration = Duration::from_secs(5);

/// The primary waits for every backup, so one that is dead for good stops it.
#[test]
fn availability_is_checked_only_on_request() {
    let campaign = Campaign::new().seeds(6).faults([Fault::Kill]);
    campaign.run::<Replica>().assert();
    let checked = campaign.available_within(DEADLINE).run::<Replica>();
    let failure = checked.failure.unwrap();
    assert_eq!(failure.verdict.to_string(), "fail(converges)");
    let message = failure.to_string();
    assert!(message.contains("has had no answer for"), "{message}");

    let plan = "plan 1\nscenario pair-3\ncluster duration_ms=8000\ns1 @500 kill n3 down=9000";
    assert_eq!(verdict(Campaign::new().replay::<Replica>(plan)), None);
    let checked = Campaign::new().available_within(DEADLINE);
    let message = checked.replay::<Replica>(plan).failure.unwrap().to_string();
    assert!(
        message.contains("although n1 and n2, a majority"),
        "{message}"
    );
}

#[test]
fn a_protocol_with_quorums_is_available() {
    let campaign = Campaign::new().seeds(10).available_within(DEADLINE);
    campaign.run::<super::abd::Abd>().assert();
}

#[test]
fn availability_without_a_majority_to_spare_is_not_a_pass() {
    let campaign = Campaign::new().members(2).seeds(2).faults([Fault::Kill]);
    let checked = campaign.available_within(DEADLINE).run::<Replica>();
    let failure = checked.failure.unwrap();
    assert_eq!(failure.verdict, Verdict::Vacuous);
    assert!(failure.to_string().contains("availability was not tested"));
}

/// A correct member that also saves to a real file.
struct Bypassing<const IS_ALLOWED: bool>(Replica);

const REAL_FILE: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/bypassing");

impl<const IS_ALLOWED: bool> Member for Bypassing<IS_ALLOWED> {
    const ALLOWS_REAL_IO: bool = IS_ALLOWED;
    const NAME: &'static str = "bypassing";
    type Message = Message;

    #[allow(clippy::disallowed_methods, reason = "it bypasses the simulated disk")]
    async fn open(start: Start) -> Result<Self, Error> {
        std::fs::write(REAL_FILE, "vote")?;
        Replica::open(start).await.map(Bypassing)
    }
    fn handle(&mut self, input: Input<Message>, out: &mut Out<Message>) -> Result<(), Error> {
        self.0.handle(input, out)
    }
    fn status(&self) -> Status {
        self.0.status()
    }
    fn digest(&self) -> u64 {
        self.0.digest()
    }
}

#[test]
#[cfg(target_os = "linux")]
#[allow(clippy::disallowed_methods, reason = "it looks at the real file")]
fn a_campaign_whose_members_change_a_real_file_is_blind() {
    std::fs::write(REAL_FILE, "real").unwrap();
    let campaign = Campaign::new().seeds(3);
    let failure = campaign.run::<Bypassing<false>>().failure.unwrap();
    assert_eq!(failure.verdict, Verdict::Vacuous);
    assert!(failure.what.contains("/bypassing"), "{failure}");
    assert_eq!(std::fs::read(REAL_FILE).unwrap(), b"real");
    campaign.run::<Bypassing<true>>().assert();
    assert_eq!(std::fs::read(REAL_FILE).unwrap(), b"vote");
}
