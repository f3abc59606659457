//! Changes the file `identity` after the start. Each change has a thread that then ends.

use std::io;
use std::path::Path;
use std::sync::Arc;

use afterimage_engine::fs::Fs;
use afterimage_engine::store::Store;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::Workers;
use super::lanes::Kind;
use crate::cluster::Origin;
use crate::correction::Correction;
use crate::identity::{FORMAT, Identity};
use crate::net::Shared;
use crate::{Error, Index, rt};

/// Writes the cluster's ID once it is known. A founder waits until it has entries, because a stored
/// ID ends its right to a first store. `store` keeps the directory locked meanwhile.
pub async fn store_id(
    shared: Arc<Shared>,
    stop: CancellationToken,
    store: Store,
    mut identity: Identity,
) -> Result<(), Error> {
    let (cluster, fs) = (&shared.cluster, rt::disk().await);
    let node = shared.config.id.0;
    let mut has_warned = false;
    while (stop
        .run_until_cancelled(cluster.store_is_due.notified())
        .await)
        .is_some()
    {
        let Some(id) = cluster
            .id()
            .filter(|_| cluster.is_used() || cluster.must_store_id())
        else {
            continue;
        };
        (identity.origin.cluster_id, identity.origin.format) = (Some(id), FORMAT);
        identity.ticket = None;
        let (new, fs, dir) = (identity.clone(), fs.clone(), store.dir().to_owned());
        match rt::blocking(move || new.create(&*fs, &dir).and_then(|()| fs.sync_dir(&dir))).await {
            Ok(()) => {
                cluster.set_stored(identity.origin, None);
                info!(node, "the cluster's ID is {id:016x}");
                break;
            }
            // As on a full disk, which must not stop the server. The clock wakes this again.
            Err(error) if !std::mem::replace(&mut has_warned, true) => {
                warn!(node, "can't write the cluster's ID yet: {error}");
            }
            Err(_) => {}
        }
    }
    Ok(())
}

/// Writes the founders that a peer has named. The caller holds the directory's lock.
pub async fn store_founders(shared: &Shared) -> Result<(), Error> {
    let (fs, dir) = (rt::disk().await, shared.config.dir.clone());
    let founders = shared.cluster.offered_founders().unwrap_or_default();
    let node = shared.config.id.0;
    info!(node, "this server is one of the founders {founders:?}");
    rt::blocking(move || {
        let mut identity = Identity::find(&*fs, &dir)?;
        identity.origin.founders = founders;
        identity.ticket = None;
        let written = identity.create(&*fs, &dir).and_then(|()| fs.sync_dir(&dir));
        written.map_err(Error::io(format!(
            "write the identity of {}",
            dir.display()
        )))
    })
    .await
}

/// Carries out a correction. The threads have ended, and the node still holds the directory's lock.
pub async fn correct(workers: &Workers, correction: Correction) -> Result<(), Error> {
    let Shared {
        cluster, config, ..
    } = &*workers.shared;
    cluster.corrections.disconnected().await;
    // The core now drops messages. None from before may reach the next one.
    let mut batch = Vec::new();
    loop {
        workers.queues.0.fill(Kind::Log, &mut batch);
        workers.queues.0.fill(Kind::Control, &mut batch);
        if batch.is_empty() {
            break;
        }
        workers.control(&mut batch).await?;
    }
    let closed = workers.core.compute(|core| core.close_links()).await;
    closed.ok_or(Error::Panicked)?;
    // An entry has overtaken the correction, and settles where this server belongs.
    if workers.store.status().last_index > Index(0) {
        cluster.corrections.finish();
        return Ok(());
    }
    let (fs, dir) = (rt::disk().await, config.dir.clone());
    let corrected = rt::blocking(move || {
        let mut identity = Identity::find(&*fs, &dir)?;
        let node = identity.id.0;
        let failed = || Error::io(format!("write a new identity of {}", dir.display()));
        let mut origin = Origin {
            format: FORMAT,
            ..Origin::default()
        };
        // The store goes first. After a crash, the old identity opens an empty directory in doubt, and
        // the same correction can come again.
        match correction {
            // The file decides: another peer may have named its cluster since the check in memory.
            Correction::Found(tickets) if !tickets.admit(identity.id, identity.ticket) => {
                return Ok(None);
            }
            Correction::Found(tickets) => {
                let id = tickets.cluster_id();
                info!(
                    node,
                    "this server becomes a founder of the cluster {id:016x}"
                );
                remove_empty_store(&*fs, &dir)
                    .and_then(|()| Identity::unmark_opened(&*fs, &dir))
                    .map_err(failed())?;
                (origin.founders, origin.tickets) = tickets.0.into_iter().unzip();
            }
            Correction::Cluster(id) => {
                warn!(
                    node,
                    "this server joins the cluster {id:016x}, and forgets another that has called it"
                );
                remove_empty_store(&*fs, &dir).map_err(failed())?;
                origin.cluster_id = Some(id);
            }
        }
        (identity.origin, identity.ticket) = (origin, None);
        let written = identity.create(&*fs, &dir).and_then(|()| fs.sync_dir(&dir));
        written.map(|()| Some(identity.origin)).map_err(failed())
    });
    match corrected.await? {
        Some(origin) => cluster.set_corrected(origin),
        None => cluster.corrections.finish(),
    }
    Ok(())
}

/// By name, because the directory may also have the user's files, and damaged ones that were kept.
fn remove_empty_store(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
    for name in fs.list(dir)? {
        let name = name.to_string_lossy();
        let is_segment = name.starts_with("log-") && name.ends_with(".seg");
        if is_segment || ["hardstate", "commit", "member"].contains(&&*name) {
            fs.unlink(&dir.join(&*name))?;
        }
    }
    fs.sync_dir(dir)
}

/// For a server that has failed, and still holds the lock. If its files were deleted while it ran, it
/// may have written new ones since, and no start accepts those without an identity.
pub async fn restore_if_deleted(shared: &Shared) {
    let (fs, dir) = (rt::disk().await, shared.config.dir.clone());
    let mut identity = Identity::blank(&shared.config);
    identity.origin = shared.cluster.origin();
    identity.ticket = shared.cluster.ticket();
    // An ID that was learned and not yet stored needs a newer version of the file.
    if identity.origin.format < FORMAT {
        identity.origin.cluster_id = None;
    }
    if let Err(error) = rt::blocking(move || identity.recreate(&*fs, &dir)).await {
        let node = shared.config.id.0;
        warn!(
            node,
            "can't make sure that the file `identity` exists: {error}"
        );
    }
}
