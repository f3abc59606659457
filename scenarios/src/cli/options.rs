//! Options that several subcommands share, and clap parsers for their values. The doc comments of
//! the fields are the `--help` text.

use std::path::PathBuf;
use std::time::Duration;

use afterimage_disk::disk::Profile;
use afterimage_sim::mutants::{self, MutantInfo};
use afterimage_sim::plan::WORKLOADS;
use afterimage_sim::run::SCENARIOS;
use clap::Args;
use clap::builder::{PossibleValuesParser, RangedU64ValueParser, TypedValueParser};

use crate::error::Error;
use crate::openraft;
use crate::out::{Out, Sink, sinks};

#[derive(Debug, Args)]
pub struct JsonOption {
    /// Write a report in JSON (`-`: to standard output)
    #[arg(id = "json", long = "json", value_name = "FILE")]
    pub path: Option<PathBuf>,
}

impl JsonOption {
    /// The report's sink and the stream for human readers, for a command without other outputs.
    pub fn open(&self) -> Result<(Option<Sink>, Out), Error> {
        let ([json], out) = sinks([("--json", self.path.as_deref())])?;
        Ok((json, out))
    }
}

#[derive(Debug, Args)]
pub struct MutantOption {
    /// Plant this known bug (`list mutants` has their names)
    #[arg(long, value_name = "M", value_parser = mutant_names(), hide_possible_values = true)]
    pub mutant: Option<&'static MutantInfo>,
}

/// Each job is a thread, so a mistyped number must not ask for millions.
pub fn job_numbers() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=1024)
}

pub fn scenario_names() -> PossibleValuesParser {
    PossibleValuesParser::new(SCENARIOS.iter().map(|scenario| scenario.name))
}

/// The scenarios and `openraft-3`, which is handed over to a separate program.
pub fn runnable_names() -> PossibleValuesParser {
    let planned = SCENARIOS.iter().map(|scenario| scenario.name);
    PossibleValuesParser::new(planned.chain(openraft::name()))
}

/// Accepts the name of a workload, or the path of a recording (any text with a `/` or a `.`).
pub fn workload_or_file(text: &str) -> Result<String, String> {
    let names: Vec<&str> = WORKLOADS.iter().map(|s| s.name).collect();
    if text.contains(['/', '.']) || names.contains(&text) {
        Ok(text.to_owned())
    } else {
        Err(format!(
            "no workload of that name; there are {}",
            names.join(", ")
        ))
    }
}

pub fn profile_names() -> impl TypedValueParser<Value = Profile> {
    let names = PossibleValuesParser::new(Profile::ALL.map(|profile| profile.name));
    names.try_map(|name| name.parse::<Profile>())
}

pub fn mutant_names() -> impl TypedValueParser<Value = &'static MutantInfo> {
    let names = PossibleValuesParser::new(mutants::catalogue().map(|mutant| mutant.name));
    names.map(|name| mutants::find(&name).expect("it is in the catalogue"))
}

/// The names of the mutants (bugs that can be planted), and of the known bugs that cannot be.
pub fn known_bugs() -> PossibleValuesParser {
    let planted = mutants::catalogue().map(|mutant| mutant.name);
    PossibleValuesParser::new(planted.chain(mutants::impossible().iter().map(|bug| bug.name)))
}

pub fn duration(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(time) if time.is_zero() => Err("no time to run in".to_owned()),
        Ok(time) => Ok(time),
        Err(error) => Err(format!("{error}; write 90s, 5m or 1h30m")),
    }
}
