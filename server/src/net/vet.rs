//! Refuses to add a server that could never follow the log, instead of letting the
//! operator wait for it to catch up.

use std::sync::Arc;

use super::{Shared, Target, handshake};
use crate::call::{Answer, Call};
use crate::wire::WireError;
use crate::{Error, NodeId, Role, rt};

/// A handshake with a server that is to be added.
async fn probe(shared: Arc<Shared>, id: NodeId, address: String) -> Option<String> {
    let target = Target {
        address,
        failures: 0,
    };
    let connect = handshake::connect_peer(&shared, id, &target);
    // A server may be added before it is started. If it then turns out wrong, its link says so.
    let limit = shared.config.election_timeout / 2;
    match rt::timeout(limit, connect).await {
        Ok(Err(WireError::Incompatible(why))) => Some(why),
        _ => None,
    }
}

/// The answer to a call that must not reach the core.
pub async fn objection(shared: &Shared, call: &Call) -> Result<Option<Answer>, Error> {
    let Call::AddLearner(id, address) = call else {
        return Ok(None);
    };
    // Boxed, or every call would move its large state.
    Box::pin(objection_to(shared, NodeId(*id), address.clone())).await
}

async fn objection_to(
    shared: &Shared,
    id: NodeId,
    address: String,
) -> Result<Option<Answer>, Error> {
    let status = shared.status().await?;
    // By the time that the core gets the call, it may lead, and would take it unchecked.
    if status.role != Role::Leader {
        return Ok(Some(shared.redirect(status.leader)));
    }
    let members = &status.membership;
    // A leader whose own removal is not committed yet would connect to itself.
    if id == status.id || members.voters.contains(&id) || members.learners.contains(&id) {
        return Ok(None);
    }
    let why = shared
        .on_runtime(move |shared| probe(shared, id, address))
        .await?;
    Ok(why.map(Answer::Refused))
}
