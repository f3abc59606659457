//! The command that replays a failure, and the variable that carries its faults.

use std::borrow::Cow;
use std::{env, thread};

use super::plan::Plan;

const FAULTS: &str = "AFTERIMAGE_FAULTS";

/// The plan that the environment asks for.
pub(super) fn plan(is_replay: bool) -> Option<Plan> {
    let text = env::var(FAULTS).ok()?;
    // Other seeds would pass for want of faults.
    assert!(
        is_replay,
        "{FAULTS} belongs to one seed: set MADSIM_TEST_SEED, and not MADSIM_TEST_NUM"
    );
    Some(
        text.parse()
            .unwrap_or_else(|error| panic!("{FAULTS}: {error}")),
    )
}

/// Must be called on the test's thread, which has the test's name.
pub(super) fn command(seed: u64, plan: &Plan) -> String {
    let mut words = vec![format!("MADSIM_TEST_SEED={seed} {FAULTS}={plan}")];
    for name in [
        "MADSIM_TEST_CONFIG",
        "MADSIM_TEST_TIME_LIMIT",
        "MADSIM_ALLOW_SYSTEM_THREAD",
    ] {
        words.extend(env::var(name).map(|value| format!("{name}={}", quoted(&value))));
    }
    // Those of the build: without the cfg, the command would run no test, and pass.
    words.extend(option_env!("RUSTFLAGS").map(|flags| format!("RUSTFLAGS={}", quoted(flags))));
    words.push(env::var("AFTERIMAGE_TEST_COMMAND").unwrap_or_else(|_| "cargo test".into()));
    words.extend(env::var("CARGO_PKG_NAME").map(|name| format!("-p {}", quoted(&name))));
    if let Some(test) = thread::current().name().filter(|name| *name != "main") {
        words.push(format!("-- --exact {}", quoted(test)));
    }
    words.join(" ")
}

fn quoted(word: &str) -> Cow<'_, str> {
    shlex::try_quote(word).expect("no variable and no thread's name has a NUL")
}
