//! Writes a cluster file from compose files, and says what it has left out.
//!
//! `project.rs` reads the files into one form, `services.rs` turns each service into a table of
//! programs, and `text.rs` prints the tables.

#![allow(clippy::disallowed_methods)] // The user's compose files are real.

mod env_files;
mod project;
mod references;
mod roles;
mod services;
mod sources;
mod startup;
mod text;
mod volumes;
mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use self::project::Project;
use crate::file::ClusterFile;

pub struct ComposeOptions<'a> {
    /// Later files override earlier ones. The paths are absolute.
    pub files: &'a [PathBuf],
    /// The working directory, if the files are its [usual ones](Self::usual_files).
    pub searched_dir: Option<&'a Path>,
    pub profiles: &'a [String],
    /// The value of the cluster file's `images`, as absolute paths.
    pub images: &'a [PathBuf],
    /// The directory of the cluster file.
    pub dir: &'a Path,
    /// The user's variables.
    pub env: BTreeMap<String, String>,
}

pub struct Converted {
    pub text: String,
    /// Each kind of table, such as `[[node]]`, with the names of its services.
    pub tables: Vec<(&'static str, Vec<String>)>,
    pub left_out: Vec<String>,
    /// What was changed or guessed.
    pub notes: Vec<String>,
    /// The compose files from which the text may quote.
    pub sources: Vec<PathBuf>,
}

/// Each text has the services that it concerns.
#[derive(Default)]
struct Remarks {
    left_out: BTreeMap<String, BTreeSet<String>>,
    notes: BTreeMap<String, BTreeSet<String>>,
    /// The compose files that were read.
    sources: Vec<PathBuf>,
}

impl Remarks {
    fn leave_out(&mut self, service: &str, what: impl Into<String>) {
        self.left_out
            .entry(what.into())
            .or_default()
            .insert(service.to_owned());
    }

    fn note(&mut self, service: &str, what: impl Into<String>) {
        self.notes
            .entry(what.into())
            .or_default()
            .insert(service.to_owned());
    }
}

/// A remark about the whole file has one service without a name.
fn lines(remarks: BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
    let line =
        |(what, services): (String, BTreeSet<String>)| match Vec::from_iter(services).join(", ") {
            names if names.is_empty() => what,
            names => format!("{what} ({names})"),
        };
    remarks.into_iter().map(line).collect()
}

pub fn convert_compose(options: &ComposeOptions) -> Result<Converted, String> {
    let mut remarks = Remarks::default();
    let project = Project::read(options, &mut remarks)?;
    let mut tables = services::tables(&project, options.dir, &mut remarks)?;
    let addresses = services::move_addresses(&project, &mut tables, &mut remarks);
    let variables = references::sources(&project, &tables, addresses, &mut remarks);
    let (left_out, notes) = (lines(remarks.left_out), lines(remarks.notes));
    let secrets = references::moved_secrets(&project, &tables, options.dir);
    let start_limit = startup::start_limit(&project.services)?;
    let text = text::print(
        options,
        start_limit,
        &variables,
        secrets,
        &tables,
        &left_out,
        &notes,
    );
    let resolve = |file: ClusterFile| file.resolved(&text, options.dir, options.env.clone());
    if let Err(why) = ClusterFile::parse(&text).and_then(resolve) {
        let number = why
            .trim_start_matches("line ")
            .split(':')
            .next()
            .and_then(|it| it.parse().ok());
        let line = text
            .lines()
            .take(number.unwrap_or(0))
            .last()
            .unwrap_or_default();
        return Err(format!("its cluster file would be refused: {why}: {line}"));
    }
    let groups = tables.chunk_by(|a, b| a.role == b.role);
    let names = |group: &[services::Table]| group.iter().map(|it| it.service.clone()).collect();
    Ok(Converted {
        tables: groups
            .map(|group| (group[0].role.header(), names(group)))
            .collect(),
        text,
        left_out,
        notes,
        sources: remarks.sources,
    })
}
