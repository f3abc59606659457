//! A [`Status`] on the wire. The public type does not derive serde's traits, so that it can grow:
//! its later parts are in the [`Fields`] of the answer.

use std::time::Duration;

use afterimage_engine::repair::RepairStatus;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::message::{IndexDef, MembershipDef};
use super::{Field, Fields, WireError};
use crate::{
    Comparison, Index, MemberStatus, Membership, Metrics, NodeId, Role, Status, Term, Verdict,
};

#[derive(Serialize, Deserialize)]
struct Fixed {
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

#[derive(PartialEq, Serialize, Deserialize)]
struct Member(#[serde(with = "MemberDef")] MemberStatus);

#[derive(Serialize, Deserialize)]
#[serde(remote = "MemberStatus")]
struct MemberDef {
    #[serde(with = "NodeIdDef")]
    id: NodeId,
    address: Option<String>,
    #[serde(with = "IndexDef")]
    match_index: Index,
    lag: u64,
    last_contact: Option<Duration>,
    needs_snapshot: bool,
    is_repairing: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "NodeId")]
struct NodeIdDef(u64);

#[derive(PartialEq, Serialize, Deserialize)]
struct Compared(#[serde(with = "ComparisonDef")] Comparison);

#[derive(Serialize, Deserialize)]
#[serde(remote = "Comparison")]
struct ComparisonDef {
    #[serde(with = "IndexDef")]
    index: Index,
    state_version: u32,
    digest: Option<u128>,
    #[serde(with = "VerdictDef")]
    verdict: Verdict,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Verdict")]
enum VerdictDef {
    Pending,
    Agreed,
    Unconfirmed,
    Disputed,
    Outvoted,
}

pub fn serialize<S: Serializer>(status: &Status, to: S) -> Result<S::Ok, S::Error> {
    let fixed = Fixed {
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
    fixed.serialize(to)
}

pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Box<Status>, D::Error> {
    let fixed = Fixed::deserialize(from)?;
    Ok(Box::new(Status {
        id: NodeId(fixed.id),
        role: fixed.role,
        term: Term(fixed.term),
        leader: fixed.leader.map(NodeId),
        membership: fixed.membership,
        last_index: Index(fixed.last_index),
        commit_index: Index(fixed.commit_index),
        applied_index: Index(fixed.applied_index),
        snapshot_index: Index(fixed.snapshot_index),
        is_disk_full: fixed.is_disk_full,
        is_disk_stalled: false,
        is_removed: false,
        cluster_id: None,
        has_sessions: false,
        repair: RepairStatus::default(),
        members: Vec::new(),
        certificate_expiry: None,
        certificate_error: None,
        stuck: None,
        state_alarm: None,
        is_rebuilding: false,
        comparisons: Vec::new(),
        apply_lag: None,
        votes: Vec::new(),
        is_disputed: false,
        waiting: None,
        blank: None,
        metrics: Metrics::from_values(fixed.metrics),
    }))
}

pub fn to_fields(status: &Status) -> Fields {
    let is_repairing = status.repair != RepairStatus::default();
    Fields::default()
        .with_bytes(
            Field::Repair,
            &if is_repairing {
                status.repair.to_bytes()
            } else {
                Vec::new()
            },
        )
        .with(Field::IsDiskStalled, &status.is_disk_stalled)
        .with(Field::IsRemoved, &status.is_removed)
        .with(Field::ClusterId, &status.cluster_id)
        .with(Field::HasSessions, &status.has_sessions)
        .with(
            Field::Members,
            &Vec::from_iter(status.members.iter().cloned().map(Member)),
        )
        .with(Field::CertificateExpiry, &status.certificate_expiry)
        .with(Field::CertificateError, &status.certificate_error)
        .with(Field::ApplyLag, &status.apply_lag)
        .with(Field::Votes, &status.votes)
        .with(Field::IsDisputed, &status.is_disputed)
        .with(Field::Waiting, &status.waiting)
        .with(Field::Blank, &status.blank)
        .with(Field::Stuck, &status.stuck)
        .with(Field::StateAlarm, &status.state_alarm)
        .with(Field::IsRebuilding, &status.is_rebuilding)
        .with(
            Field::Comparisons,
            &Vec::from_iter(status.comparisons.iter().cloned().map(Compared)),
        )
}

pub fn complete(status: &mut Status, fields: &Fields) -> Result<(), WireError> {
    status.is_disk_stalled = fields.get(Field::IsDiskStalled)?;
    status.is_removed = fields.get(Field::IsRemoved)?;
    status.cluster_id = fields.get(Field::ClusterId)?;
    status.has_sessions = fields.get(Field::HasSessions)?;
    let members: Vec<Member> = fields.get(Field::Members)?;
    status.members = members.into_iter().map(|member| member.0).collect();
    status.certificate_expiry = fields.get(Field::CertificateExpiry)?;
    status.certificate_error = fields.get(Field::CertificateError)?;
    status.apply_lag = fields.get(Field::ApplyLag)?;
    status.votes = fields.get(Field::Votes)?;
    status.is_disputed = fields.get(Field::IsDisputed)?;
    status.waiting = fields.get(Field::Waiting)?;
    status.blank = fields.get(Field::Blank)?;
    status.stuck = fields.get(Field::Stuck)?;
    status.state_alarm = fields.get(Field::StateAlarm)?;
    status.is_rebuilding = fields.get(Field::IsRebuilding)?;
    let comparisons: Vec<Compared> = fields.get(Field::Comparisons)?;
    status.comparisons = comparisons.into_iter().map(|it| it.0).collect();
    if let bytes @ [_, ..] = fields.bytes(Field::Repair) {
        let garbage = || WireError::Garbage("the state of its repair is invalid".to_owned());
        status.repair = RepairStatus::from_bytes(bytes).ok_or_else(garbage)?;
    }
    Ok(())
}
