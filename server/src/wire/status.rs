//! A [`Status`] on the wire. The public type does not derive serde's traits, so that it can grow.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::message::MembershipDef;
use crate::{Index, Membership, Metrics, NodeId, Role, Status, Term};

#[derive(Serialize, Deserialize)]
struct Fields {
    id: u64,
    #[serde(with = "RoleDef")]
    role: Role,
    term: u64,
    leader: Option<u64>,
    #[serde(with = "MembershipDef")]
    membership: Membership,
    last_index: u64,
    commit_index: u64,
    applied_index: u64,
    snapshot_index: u64,
    is_disk_full: bool,
    metrics: Vec<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Role")]
enum RoleDef {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

pub fn serialize<S: Serializer>(status: &Status, to: S) -> Result<S::Ok, S::Error> {
    let fields = Fields {
        id: status.id.0,
        role: status.role,
        term: status.term.0,
        leader: status.leader.map(|id| id.0),
        membership: status.membership.clone(),
        last_index: status.last_index.0,
        commit_index: status.commit_index.0,
        applied_index: status.applied_index.0,
        snapshot_index: status.snapshot_index.0,
        is_disk_full: status.is_disk_full,
        metrics: status.metrics.iter().map(|(_, value)| value).collect(),
    };
    fields.serialize(to)
}

pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Box<Status>, D::Error> {
    let fields = Fields::deserialize(from)?;
    Ok(Box::new(Status {
        id: NodeId(fields.id),
        role: fields.role,
        term: Term(fields.term),
        leader: fields.leader.map(NodeId),
        membership: fields.membership,
        last_index: Index(fields.last_index),
        commit_index: Index(fields.commit_index),
        applied_index: Index(fields.applied_index),
        snapshot_index: Index(fields.snapshot_index),
        is_disk_full: fields.is_disk_full,
        metrics: Metrics::from_values(fields.metrics),
    }))
}
