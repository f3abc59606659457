//! Each test here is also the program of its nodes and clients. Most run a short written plan, because a seed
//! takes seconds. `examples/tokio-service` has a whole campaign.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]
#![allow(clippy::disallowed_methods)] // The service under test uses the files of its machine.

mod campaigns;
mod journal;
mod mistakes;
mod models;
mod panic_hooks;
mod programs;
mod scripts;

use std::panic::{AssertUnwindSafe, Location, catch_unwind};
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use afterimage_service::{Cluster, Outcome};

/// A plan for one node and one client, with these steps.
fn plan(steps: &str) -> String {
    format!("plan 4\nscenario test\ncluster nodes=1 duration_ms=1500\nworkload clients=1\n{steps}")
}

/// With this variable, a test runs even where it cannot work.
const NO_SKIP: &str = "NO_SKIP";
const KILL: &str = "s1 @1000 kill n1 down=10";
const POWER_CUT: &str = "s1 @1000 crash n1 down=10 keep=none";

/// Fails where no simulated machine can start. A test that runs on such a machine need not ask.
fn machines() -> Result<(), &'static str> {
    let mut unshare = Command::new("unshare");
    unshare.args(["--user", "--map-root-user", "--mount", "true"]);
    let is_given = ["AFTERIMAGE_ROLE", NO_SKIP].map(|name| env::var_os(name).is_some());
    (is_given.contains(&true) || unshare.status().is_ok_and(|status| status.success()))
        .then_some(())
        .ok_or("`unshare`, and the right to create namespaces")
}

fn cluster<'a>() -> Cluster<'a> {
    Cluster::new().report_dir(env!("CARGO_TARGET_TMPDIR"))
}

/// The place of the caller's line that ends with the comment `mark`.
#[track_caller]
fn place_of(mark: &str) -> String {
    let name = Path::new(Location::caller().file()).file_name().unwrap();
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests")
        .join(name);
    let source = fs::read_to_string(path).unwrap();
    let mut lines = (1..).zip(source.lines());
    let found = lines.find(|(_, line)| line.ends_with(&format!("// {mark}")));
    format!("{}:{}", name.display(), found.unwrap().0)
}

fn panic_of<T>(work: impl FnOnce() -> T) -> String {
    let payload = catch_unwind(AssertUnwindSafe(work)).err();
    let payload = payload.expect("it has not panicked");
    let fixed = payload.downcast_ref::<&str>().map(|text| text.to_string());
    fixed.unwrap_or_else(|| *payload.downcast().unwrap())
}

#[track_caller]
fn assert_has(text: &impl ToString, parts: &[&str]) {
    // Explanations are wrapped.
    let text = Vec::from_iter(text.to_string().split_whitespace()).join(" ");
    for part in parts {
        assert!(text.contains(part), "`{part}` is not in: {text}");
    }
}

/// Neither way to end a test accepts the outcome.
#[track_caller]
fn assert_inconclusive(outcome: &Outcome, parts: &[&str]) {
    let message = panic_of(|| outcome.assert());
    assert!(message.starts_with("INCONCLUSIVE"), "{message}");
    assert_has(&message, parts);
    assert_has(&panic_of(|| outcome.expect_violation()), &["no violation"]);
}
