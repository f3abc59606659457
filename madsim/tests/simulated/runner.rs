//! Verdicts, replay and determinism. The tests that need environment variables run this binary
//! again, filtered to `child`.

use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use std::time::Duration;

use afterimage_madsim::{CrashPoint, DiskConfig, Error, FaultKind, Test, fs};

use crate::seeded_bugs::scenario;
use crate::service::{Bug, save};
use crate::{Node, failure};

/// The verdict of a campaign with every fault.
fn campaign(bug: Option<Bug>) -> String {
    let disks = DiskConfig::faulty().random_profile();
    let test = Test::new().seeds(30).disks(disks);
    format!("verdict: {:?}\n", test.try_run(|| scenario(bug)))
}

#[test]
fn a_test_can_begin_at_any_seed() {
    let test = Test::new().first_seed(41).seeds(1);
    let result = test.try_run(|| async { panic!("on purpose") });
    assert!(matches!(result, Err(Error::Failed(failure)) if failure.seed == 41));
}

#[test]
fn child() {
    let bug = std::env::var_os("SEEDED_BUG").map(|_| Bug::IgnoredSyncError);
    let verdict = campaign(bug);
    assert_eq!(verdict.contains("Ok(Report"), bug.is_none(), "{verdict}");
    print!("{verdict}");
}

/// Standard output and standard error of `child`.
fn run_child(variables: &[(&str, &str)]) -> (String, String) {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "runner::child", "--nocapture"])
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (text(output.stdout), text(output.stderr))
}

#[test]
fn another_process_gives_the_same_result_with_any_number_of_jobs() {
    let here = campaign(None);
    for variable in [
        ("MADSIM_TEST_JOBS", "1"),
        ("MADSIM_TEST_JOBS", "4"),
        ("MADSIM_TEST_CHECK_DETERMINISM", "1"),
    ] {
        let (there, _) = run_child(&[variable]);
        assert!(there.contains(&here), "{here}{there}");
    }
    let (shifted, _) = run_child(&[("MADSIM_TEST_SEED", "1"), ("MADSIM_TEST_NUM", "30")]);
    assert!(shifted.contains("seeds: 30") && !shifted.contains(&here));
}

#[test]
fn a_seed_replays_its_failure_and_prints_what_each_power_cut_lost() {
    let bug = Some(Bug::IgnoredSyncError);
    let disks = DiskConfig::faulty().random_profile();
    let failure = failure(
        Test::new()
            .first_seed(1)
            .disks(disks)
            .try_run(|| scenario(bug)),
    );
    assert!(failure.seed > 0, "seed 0 would fail without the variable");
    assert!(failure.stats.lost_changes > 0, "{failure}");
    let seed = failure.seed.to_string();
    let hint = format!("MADSIM_TEST_SEED={seed}");
    assert!(failure.replay.starts_with(&hint));

    let (verdict, trace) = run_child(&[("SEEDED_BUG", "1"), ("MADSIM_TEST_SEED", &seed)]);
    let this_test = std::thread::current();
    let expected = format!("{failure:?}").replace(this_test.name().unwrap(), "runner::child");
    assert!(verdict.contains(&expected), "{verdict}");
    for event in &failure.events {
        assert!(trace.contains(event), "{event} is not in\n{trace}");
    }
    let cuts = trace.matches("power cut: ").count() as u64;
    assert_eq!(cuts, failure.stats.power_cuts);
    let operations = trace.lines().filter(|line| line.contains("s  node 1  "));
    let crashes = cuts + failure.stats.process_crashes;
    assert_eq!(
        operations.count() as u64,
        failure.stats.operations + crashes
    );
}

#[test]
fn the_printed_command_replays_the_shrunk_run() {
    let test = Test::new().disks(DiskConfig::faulty().random_profile());
    let failure = failure(test.try_run(|| scenario(Some(Bug::IgnoredSyncError))));
    let name = "-- --exact runner::the_printed_command_replays_the_shrunk_run";
    assert!(failure.to_string().ends_with(name), "{failure}");
    let words = failure.replay.split(' ').take(2);
    let mut variables: Vec<_> = words.map(|word| word.split_once('=').unwrap()).collect();
    variables.push(("SEEDED_BUG", "1"));
    let (verdict, _) = run_child(&variables);
    let shrunk = failure.shrunk.unwrap();
    assert!(shrunk.faults < shrunk.faults_before);
    assert!(verdict.contains(&format!("faults_before: {},", shrunk.faults)));
    assert!(
        verdict.contains(&format!("{:?}", shrunk.events)),
        "{verdict}"
    );
}

#[test]
#[allow(clippy::disallowed_methods, reason = "it bypasses the simulated disk")]
#[cfg(target_os = "linux")]
fn a_test_that_writes_to_the_real_disk_is_blind() {
    let dir = tempfile::tempdir().unwrap();
    let real = dir.path().join("real");
    let save = |real_from_seed: u64, change: fn(&Path) -> std::io::Result<()>| {
        let real = real.clone();
        async move {
            let node = Node::new();
            node.run(fs::write("simulated", "x")).await.unwrap();
            node.kill();
            node.disk.files();
            // Unlike `eprintln!`, this is not captured by the harness.
            std::io::stderr().write_all(b" ").unwrap();
            if madsim::runtime::Handle::current().seed() >= real_from_seed {
                // A service may ignore the error.
                let _ = change(&real);
            }
        }
    };
    let test = Test::new().seeds(3);
    let write = |path: &Path| std::fs::write(path, "x");
    let changes: [fn(&Path) -> _; 4] = [
        write,
        |path| std::fs::File::options().write(true).open(path)?.set_len(0),
        |path| std::fs::remove_file(path),
        |path| std::fs::File::create(path).map(drop),
    ];
    std::fs::write(&real, "real").unwrap();
    for change in changes {
        let error = test.try_run(|| save(2, change)).unwrap_err();
        assert!(
            matches!(&error, Error::RealIo { seed: 2, why } if why.contains("/real")),
            "{error}"
        );
        assert_eq!(std::fs::read(&real).unwrap(), b"real");
    }
    assert_eq!(test.try_run(|| save(3, write)).unwrap().seeds, 3);
    let allowed = test.allow_real_io().try_run(|| save(0, write)).unwrap();
    assert!(allowed.to_string().contains("allow_real_io"), "{allowed}");
    assert_eq!(run_child(&[]).1, "");
}

#[test]
fn a_lookup_of_a_simulated_file_on_the_real_disk_is_blind() {
    let save = |sought: &'static str| async move {
        let node = Node::new();
        node.run(fs::write("draft", "x")).await.unwrap();
        node.kill();
        node.disk.files();
        assert!(!std::path::Path::new(sought).exists());
    };
    let test = Test::new().seeds(2);
    let error = test.try_run(|| save("draft")).unwrap_err();
    assert!(
        error.to_string().contains("looks for it on the real one"),
        "{error}"
    );
    assert_eq!(test.try_run(|| save("other")).unwrap().seeds, 2);
}

#[test]
fn a_test_whose_faults_meet_no_data_is_blind() {
    let save_and_kill = |victim: Option<usize>| async move {
        let nodes = [Node::new(), Node::new()];
        nodes[0].run(fs::write("file", "x")).await.unwrap();
        if let Some(victim) = victim {
            nodes[victim].kill();
            nodes[victim].disk.files();
        }
    };
    let test = Test::new().seeds(2);
    assert_eq!(test.try_run(|| save_and_kill(None)), Err(Error::NoFault));
    assert_eq!(test.try_run(|| save_and_kill(Some(1))), Err(Error::NoFault));
    let summary = test.run(|| save_and_kill(Some(0))).to_string();
    assert!(!summary.contains(';'), "{summary}");
    let allowing = test.allow_unfired_faults();
    assert_eq!(allowing.run(|| save_and_kill(Some(0))).to_string(), summary);
    let summary = allowing.run(|| save_and_kill(None)).to_string();
    let exemption = format!("{NO_FAULT} (`allow_unfired_faults`)");
    assert!(summary.ends_with(&exemption), "{summary}");
}

#[test]
fn a_test_that_reads_nothing_after_a_crash_is_blind() {
    let restart_and = |step: u8| async move {
        let node = Node::new();
        node.run(fs::write("file", "x")).await.unwrap();
        node.run(fs::read("file")).await.unwrap();
        node.kill();
        node.restart();
        match step {
            0 => node.run(fs::write("file", "y")).await.unwrap(),
            1 => drop(node.run(fs::read("file")).await),
            2 => drop(node.run(fs::try_exists("file")).await),
            _ => drop(node.disk.files()),
        }
    };
    let test = Test::new().seeds(20);
    assert_eq!(test.try_run(|| restart_and(0)), Err(Error::Unread));
    for step in 1..=3 {
        test.run(|| restart_and(step));
    }
    let summary = test
        .allow_unfired_faults()
        .run(|| restart_and(0))
        .to_string();
    assert!(
        summary.contains("not tested: what a crash has left"),
        "{summary}"
    );
}

#[test]
fn a_crash_of_a_node_that_has_written_nothing_is_blind() {
    let crash = |writes_at: Option<u8>| async move {
        let node = Node::new();
        for boot in 0..2 {
            if writes_at == Some(boot) {
                node.run(fs::write("file", "x")).await.unwrap();
            }
            node.run(fs::try_exists("file")).await.unwrap();
            if boot == 0 {
                node.kill();
                node.restart();
            }
        }
    };
    let test = Test::new().seeds(3);
    assert_eq!(test.try_run(|| crash(None)), Err(Error::NoFault));
    assert_eq!(test.try_run(|| crash(Some(1))), Err(Error::Unread));
    test.run(|| crash(Some(0)));
}

const NO_FAULT: &str = "; not tested: a crash or a disk fault at a node that writes to its disk";

/// Only seed 0 kills its node, and only there does the armed failure fire.
async fn strikes_in_seed_0() {
    let node = Node::new();
    node.disk.fail(FaultKind::Eio, "unlink");
    node.run(fs::write("file", "x")).await.unwrap();
    if madsim::runtime::Handle::current().seed() == 0 {
        node.run(fs::remove_file("file")).await.unwrap_err();
        node.kill();
        node.disk.files();
    }
}

#[test]
fn an_allowed_fault_that_never_fires_is_named() {
    let test = Test::new().seeds(2).allow_unfired_faults();
    let summary = test.run(strikes_in_seed_0).to_string();
    assert!(!summary.contains(';'), "{summary}");
    let disks = DiskConfig::new().io_errors(1e-12);
    let summary = test.disks(disks).run(strikes_in_seed_0).to_string();
    let exemption = "; never fired: random I/O errors (`allow_unfired_faults`)";
    assert!(summary.ends_with(exemption), "{summary}");
    assert!(!summary.contains(NO_FAULT), "{summary}");
}

#[test]
fn a_replay_says_which_faults_its_seed_lacks() {
    if std::env::var_os("MADSIM_TEST_SEED").is_some() {
        Test::new().run(strikes_in_seed_0);
        return;
    }
    let replay = |seed, count| {
        let output = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                std::thread::current().name().unwrap(),
                "--nocapture",
            ])
            .envs([("MADSIM_TEST_SEED", seed), ("MADSIM_TEST_NUM", count)])
            .output()
            .unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        let summary = text.lines().find(|line| line.starts_with("seeds passed"));
        assert_eq!(summary.is_some(), output.status.success(), "{text}");
        summary.map(str::to_owned)
    };
    assert!(!replay("0", "1").unwrap().contains(';'));
    let summary = replay("1", "1").unwrap();
    let why = "(a replay of one seed)";
    let exemptions = format!("{NO_FAULT} {why}; never fired: the failure `eio unlink` {why}");
    assert!(summary.ends_with(&exemptions), "{summary}");
    assert_eq!(replay("1", "2"), None);
}

#[test]
#[allow(clippy::disallowed_methods, reason = "it bypasses the simulated disk")]
#[cfg(target_os = "linux")]
fn a_finding_outranks_a_real_change_while_it_is_shrunk() {
    let dir = tempfile::tempdir().unwrap();
    let real = dir.path().join("real");
    let result = Test::new().seeds(1).try_run(|| async {
        let node = Node::new();
        node.run(fs::write("file", "x")).await.unwrap();
        node.kill();
        let has_file = node
            .disk
            .files()
            .get("file")
            .is_some_and(|bytes| bytes == b"x");
        assert!(has_file, "the file is lost");
        // Only a repetition that keeps the file gets here.
        std::fs::write(&real, "x").unwrap_err();
    });
    let failure = failure(result);
    assert!(failure.message.contains("the file is lost"), "{failure}");
    assert!(!failure.is_flaky && !real.exists(), "{failure}");
    // A refused run has not passed, so it proves no cause.
    assert_eq!(failure.shrunk.unwrap().causes, []);
}

#[test]
fn a_list_of_faults_must_be_valid_and_have_its_seed() {
    for (variable, faults, error) in [
        ("MADSIM_TEST_NUM", "none", "belongs to one seed"),
        (
            "MADSIM_TEST_SEED",
            "n1.sync.2,n1.wri",
            "\"n1.wri\" is not the name",
        ),
    ] {
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "runner::child", "--nocapture"])
            .envs([(variable, "1"), ("AFTERIMAGE_FAULTS", faults)])
            .output()
            .unwrap();
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(error),
            "{output:?}"
        );
    }
}

#[test]
fn a_test_that_is_not_deterministic_is_found_out() {
    let runs = AtomicU8::new(0);
    let result = Test::new().check_determinism().try_run(|| async {
        // The same operations at the same times, with other data.
        fs::write("file", [runs.fetch_add(1, SeqCst)])
            .await
            .unwrap();
    });
    assert_eq!(result, Err(Error::Nondeterministic(0)));
}

#[test]
fn a_test_that_uses_no_disk_does_not_pass() {
    let result = Test::new()
        .seeds(3)
        .try_run(|| async { Node::new().kill() });
    assert_eq!(result, Err(Error::DiskUnused));
}

#[test]
fn a_test_whose_faults_never_fire_does_not_pass() {
    let disks = DiskConfig::new().io_errors(1e-12);
    let result = Test::new().seeds(3).disks(disks).try_run(|| async {
        let node = Node::new();
        node.disk.crash_at(CrashPoint::Before, "rename:typo");
        node.disk.fail(FaultKind::Eio, "sync:typo");
        node.disk.fail(FaultKind::Eio, "sync_dir");
        node.disk.limit_space(Some(1 << 20));
        assert!(node.run(save(Path::new("."), 1, None)).await.is_err());
    });
    let unfired = [
        "a full disk",
        "random I/O errors",
        "the crash point `before rename:typo`",
        "the failure `eio sync:typo`",
    ];
    let unfired = unfired.map(String::from).into();
    assert_eq!(result, Err(Error::Unfired(unfired)));
}

#[test]
fn waiting_for_a_crash_that_never_comes_fails_and_names_it() {
    let test = Test::new().time_limit(Duration::from_secs(1));
    let failure = failure(test.try_run(|| async {
        let node = Node::new();
        node.disk.crash_at(CrashPoint::Before, "unlink");
        node.spawn(async { while save(Path::new("."), 1, None).await.is_ok() {} });
        node.disk.crashed().await;
    }));
    let text = failure.to_string();
    assert!(text.contains("time limit exceeded"), "{text}");
    assert!(text.contains("`before unlink` has not fired"), "{text}");
}
