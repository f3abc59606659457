//! The scenario `openraft-3`: OpenRaft on this engine. It is a separate program with the same
//! command line, so that OpenRaft is built only when needed. At startup, `lib.rs` asks
//! [`is_requested`], and if so passes the whole command on with [`hand_over`].

use std::borrow::Cow;
use std::env::consts::EXE_SUFFIX;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cli::SeedOrFile;
use crate::error::Error;
use crate::seed::file;
use crate::status::Status;
use crate::{cli, out};

const PROGRAM: &str = "afterimage-openraft-sim";
pub const ABOUT: &str = "three members of OpenRaft on this engine, with the same checkers; \
                         built when it is first run";
const NEEDS_CHECKOUT: &str = "this scenario is built from source, and needs Rust and a checkout \
                              of Afterimage: run `cargo sim` there, with the same arguments";

/// Whether `--scenario` or a seed file names an OpenRaft scenario. Fails if any other is named too.
pub fn is_requested(args: &[OsString]) -> Result<bool, Error> {
    if cli::openraft_scenario().is_none() {
        return Ok(false);
    }
    let mut scenarios: Vec<Cow<str>> = scenarios_of_files(args).map(Cow::from).collect();
    // Arguments after `--` belong to the user's program under test.
    let own = args.iter().take_while(|arg| *arg != "--");
    let mut args = own.map(|arg| arg.to_string_lossy());
    while let Some(arg) = args.next() {
        match arg.strip_prefix("--scenario") {
            Some("") => scenarios.extend(args.next()),
            Some(value) => scenarios.extend(value.strip_prefix('=').map(|v| v.to_owned().into())),
            None => {}
        }
    }
    let (openraft, others): (Vec<_>, Vec<_>) = scenarios
        .iter()
        .flat_map(|names| names.split(','))
        .partition(|name| name.to_lowercase().starts_with("openraft-"));
    match (!openraft.is_empty(), others.first()) {
        (true, Some(other)) => Err(Error::OpenRaft(format!("cannot be combined with {other}"))),
        (requested, _) => Ok(requested),
    }
}

/// The scenarios of the seed files that the command is to run.
fn scenarios_of_files(args: &[OsString]) -> impl Iterator<Item = String> {
    // The command itself reports what is wrong with its arguments and files.
    let sources: Vec<SeedOrFile> = match cli::seed_argument(args) {
        Some(("regress" | "renew", dir)) => {
            let paths = file::list(Path::new(&dir)).unwrap_or_default().plans;
            paths.into_iter().map(SeedOrFile::File).collect()
        }
        Some((_, word)) => word.to_string_lossy().parse().into_iter().collect(),
        None => Vec::new(),
    };
    sources
        .into_iter()
        .filter_map(|source| file::scenario_of(&source))
}

/// Builds the OpenRaft simulator, and replaces this process with it, so that it gets the signals
/// and sets the exit status. Returns only if that fails.
pub fn hand_over(args: &[OsString]) -> Result<Status, Error> {
    let root = checkout().ok_or_else(|| Error::OpenRaft(NEEDS_CHECKOUT.into()))?;
    let manifest = root.join("openraft").join("Cargo.toml");
    out::note("openraft-3 is a separate program; its first build takes a few minutes");
    let cargo = std::env::var_os("CARGO").map_or_else(|| PathBuf::from("cargo"), PathBuf::from);
    let target = root.join("target").join("openraft");
    let built = Command::new(&cargo)
        .args(["build", "--quiet", "--release", "--package", PROGRAM])
        // A seed file can lead here, and that is no request for a download.
        .arg("--offline")
        .arg("--manifest-path")
        .arg(&manifest)
        .arg("--target-dir")
        .arg(&target)
        .status()
        .map_err(Error::io("run", cargo))?;
    if !built.success() {
        // Cargo has already printed the error.
        out::note(&format!(
            "if its libraries are missing, download them with: cargo fetch --manifest-path {}",
            cli::shell_path(&manifest.to_string_lossy())
        ));
        return Ok(Status::Usage);
    }
    let program = target
        .join("release")
        .join(format!("{PROGRAM}{EXE_SUFFIX}"));
    let error = Command::new(&program)
        .args(args)
        // With `CARGO` set, it would suggest cargo commands instead of its own name.
        .env_remove("CARGO")
        .exec();
    Err(Error::io("run", program)(error))
}

/// The checkout in which this binary runs: through Cargo, or from its `target` directory.
fn checkout() -> Option<PathBuf> {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let binary = std::env::current_exe().unwrap_or_default();
    let target = binary.ancestors().find(|dir| dir.ends_with("target"));
    let roots = [package.as_deref(), target].into_iter().flatten();
    let mut roots = roots.filter_map(Path::parent);
    let root = roots.find(|root| root.join("engine/openraft/sim/Cargo.toml").is_file());
    root.map(PathBuf::from)
}
