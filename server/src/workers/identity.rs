//! Changes the file `identity` after the start. Each change has a thread that then ends.

use std::sync::Arc;

use afterimage_engine::store::Store;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::Thread;
use super::open::{host, is_new};
use crate::identity::{FORMAT, Identity};
use crate::net::Shared;
use crate::{Error, rt};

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
            let (config, host) = (&shared.config, host(&shared, fs.clone()));
            let (_lock, report) = Store::open(host, &config.dir, config.store.clone()).run()?;
            if is_new(&report) {
                let what = format!("remove the identity of {}", config.dir.display());
                Identity::remove(&*fs, &config.dir).map_err(Error::io(what))?;
            }
            Ok(())
        })
        .await
    };
    Thread::spawn("raft-identity", forget)?.join().await
}
