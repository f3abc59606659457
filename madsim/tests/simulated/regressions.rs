//! A failure is saved, found again after an edit, and passes once it is fixed.
#![allow(clippy::disallowed_methods, reason = "regressions are real files")]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use afterimage_madsim::{DiskConfig, Error, Report, Test, fs, step};
use madsim::runtime::Handle;

use crate::service::{Bug, load, save};
use crate::{Node, failure};

/// A change of the service that has nothing to do with its bug.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Edit {
    None,
    Sleep,
    ExtraFile,
    ExtraSync,
}

/// The bug needs a rare sync error, and then a power cut that loses the data.
async fn service(bug: Option<Bug>, edit: Edit) {
    let (node, dir) = (Node::new(), Path::new("."));
    let saved = node.run(async move {
        match edit {
            Edit::None => {}
            Edit::Sleep => madsim::time::sleep(Duration::from_millis(3)).await,
            Edit::ExtraFile => fs::write("pid", "1").await?,
            Edit::ExtraSync => fs::File::create("pid").await?.sync_all().await?,
        }
        save(dir, 1, bug).await
    });
    let is_saved = saved.await.is_ok();
    node.kill();
    node.restart();
    let counter = node.run(load(dir)).await.unwrap();
    assert!(!is_saved || counter == 1, "the counter is lost");
}

const BUG: Option<Bug> = Some(Bug::IgnoredSyncError);

fn campaign(dir: &Path) -> Test {
    let disks = DiskConfig::new().sync_errors(0.02);
    Test::new().seeds(1000).disks(disks).regression_dir(dir)
}

/// Its own seeds do not find the bug.
fn quick(dir: &Path) -> Test {
    let test = campaign(dir).first_seed(5000).seeds(2);
    test.allow_unfired_faults()
}

fn caught(test: impl FnOnce() -> Report) -> Result<Report, String> {
    catch_unwind(AssertUnwindSafe(test)).map_err(|panic| *panic.downcast().unwrap())
}

fn run(test: &Test, bug: Option<Bug>, edit: Edit) -> Result<Report, String> {
    caught(|| test.run(|| service(bug, edit)))
}

fn file_count(dir: &Path) -> usize {
    std::fs::read_dir(dir).unwrap().count()
}

#[test]
fn a_saved_failure_outlasts_edits_and_passes_once_it_is_fixed() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = &temporary.path().join("tests/regressions");
    let seed = failure(campaign(dir).try_run(|| service(BUG, Edit::None))).seed;
    assert!(!dir.exists());
    let edits = [Edit::None, Edit::Sleep, Edit::ExtraFile, Edit::ExtraSync];
    for edit in edits {
        assert_eq!(run(&quick(dir), BUG, edit).unwrap().regressions, 0);
    }

    let path = dir.join(format!("seed-{seed}.json"));
    let text = run(&campaign(dir), BUG, Edit::None).unwrap_err();
    let line = format!("\nsaved: {}\nreplay: ", path.display());
    assert!(text.contains(&line), "{text}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), GOLDEN);
    for edit in edits {
        let text = run(&quick(dir), BUG, edit).unwrap_err();
        let line = format!("\nregression: {}\n", path.display());
        assert!(text.contains(&line), "{edit:?}: {text}");
        let summary = run(&quick(dir), None, edit).unwrap().to_string();
        assert!(summary.contains("regressions passed: 1,"), "{summary}");
    }
    assert_eq!(file_count(dir), 1);
}

/// The first format, with the failure of `campaign`.
const GOLDEN: &str = include_str!("../golden/regression-1.json");

fn dir_with(text: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("seed.json"), text).unwrap();
    std::fs::write(dir.path().join(".DS_Store"), "").unwrap();
    dir
}

#[test]
fn the_printed_command_replays_the_variant_that_has_failed() {
    let dir = dir_with(GOLDEN);
    let text = run(&quick(dir.path()), BUG, Edit::ExtraSync).unwrap_err();
    if std::env::var_os("MADSIM_TEST_SEED").is_some() {
        return println!("{text}");
    }
    let (_, command) = text.split_once("\nreplay: ").unwrap();
    let words = command.split(' ').take(3);
    let variables = Vec::from_iter(words.map(|word| word.split_once('=').unwrap()));
    assert_eq!(variables[2].0, "AFTERIMAGE_VARIANT");
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--nocapture", "--exact"])
        .arg(std::thread::current().name().unwrap())
        .envs(variables)
        .output()
        .unwrap();
    let replayed = String::from_utf8(output.stdout).unwrap();
    let events = Vec::from_iter(text.lines().filter(|line| line.contains("s  node 1")));
    assert!(events.len() >= 2, "{text}");
    assert!(
        events.iter().all(|event| replayed.contains(event)),
        "{text}\n{replayed}"
    );
    assert!(
        !replayed.contains("regression: ") && !replayed.contains("saved: "),
        "{replayed}"
    );
}

#[test]
fn a_regression_whose_message_has_changed_still_fails() {
    let dir = dir_with(&GOLDEN.replace("\"failure\": \"", "\"failure\": \"formerly "));
    let text = run(&quick(dir.path()), BUG, Edit::ExtraSync).unwrap_err();
    assert!(text.contains("\nregression: "), "{text}");
}

#[test]
fn a_fixed_service_gets_the_steps_that_came_after_its_failure() {
    let world = |is_fixed: bool| async move {
        let node = Node::new();
        let bug = (!is_fixed).then_some(Bug::NoDirSync);
        node.run(save(Path::new("."), 1, bug)).await.unwrap();
        node.kill();
        assert!(node.disk.files().contains_key("counter"), "it is lost");
        if step("restart", "") {
            node.restart();
        }
        assert!(!node.is_down(), "it is down");
    };
    let dir = tempfile::tempdir().unwrap();
    let test = Test::new().seeds(10).regression_dir(dir.path());
    caught(|| test.run(|| world(false))).unwrap_err();
    assert_eq!(test.run(|| world(true)).regressions, 1);
}

#[test]
fn a_regression_that_cannot_be_read_or_saved_is_reported() {
    for (text, why) in [
        (GOLDEN[..20].to_owned(), "EOF"),
        (GOLDEN.replace("\"format\": 1", "\"format\": 2"), "format 2"),
        (GOLDEN.replace("n1.", "n1?"), "not the name of a fault"),
    ] {
        let dir = dir_with(&text);
        let error = run(&quick(dir.path()), None, Edit::None).unwrap_err();
        assert!(
            error.contains("seed.json") && error.contains(why),
            "{error}"
        );
    }
    let dir = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("absent", dir.path().join("link")).unwrap();
    let error = run(&campaign(&dir.path().join("link/test")), BUG, Edit::None).unwrap_err();
    assert!(
        error.contains("\nnot saved: cannot write") && error.contains("\nreplay: "),
        "{error}"
    );
}

#[test]
fn the_default_directory_is_beside_the_test() {
    let fails = || Test::new().run(|| service(Some(Bug::NoDirSync), Edit::None));
    if std::env::var_os("IS_IN_EMPTY_DIR").is_some() {
        return assert!(caught(fails).is_err());
    }
    let (dir, test) = (tempfile::tempdir().unwrap(), std::thread::current());
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test.name().unwrap()])
        .env("IS_IN_EMPTY_DIR", "1")
        .current_dir(dir.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let own = "madsim/tests/simulated/regressions.regressions/\
               regressions-the_default_directory_is_beside_the_test";
    assert_eq!(file_count(&dir.path().join(own)), 1);
}

#[test]
fn one_chosen_seed_may_lack_faults_but_a_campaign_may_not() {
    let world = || async { Node::new().run(fs::write("file", "x")).await.unwrap() };
    let test = Test::new().disks(DiskConfig::new().io_errors(1e-12));
    let kept = test.clone().first_seed(7).seeds(1);
    assert_eq!(kept.try_run(world), Err(Error::NoFault));
    let with_kill = || async {
        let node = Node::new();
        node.run(fs::write("file", "x")).await.unwrap();
        node.kill();
        node.disk.files();
    };
    let summary = kept.run(with_kill).to_string();
    assert!(
        summary.ends_with("random I/O errors (a replay of one seed)"),
        "{summary}"
    );
    let unfired = Err(Error::Unfired(vec!["random I/O errors".into()]));
    assert_eq!(test.clone().seeds(1).try_run(world), unfired);
    assert_eq!(test.first_seed(7).seeds(2).try_run(world), unfired);

    let dir = dir_with(r#"{"format":1,"seed":7,"faults":"all","failure":""}"#);
    let test = Test::new().seeds(2).regression_dir(dir.path());
    let kills_in_seed_7 = || async {
        let node = Node::new();
        node.run(fs::write("file", "x")).await.unwrap();
        if Handle::current().seed() == 7 {
            node.kill();
            node.disk.files();
        }
    };
    let error = caught(|| test.run(kills_in_seed_7)).unwrap_err();
    assert!(error.contains("vacuous"), "{error}");
}
