//! Refuses to add or promote a server that could never follow the log, instead of letting the
//! operator wait for it to catch up.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::{Shared, handshake};
use crate::call::Call;
use crate::cluster::Peer;
use crate::wire::WireError;
use crate::{Error, NodeId, Role, rt};

/// A handshake with a server that is to be added. A server's handle may be used outside the
/// runtime, so it can't connect by itself.
pub struct Probe {
    id: NodeId,
    address: String,
    objection: oneshot::Sender<String>,
}

pub async fn probe(shared: Arc<Shared>, probe: Probe) {
    let connect = handshake::connect_peer(&shared, probe.id, &probe.address);
    // A server may be added before it is started. If it then turns out wrong, its link says so.
    let limit = shared.config.election_timeout / 2;
    if let Ok(Err(WireError::Incompatible(why))) = rt::timeout(limit, connect).await {
        let _ = probe.objection.send(why);
    }
}

/// Why the call must be refused, if it must.
pub async fn objection(shared: &Shared, call: &Call) -> Result<Option<String>, Error> {
    let (Call::AddLearner(id, _) | Call::Promote(id)) = call else {
        return Ok(None);
    };
    let (id, status) = (NodeId(*id), shared.status().await?);
    let members = &status.membership;
    // A leader whose own removal is not committed yet would connect to itself.
    if status.role != Role::Leader || id == status.id || members.voters.contains(&id) {
        return Ok(None);
    }
    Ok(match call {
        Call::AddLearner(_, address) if !members.learners.contains(&id) => {
            let (objection, answer) = oneshot::channel();
            let probe = Probe {
                id,
                address: address.clone(),
                objection,
            };
            let sent = shared.probes.send(probe).await;
            sent.map_err(|_| Error::Stopped)?;
            answer.await.ok()
        }
        _ if shared.cluster.peer(id) == Some(Peer::Old) => shared.cluster.check_old(id).err(),
        _ => None,
    })
}
