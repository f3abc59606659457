//! `afterimage cluster`: a campaign whose nodes and clients are real programs.

#![cfg_attr(
    not(all(target_os = "linux", target_arch = "x86_64")),
    allow(dead_code)
)]

mod file;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod guests;
mod host_files;
mod placeholders;
pub mod stored;
mod workload;

#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
mod guests {
    use afterimage_sim::__private::GuestFactory;

    pub fn factory(
        _: &[super::file::MachineCommand],
        _: &[super::file::MachineCommand],
        _: &super::Path,
    ) -> Result<Box<dyn GuestFactory>, String> {
        Err("a cluster of programs can be simulated only on Linux on x86-64".to_owned())
    }
}

use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_disk::__private::safe_line;
use afterimage_disk::disk::Profile;
use afterimage_sim::__private::atomic::parent_of;
use afterimage_sim::__private::{ClusterSource, ProgramCluster};

use crate::cli::{ClusterArgs, MutantOption, RunArgs};
use crate::error::Error;
use crate::program::trust;
use crate::status::Status;
use crate::{campaign, files, out};

pub const DEFAULT_PROFILE: Profile = Profile::EXT4_ORDERED;
pub const SCENARIO_PREFIX: &str = "cluster-";

/// Why the commands of a cluster may run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Consent {
    /// The user has named the cluster file, which also counts for its seed files from now on.
    Named,
    /// `--trust-cluster`.
    Trusted,
    /// Only if the user has named the same file before.
    Earlier,
}

pub fn cluster(args: ClusterArgs) -> Result<Status, Error> {
    let cluster = load(&args.file, Consent::Named)?;
    let parsed = file::parse(&cluster.source.text).map_err(|it| Error::in_file(&args.file, it))?;
    let known = [parsed.known, args.known].concat();
    let args = RunArgs {
        scenario: Vec::new(),
        seeds: args.seeds,
        full: false,
        first_seed: args.first_seed,
        time: args.time,
        jobs: args.jobs,
        profile: args.profile.or(Some(DEFAULT_PROFILE)),
        planted: MutantOption { mutant: None },
        unbounded: false,
        keep_going: args.keep_going,
        no_shrink: args.no_shrink,
        twice: args.twice,
        stats: args.stats,
        shard: args.shard,
        corpus: None,
        out: args.out,
        json: args.json,
        junit: args.junit,
    };
    campaign::run::run(&args, Some(cluster), known)
}

fn text_of(path: &Path) -> Result<String, Error> {
    // The file is read more than once, and its directory is that of the programs.
    if path
        .metadata()
        .is_ok_and(|it| !it.is_file() || it.len() > 1 << 20)
    {
        return Err(Error::in_file(
            path,
            "a cluster file must be a regular file of at most 1 MiB",
        ));
    }
    Ok(files::read_text(path)?
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n"))
}

pub fn load(path: &Path, consent: Consent) -> Result<&'static ProgramCluster, Error> {
    let stem = path
        .file_stem()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase();
    let stem = stem.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-");
    let name = format!("{SCENARIO_PREFIX}{stem:.40}");
    build(name, path, text_of(path)?, parent_of(path), consent)
        .map_err(|what| Error::in_file(path, what))
}

/// The cluster lives until the command ends, like a protocol, so that runners can be copied.
fn build(
    name: String,
    path: &Path,
    text: String,
    dir: &Path,
    consent: Consent,
) -> Result<&'static ProgramCluster, String> {
    let parsed = file::parse(&text)?;
    let dir = dir
        .canonicalize()
        .map_err(|error| format!("cannot find the directory {}: {error}", dir.display()))?;
    let all_commands = parsed.all_commands();
    if consent == Consent::Earlier {
        let words = |it: &file::MachineCommand| {
            let env = it.env.iter().map(|(name, value)| format!("{name}={value}"));
            env.chain(it.args.clone()).collect()
        };
        let first_of_each =
            all_commands.chunk_by(|a, b| a.line == b.line && a.args == b.args && a.env == b.env);
        trust::require_own_cluster(&dir, &text, first_of_each.map(|same| words(&same[0])))?;
    }
    let factory = guests::factory(&parsed.commands, &parsed.runbook_commands, &dir)?;
    if consent == Consent::Named {
        trust::remember_cluster(&dir, &text);
        for warning in &parsed.warnings {
            out::note(&safe_line(&format!(
                "warning: {}: {warning}",
                path.display()
            )));
        }
    }
    let hashes = host_files::hashes(&all_commands, &dir);
    Ok(Box::leak(Box::new(ProgramCluster {
        name,
        source: Arc::new(ClusterSource {
            path: path.to_owned(),
            text,
            dir,
            hashes,
        }),
        model: parsed.model,
        adapters: parsed.adapters,
        faults: parsed.faults,
        machines: parsed.commands.iter().map(|it| it.role).collect(),
        exempt_nodes: parsed.exempt_nodes,
        unasked_nodes: parsed.unasked_nodes,
        runbook: parsed.runbook,
        call_limit: parsed.call_limit,
        restart_limit: parsed.restart_limit,
        episodes: parsed.episodes,
        start_limit_ms: parsed.start_limit_ms,
        recovery_limit_ms: parsed.recovery_limit_ms,
        available_within_ms: parsed.available_within_ms,
        factory,
    })))
}

/// A cluster file or a seed file, and the files that its commands name. Loading it reports any mistake.
pub fn inputs(path: &Path) -> Vec<PathBuf> {
    let text = text_of(path).unwrap_or_default();
    let (text, dir) =
        stored::description(&text, path).unwrap_or((text, parent_of(path).to_owned()));
    let commands = file::parse(&text)
        .map(|it| it.all_commands())
        .unwrap_or_default();
    let named = commands
        .iter()
        .flat_map(|it| it.named_paths(&dir).into_values());
    named.chain([path.to_owned()]).collect()
}
