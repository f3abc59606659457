//! Changes the file `identity` after the start. Each change has a thread that then ends.

use std::io;
use std::path::Path;
use std::sync::Arc;

use afterimage_engine::fs::Fs;
use afterimage_engine::inspect::Inspector;
use afterimage_engine::store::Store;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::lanes::Kind;
use super::open::is_new;
use super::{Thread, Workers};
use crate::correction::Correction;
use crate::identity::{FORMAT, Identity};
use crate::net::Shared;
use crate::{Error, Index, rt};

/// Writes the cluster's ID once it is known. Only a used directory is tied to it, unless the cluster
/// is a restored one. `store` keeps the directory locked meanwhile.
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
        let (new, fs, dir) = (identity.clone(), fs.clone(), store.dir().to_owned());
        match rt::blocking(move || new.create(&*fs, &dir).and_then(|()| fs.sync_dir(&dir))).await {
            Ok(()) => {
                cluster.set_stored(identity.origin);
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
    let node = config.id.0;
    match correction {
        Correction::Founders(_) => info!(
            node,
            "this server is a member of a cluster whose founders are not its `members`"
        ),
        Correction::Cluster(id) => warn!(
            node,
            "this server joins the cluster {id:016x}, and forgets another that has called it"
        ),
    }
    let (fs, dir) = (rt::disk().await, config.dir.clone());
    let corrected = rt::blocking(move || {
        let failed = || Error::io(format!("set up {} again", dir.display()));
        let mut identity = Identity::find(&*fs, &dir)?;
        // First: after a crash, the old identity brings about the same correction. The next open
        // finds the directory empty, and begins in doubt.
        remove_empty_store(&*fs, &dir).map_err(failed())?;
        let origin = &mut identity.origin;
        match correction {
            Correction::Founders(founders) => origin.founders = founders,
            Correction::Cluster(id) => {
                (origin.founders, origin.cluster_id, origin.format) =
                    (Vec::new(), Some(id), FORMAT);
            }
        }
        let written = identity.create(&*fs, &dir).and_then(|()| fs.sync_dir(&dir));
        written.map(|()| identity.origin).map_err(failed())
    });
    cluster.set_corrected(corrected.await?);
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
    let mut identity = Identity::new(&shared.config);
    identity.origin = shared.cluster.origin();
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

/// After a mismatch has stopped the server, lets its next start take the corrected settings as a
/// first start would. A directory that has taken part in an election stays as it is.
pub async fn forget_if_new(shared: Arc<Shared>) -> Result<(), Error> {
    let forget = async move {
        let fs = rt::disk().await;
        rt::blocking(move || {
            let config = &shared.config;
            // A store refuses a directory that is in doubt, as a joiner's is.
            let locked = Inspector::open_to_repair(fs.clone(), &config.dir)?;
            if is_new(&locked.verify()?.opens?) {
                let what = format!("remove the identity of {}", config.dir.display());
                // The store too: its file `member` says whether this start has founded a cluster.
                remove_empty_store(&*fs, &config.dir)
                    .and_then(|()| Identity::remove(&*fs, &config.dir))
                    .map_err(Error::io(what))?;
            }
            Ok(())
        })
        .await
    };
    Thread::spawn("raft-identity", forget)?.join().await
}
