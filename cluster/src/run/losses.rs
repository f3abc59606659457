//! Describes what a power cut has lost.

use std::path::PathBuf;

use afterimage_disk::disk::FateRow;
use afterimage_host::NodeId;

use super::surroundings::ProgramWorld;
use crate::file::ClusterFile;
use crate::model::{OldestLoss, excerpt};

const PATHS_CHARS_MAX: usize = 200;

/// The node has just lost power, with these `fates`. The cluster became ready at `ready_us`.
pub(super) fn oldest_loss(
    world: &ProgramWorld,
    node: NodeId,
    fates: &[FateRow],
    ready_us: u64,
) -> Option<OldestLoss> {
    let lost = fates.iter().filter(|fate| !fate.kept);
    let dated = lost.filter_map(|fate| Some((fate.made_us?, &fate.path)));
    let (made_us, path) = dated.min()?;
    Some(OldestLoss {
        node,
        cut_us: world.now_us,
        made_us,
        path: path.clone(),
        is_of_first_start: !world.plan.external.synced_start && made_us <= ready_us,
    })
}

pub(super) fn list_paths(
    cluster: &ClusterFile,
    paths: impl IntoIterator<Item = PathBuf>,
) -> String {
    let quoted = Vec::from_iter(
        paths
            .into_iter()
            .map(|path| format!("`{}`", path.display())),
    );
    excerpt(&cluster.variables.mask(&quoted.join(", ")), PATHS_CHARS_MAX)
}
