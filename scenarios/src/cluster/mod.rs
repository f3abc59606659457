//! Loads a cluster of real programs from its file or from a seed file, if the user agrees to run them.

pub mod stored;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_cluster::{Cluster, ClusterFile, ImageOptions};
use afterimage_disk::diagnostic::safe_line;
use afterimage_disk::disk::Profile;
use afterimage_sim::user_files::atomic::parent_of;

use crate::cli::Consent;
use crate::error::Error;
use crate::{files, out, trust};

pub const DEFAULT_PROFILE: Profile = Profile::EXT4_ORDERED;
pub const SCENARIO_PREFIX: &str = "cluster-";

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
    Ok(files::read_text(path)?.replace("\r\n", "\n"))
}

pub fn user_variables() -> BTreeMap<String, String> {
    let as_text = |(name, value): (OsString, OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    std::env::vars_os().filter_map(as_text).collect()
}

pub fn load(path: &Path, consent: Consent) -> Result<Arc<Cluster>, Error> {
    let stem = path
        .file_stem()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase();
    let stem = stem.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-");
    let name = format!("{SCENARIO_PREFIX}{stem:.40}");
    build(
        name,
        path,
        text_of(path)?,
        parent_of(path),
        consent,
        BTreeMap::new(),
    )
    .map_err(|what| Error::in_file(path, what))
}

fn build(
    name: String,
    path: &Path,
    text: String,
    dir: &Path,
    consent: Consent,
    pinned: BTreeMap<String, String>,
) -> Result<Arc<Cluster>, String> {
    let parsed = ClusterFile::parse(&text)?;
    let dir = dir
        .canonicalize()
        .map_err(|error| format!("cannot find the directory {}: {error}", dir.display()))?;
    if consent == Consent::Earlier {
        trust::require_own_cluster(&dir, &text, parsed.command_lines().into_iter())?;
    }
    let parsed = parsed.resolved(&text, &dir, user_variables())?;
    // Seed files have the cluster file's text and the hashes of these files, and reports have logs.
    for source in parsed
        .named_paths(&dir)
        .into_iter()
        .chain(parsed.given_files(&dir).into_iter().map(|(_, file)| file))
        .chain([path.to_owned()])
    {
        out::privacy::note_source(&source);
    }
    if parsed.uses_environment() {
        out::privacy::note_secret();
    }
    let note = |line: &str| out::note(&safe_line(line));
    let cluster = Cluster::new(
        &name,
        path,
        text,
        dir,
        parsed,
        &ImageOptions { pinned, note },
    )?;
    if consent == Consent::Named {
        trust::remember_cluster(&cluster.source.dir, &cluster.source.text);
        for text in &cluster.file.notes {
            note(&format!("note: {}: {text}", path.display()));
        }
    }
    Ok(Arc::new(cluster))
}

/// A cluster file or a seed file, and the files that its commands name. Loading it reports any mistake.
pub fn inputs(path: &Path) -> Vec<PathBuf> {
    let text = text_of(path).unwrap_or_default();
    let (text, dir) =
        stored::description(&text, path).unwrap_or((text, parent_of(path).to_owned()));
    let named = ClusterFile::parse(&text).map_or(Vec::new(), |file| file.named_paths(&dir));
    [named, vec![path.to_owned()]].concat()
}
