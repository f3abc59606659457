//! The command that replays a failure, and the variables that carry its faults and its variant.

use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;
use std::{env, thread};

use super::plan::Plan;
use super::variant::Variant;

const FAULTS: &str = "AFTERIMAGE_FAULTS";
const VARIANT: &str = "AFTERIMAGE_VARIANT";

/// The plan that the environment asks for.
pub(super) fn plan(is_replay: bool) -> Option<Plan> {
    variable(FAULTS, is_replay)
}

/// The number of the variant that the environment asks for.
pub(super) fn variant(is_replay: bool) -> u8 {
    variable(VARIANT, is_replay).unwrap_or(0)
}

fn variable<T: FromStr<Err: Display>>(name: &str, is_replay: bool) -> Option<T> {
    let text = env::var(name).ok()?;
    // Other seeds would pass for want of faults.
    assert!(
        is_replay,
        "{name} belongs to one seed: set MADSIM_TEST_SEED, and not MADSIM_TEST_NUM"
    );
    Some(
        text.parse()
            .unwrap_or_else(|error| panic!("{name}: {error}")),
    )
}

/// Must be called on the test's thread, which has the test's name.
pub(super) fn command(variant: Variant, plan: &Plan) -> String {
    let Variant { seed, number } = variant;
    let mut words = vec![format!("MADSIM_TEST_SEED={seed} {FAULTS}={plan}")];
    words.extend((number > 0).then(|| format!("{VARIANT}={number}")));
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
