//! Founds a cluster offline. The caller vouches that the directory is its server's first one.

use std::io::ErrorKind;
use std::path::Path;

use crate::cluster::Origin;
use crate::config::validate_name;
use crate::identity::{FORMAT, Identity, TMP_NAME};
use crate::workers::on_thread;
use crate::{Error, NodeId, rt};

/// Makes `dir` the directory of server `id`, one of the first voters of a new cluster. Call it once
/// for each of the `founders`, before its first start, and never from a script that runs at each start.
///
/// Nothing here can tell a new cluster from one that has lost this directory.
/// [`Client::found`](crate::Client::found) can, and founds running servers in one call.
///
/// `dir` must be missing or empty, and its parent must exist.
pub async fn found(
    cluster: impl Into<String>,
    id: NodeId,
    dir: impl AsRef<Path>,
    founders: impl IntoIterator<Item = NodeId>,
) -> Result<(), Error> {
    let (cluster, dir) = (cluster.into(), dir.as_ref().to_owned());
    validate_name(&cluster)?;
    let mut founders = Vec::from_iter(founders.into_iter().map(|id| id.0));
    founders.sort_unstable();
    founders.dedup();
    if !founders.contains(&id.0) {
        let why = format!("node {id} is not among the founders {founders:?}");
        return Err(Error::Config(why));
    }
    let origin = Origin {
        founders,
        tickets: Vec::new(),
        cluster_id: None,
        format: FORMAT,
    };
    let identity = Identity {
        cluster,
        id,
        origin,
        ticket: None,
    };
    let fs = rt::disk().await;
    on_thread(move || {
        let failed = || Error::io(format!("set up {}", dir.display()));
        rt::create_private_dir(&dir).map_err(failed())?;
        match fs.create_dir(&dir) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(failed()(error)),
            _ => {}
        }
        let names = fs.list(&dir).map_err(failed())?;
        if (names.iter()).any(|name| name != TMP_NAME && name != "lost+found") {
            return Err(Error::Refused(format!(
                "{} is not empty. To found servers that have started, use `Client::found` or \
                 `afterimage-admin found --receipt FILE`",
                dir.display()
            )));
        }
        let parent = dir.parent().filter(|parent| *parent != Path::new(""));
        (identity.create(&*fs, &dir))
            .and_then(|()| fs.sync_dir(&dir))
            .and_then(|()| fs.sync_dir(parent.unwrap_or(Path::new("."))))
            .map_err(failed())
    })
    .await
}
