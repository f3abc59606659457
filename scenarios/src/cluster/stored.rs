//! Puts a cluster of programs into a seed file, and takes it out again.

use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use afterimage_cluster::Cluster;
use afterimage_disk::diagnostic::safe_line;
use afterimage_sim::plan::SeedFile;
use afterimage_sim::plan::seed_file::StoredCluster;
use afterimage_sim::user_files::atomic::parent_of;

use crate::cli::Consent;
use crate::error::Error;
use crate::files::resolved;
use crate::{out, subject};

/// The directory from which a seed file names that of its programs. A pipe has the working directory.
fn base_of(seed_file: &Path) -> PathBuf {
    if seed_file.exists() && !seed_file.is_file() {
        return resolved(Path::new("."));
    }
    parent_of(&resolved(seed_file)).to_owned()
}

/// The seed file as it is to be written to `path`.
pub fn placed(mut file: SeedFile, path: &Path) -> SeedFile {
    file.cluster = file.plan.cluster_file.as_ref().map(|source| {
        let base = base_of(path);
        let shared = base
            .iter()
            .zip(&source.dir)
            .take_while(|(a, b)| a == b)
            .count();
        let up = base.iter().skip(shared).map(|_| Component::ParentDir);
        let dir = PathBuf::from_iter(up.chain(source.dir.components().skip(shared)));
        StoredCluster {
            version: Default::default(),
            dir: if base == source.dir {
                ".".to_owned()
            } else {
                dir.display().to_string()
            },
            file: source.text.clone(),
            hashes: source.hashes.clone(),
        }
    });
    file
}

/// The text and the directory of the cluster file in the seed file at `path`.
pub(super) fn description(text: &str, path: &Path) -> Option<(String, PathBuf)> {
    let stored = subject::read_seed_file(text).ok()?.cluster?;
    Some((stored.file, base_of(path).join(stored.dir)))
}

/// Which images run the plan of a seed file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Images {
    /// Those with the file's digests, where they can be found.
    Recorded,
    /// Those that have the names now. A regression test must not pass on an old build.
    Present,
}

/// Returns the programs for the plan of the seed file at `path`: those that are `named`, or else the file's own.
pub fn attach(
    file: &mut SeedFile,
    path: &Path,
    named: Option<&Arc<Cluster>>,
    consent: Consent,
    images: Images,
) -> Result<Option<Arc<Cluster>>, Error> {
    let cluster = match (named, &file.cluster) {
        (Some(named), _) => named.clone(),
        (None, None) => return Ok(None),
        (None, Some(stored)) => {
            let (name, dir) = (file.plan.scenario.clone(), base_of(path).join(&stored.dir));
            let pinned = (images == Images::Recorded).then(|| stored.hashes.clone());
            let text = stored.file.clone();
            let built = super::build(name, path, text, &dir, consent, pinned.unwrap_or_default());
            built.map_err(|what| Error::in_file(path, format!("its cluster file: {what}")))?
        }
    };
    let hashes = file.cluster.iter().flat_map(|stored| &stored.hashes);
    let changed = hashes.filter(|(name, hash)| cluster.source.hashes.get(*name) != Some(hash));
    let changed = Vec::from_iter(changed.map(|(name, _)| name.as_str())).join(", ");
    if !changed.is_empty() {
        out::note(&safe_line(&format!(
            "{}: the run may differ; changed since the file was written: {changed}",
            path.display()
        )));
    }
    cluster.name.clone_into(&mut file.plan.scenario);
    file.plan.cluster_file = Some(cluster.source.clone());
    Ok(Some(cluster))
}
