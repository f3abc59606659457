//! Prints the recorder's diagnostics on standard error, if `AFTERIMAGE_LOG` names a level.

use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::error::Error;

const VARIABLE: &str = "AFTERIMAGE_LOG";

pub fn install() -> Result<(), Error> {
    let Some(level) = std::env::var_os(VARIABLE).filter(|level| !level.is_empty()) else {
        return Ok(());
    };
    let level: LevelFilter = level.to_string_lossy().parse().map_err(|_| {
        Error::Other(format!(
            "{VARIABLE}: {level:?} is not a level: use warn, info, debug or trace"
        ))
    })?;
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    let recorder = Targets::new().with_target("afterimage_recorder", level);
    // A program that calls `main_of` may have a subscriber of its own, which then stays.
    let _ = tracing_subscriber::registry()
        .with(lines)
        .with(recorder)
        .try_init();
    Ok(())
}
