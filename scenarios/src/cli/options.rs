//! Options that several subcommands share, and clap parsers for their values. The doc comments of
//! the fields are the `--help` text.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_engine_sim::named::WORKLOADS;
use afterimage_sim::mutants::MutantInfo;
use clap::builder::{PossibleValue, PossibleValuesParser, RangedU64ValueParser, TypedValueParser};
use clap::{Arg, Args, Command};

use crate::error::Error;
use crate::out::{Out, Sink, sinks};
use crate::subject::{self, SCENARIOS, is_known};

#[derive(Debug, Args)]
pub struct JsonOption {
    /// Write a JSON report (`-` for standard output)
    #[arg(id = "json", long = "json", value_name = "FILE")]
    pub path: Option<PathBuf>,
}

impl JsonOption {
    /// The report's sink and the stream for human readers, for a command without other outputs.
    pub fn open(&self) -> Result<(Option<Sink>, Out), Error> {
        let ([json], out) = sinks([&self.path])?;
        Ok((json, out))
    }
}

#[derive(Debug, Args)]
pub struct JunitOption {
    /// Write a JUnit XML report (`-` for standard output)
    #[arg(id = "junit", long = "junit", value_name = "FILE")]
    pub path: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct MutantOption {
    /// Enable this seeded bug (see `list mutants`)
    #[arg(long, value_name = "M", value_parser = mutant_names(), hide_possible_values = true)]
    pub mutant: Option<&'static MutantInfo>,
}

/// Each job is a thread, so a mistyped number must not ask for millions.
pub fn job_numbers() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=1024)
}

/// Accepts one of several names in any case, and returns it as the list spells it. clap's own
/// `ignore_case` would return what the user typed.
#[derive(Clone)]
pub struct Names(Vec<PossibleValue>);

impl Names {
    fn new(names: impl IntoIterator<Item = impl Into<PossibleValue>>) -> Self {
        Names(names.into_iter().map(Into::into).collect())
    }

    /// An exact match wins: the seeded bugs of a user's protocol may differ only in case.
    fn find(&self, text: &str) -> Option<&str> {
        let find = |ignore_case| self.0.iter().find(|name| name.matches(text, ignore_case));
        let found = find(false).or_else(|| find(true));
        found.map(PossibleValue::get_name)
    }
}

impl TypedValueParser for Names {
    type Value = String;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<String, clap::Error> {
        let name = value.to_str().and_then(|text| self.find(text));
        let value = name.map_or(value, OsStr::new);
        PossibleValuesParser::new(self.0.clone()).parse_ref(command, arg, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(self.0.iter().cloned()))
    }
}

pub fn scenario_names() -> Names {
    Names::new(SCENARIOS.iter().map(|scenario| scenario.name))
}

/// The name of OpenRaft's scenario. `None` in a user's program that tests its own protocol instead of ours.
pub fn openraft_scenario() -> Option<&'static str> {
    let has_our_scenarios = is_known("raft-3");
    has_our_scenarios.then_some("openraft-3")
}

/// The scenarios and `openraft-3`, which is handed over to a separate program.
pub fn runnable_names() -> Names {
    let planned = SCENARIOS.iter().map(|scenario| scenario.name);
    Names::new(planned.chain(openraft_scenario()))
}

/// Accepts the name of a workload, or the path of a recording (an existing file, or any text with
/// a `/` or a `.`).
pub fn workload_or_file(text: &str) -> Result<String, String> {
    if text.contains(['/', '.']) {
        return Ok(text.to_owned());
    }
    let names: Vec<&str> = WORKLOADS.iter().map(|s| s.name).collect();
    match names.iter().find(|name| name.eq_ignore_ascii_case(text)) {
        Some(name) => Ok((*name).to_owned()),
        None if Path::new(text).is_file() => Ok(format!("./{text}")),
        None => Err(format!(
            "unknown workload; the workloads are {}",
            names.join(", ")
        )),
    }
}

pub fn profile_names() -> impl TypedValueParser<Value = Profile> {
    let names = Profile::ALL.map(|profile| match profile {
        Profile::EXT4_ORDERED => PossibleValue::new(profile.name).alias("ext4"),
        _ => PossibleValue::new(profile.name),
    });
    Names::new(names).try_map(|name| name.parse::<Profile>())
}

pub fn mutant_names() -> impl TypedValueParser<Value = &'static MutantInfo> {
    let names = Names::new(subject::catalogue().map(|mutant| mutant.name));
    names.map(|name| subject::find(&name).expect("it is in the catalogue"))
}

/// The names of the mutants (bugs that can be planted), and of the known bugs that cannot be.
pub fn known_bugs() -> Names {
    let planted = subject::catalogue().map(|mutant| mutant.name);
    Names::new(planted.chain(subject::impossible().iter().map(|bug| bug.name)))
}

pub fn duration(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(time) if time.is_zero() => Err("the duration must be greater than zero".to_owned()),
        Ok(time) => Ok(time),
        Err(error) => Err(format!("{error}; examples: 90s, 5m, 1h30m")),
    }
}
