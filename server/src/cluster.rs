//! Which cluster a server belongs to, and what its peers have said about theirs.
//!
//! The founders tell clusters apart from the first start on. The ID also does if the same founders
//! begin again on empty disks. A founding by a call fixes the ID (`founding/mod.rs`). After an offline
//! founding, a leader draws the ID and commits it (`core/upgrade.rs`). That ID is announced only once
//! it is committed, so a server that has none yet may take it from any peer.
//!
//! A restored cluster has its ID from the start, and each member stores it before its first entry. So
//! a log without an ID is that of another cluster.
//!
//! Servers of different clusters refuse each other, and change nothing. The one exception is a server
//! without entries between a restored cluster and another (`correction.rs`).

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use afterimage_engine::rule::Rule;
use tokio::sync::Notify;

use crate::call::Answer;
use crate::correction::{Correction, Corrections};
use crate::founding::Tickets;
use crate::wire::{Field, Fields, WireError};
use crate::{Membership, NodeId, lock, rt};

/// All these bits are set in the ID of a cluster that was made from a backup or a survivor.
const RESTORED: u64 = 0xffff << 48;

pub fn draw_id() -> u64 {
    rt::random() >> 1
}

pub fn draw_restored_id() -> u64 {
    rt::random() | RESTORED
}

fn is_restored(id: Option<u64>) -> bool {
    id.is_some_and(|id| id & RESTORED == RESTORED)
}

/// What a server says about itself in a handshake, and again when it changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origin {
    /// Empty for a server that joined later.
    pub founders: Vec<u64>,
    /// One for each of the founders, if a call has made this server a founder.
    pub tickets: Vec<u64>,
    pub cluster_id: Option<u64>,
    /// The version of its file `identity`. A leader of 0.1.5 begins no sessions until it is 2.
    pub format: u8,
}

impl Origin {
    pub fn to_fields(&self) -> Fields {
        Fields::default()
            .with(Field::Founders, &self.founders)
            .with(Field::Tickets, &self.tickets)
            .with(Field::ClusterId, &self.cluster_id)
            .with(Field::Format, &self.format)
    }

    /// `None` if the frame has none.
    pub fn from_fields(fields: &Fields) -> Result<Option<Self>, WireError> {
        let origin = Origin {
            founders: fields.get(Field::Founders)?,
            tickets: fields.get(Field::Tickets)?,
            cluster_id: fields.get(Field::ClusterId)?,
            format: fields.get(Field::Format)?,
        };
        Ok((origin.format > 0).then_some(origin))
    }

    fn founding(&self) -> Option<Tickets> {
        let pairs = self
            .founders
            .iter()
            .copied()
            .zip(self.tickets.iter().copied());
        (!self.tickets.is_empty()).then(|| Tickets(pairs.collect()))
    }

    /// Why the two are of different clusters, if they are.
    fn mismatch(&self, other: &Origin) -> Option<[String; 2]> {
        let both = [self, other];
        let are_founders = both.iter().all(|origin| !origin.founders.is_empty());
        if are_founders && self.founders != other.founders && Rule::FoundersAreCompared.is_kept() {
            return Some(both.map(|origin| format!("the founders {:?}", origin.founders)));
        }
        let ids = [self.cluster_id?, other.cluster_id?];
        (ids[0] != ids[1] && Rule::ClusterIdsAreCompared.is_kept())
            .then(|| ids.map(|id| format!("the cluster ID {id:016x}")))
    }
}

#[derive(Debug)]
pub struct Cluster {
    node: NodeId,
    own: Mutex<Origin>,
    /// The founders that a peer has named, if this server is one of several.
    offered_founders: Mutex<Option<Vec<u64>>>,
    /// That of the file `identity`.
    ticket: Mutex<Option<u64>>,
    /// The last peer that was refused, and why, until that peer is accepted.
    refusal: Mutex<Option<(NodeId, String)>>,
    /// Why this server has had to stop.
    mismatch: Mutex<Option<String>>,
    /// The voters and learners as of the last tick, in order.
    members: Mutex<Vec<u64>>,
    has_founded_again: AtomicBool,
    is_used: AtomicBool,
    has_stored_id: AtomicBool,
    has_sessions: AtomicBool,
    /// The ID may have to be written to the file `identity`.
    pub store_is_due: Notify,
    pub corrections: Corrections,
}

impl Cluster {
    pub fn new(node: NodeId) -> Self {
        Cluster {
            node,
            own: Mutex::default(),
            offered_founders: Mutex::default(),
            ticket: Mutex::default(),
            refusal: Mutex::default(),
            mismatch: Mutex::default(),
            members: Mutex::default(),
            has_founded_again: AtomicBool::new(false),
            is_used: AtomicBool::new(false),
            has_stored_id: AtomicBool::new(false),
            has_sessions: AtomicBool::new(false),
            store_is_due: Notify::new(),
            corrections: Corrections::default(),
        }
    }

    pub fn origin(&self) -> Origin {
        lock(&self.own).clone()
    }

    /// Brings `announced` up to date. Returns the fields that say so, if it was not.
    pub fn announce(&self, announced: &mut Origin) -> Fields {
        let own = lock(&self.own);
        if *own == *announced {
            return Fields::default();
        }
        announced.clone_from(&own);
        own.to_fields()
    }

    /// Takes what the file `identity` durably says.
    pub fn set_stored(&self, origin: Origin, ticket: Option<u64>) {
        self.has_stored_id
            .store(origin.cluster_id.is_some(), SeqCst);
        let mut own = lock(&self.own);
        let founded = origin.founding().map(|tickets| tickets.cluster_id());
        // A repair opens the directory again, which may have been emptied.
        let known = own
            .cluster_id
            .filter(|_| ticket.is_some() || is_restored(own.cluster_id));
        *own = Origin {
            cluster_id: origin.cluster_id.or(founded).or(known),
            ..origin
        };
        *lock(&self.ticket) = ticket;
    }

    /// Whether the ID must be stored before this server takes any message.
    pub fn must_store_id(&self) -> bool {
        if self.has_stored_id.load(SeqCst) {
            return false;
        }
        let id = self.id();
        is_restored(id) || (id.is_some() && lock(&self.ticket).is_some())
    }

    /// The ticket, while this server is blank.
    pub fn ticket(&self) -> Option<u64> {
        let knows_cluster =
            self.is_used() || self.id().is_some() || self.offered_founders().is_some();
        lock(&self.ticket).filter(|_| !knows_cluster)
    }

    /// The answer to a call that founds the cluster.
    pub fn found(&self, tickets: Tickets) -> Answer {
        if self.origin().founding().as_ref() == Some(&tickets) {
            return Answer::Done(Vec::new());
        }
        if !tickets.admit(self.node, self.ticket()) {
            return Answer::Refused(format!(
                "node {} no longer has the empty directory that this founding is for",
                self.node
            ));
        }
        self.corrections.begin(Correction::Found(tickets));
        Answer::Unknown("the founding is not stored yet".to_owned())
    }

    /// What keeps a server without entries from its cluster.
    pub fn waiting(&self) -> Option<String> {
        if self.is_used() {
            return None;
        }
        if let Some((_, why)) = lock(&self.refusal).clone() {
            return Some(format!(
                "it has no entries, and waits for peers of its own cluster: {why}. Empty the \
                 directory of the server that was set up wrongly"
            ));
        }
        let text = if self.ticket().is_some() {
            "its directory is empty, and it waits for a member of its cluster to call. Begin a new \
             cluster with `Client::found` or `afterimage-admin found`. If all disks are lost, restore \
             a backup"
        } else if self.origin().founders.is_empty() {
            "it has no entries, and waits for the leader of its cluster"
        } else {
            return None;
        };
        Some(text.to_owned())
    }

    pub fn id(&self) -> Option<u64> {
        lock(&self.own).cluster_id
    }

    /// The first ID that a server learns stays.
    pub fn learn_id(&self, id: u64) {
        let mut own = lock(&self.own);
        if own.cluster_id.is_none() {
            own.cluster_id = Some(id);
            self.store_is_due.notify_one();
        }
    }

    /// Whether this is a joiner between a restored cluster and another. Both may call it, and its
    /// settings are not to blame.
    fn is_contested(&self, other: &Origin) -> bool {
        let own = self.origin();
        let pairs = [(&own, other), (other, &own)];
        // A restored cluster has one founder, which its later members do not name.
        let differ = |(one, other): &(&Origin, &Origin)| {
            is_restored(one.cluster_id)
                && (one.mismatch(other).is_some() || other.founders.len() > 1)
        };
        !self.is_used() && pairs.iter().any(differ) && Rule::JoinersFollowTheLeader.is_kept()
    }

    /// What this server must change to be of the peer's cluster, if it should.
    /// `is_leader`: the peer leads and has called, so this server is its member or is being added.
    pub fn correction(&self, other: &Origin, is_leader: bool) -> Option<Correction> {
        if let Some(tickets) = other.founding()
            && tickets.admit(self.node, self.ticket())
        {
            return Some(Correction::Found(tickets));
        }
        let id = other.cluster_id?;
        (is_leader && self.is_contested(other)).then_some(Correction::Cluster(id))
    }

    /// Takes what the file `identity` says after a correction, and lets peers connect again.
    pub fn set_corrected(&self, origin: Origin) {
        self.set_stored(origin, None);
        *lock(&self.refusal) = None;
        *lock(&self.offered_founders) = None;
        self.corrections.finish();
    }

    /// A server must never come to think that it has founded the cluster alone.
    fn founders_in(&self, other: &Origin) -> Option<Vec<u64>> {
        let founders = &other.founders;
        (founders.len() > 1 && founders.contains(&self.node.0)).then(|| founders.clone())
    }

    /// Checks a peer. The error says why the two must not talk.
    pub fn meet(&self, peer: NodeId, origin: &Origin) -> Result<(), String> {
        let checked = self.check(peer, origin);
        let mut refusal = lock(&self.refusal);
        match &checked {
            Ok(()) => drop(refusal.take_if(|(refused, _)| *refused == peer)),
            Err(why) => *refusal = Some((peer, why.clone())),
        }
        checked
    }

    fn check(&self, peer: NodeId, origin: &Origin) -> Result<(), String> {
        if self.is_contested(origin) {
            return Err(format!(
                "two clusters have one name: node {} has no entries, and has met another cluster \
                 than that of node {peer}. It joins the one whose leader calls it",
                self.node
            ));
        }
        if let Some([own, other]) = self.origin().mismatch(origin) {
            let node = self.node;
            let why = format!("node {node} has {own}, but node {peer} has {other}");
            // Founders that leave out this peer could elect a leader, whatever the peer objects. If they
            // include the peer, stopping would let one wrong server take down the correct ones.
            let founders = self.origin().founders;
            let is_new_founder = !self.is_used() && self.id().is_none() && !founders.is_empty();
            if is_new_founder && !founders.contains(&peer.0) {
                lock(&self.mismatch).get_or_insert_with(|| why.clone());
            }
            // A sole founder that lost its disk has drawn a new ID, and a member that it once added
            // still calls it. A restored cluster is meant to take the place of an old one.
            let was_left = origin.founders.is_empty() && !is_restored(self.id());
            if was_left && *lock(&self.members) == [node.0] {
                self.has_founded_again.store(true, SeqCst);
            }
            return Err(format!("two clusters have one name: {why}"));
        }
        if is_restored(origin.cluster_id) && self.is_used() && self.id().is_none() {
            return Err(format!(
                "two clusters have one name: node {peer} is of a restored one, but node {} has the \
                 log of another",
                self.node
            ));
        }
        if let Some(id) = origin.cluster_id {
            self.learn_id(id);
        }
        if let Some(founders) = self.founders_in(origin) {
            lock(&self.offered_founders).get_or_insert(founders);
        }
        Ok(())
    }

    pub fn offered_founders(&self) -> Option<Vec<u64>> {
        lock(&self.offered_founders).clone()
    }

    /// The mismatch that this server has met while it was unused.
    pub fn mismatch(&self) -> Option<String> {
        lock(&self.mismatch).clone()
    }

    pub fn set_members(&self, membership: &Membership) {
        let ids = membership.voters.iter().chain(&membership.learners);
        let mut ids = Vec::from_iter(ids.map(|id| id.0));
        ids.sort_unstable();
        *lock(&self.members) = ids;
    }

    /// Whether this server has founded a cluster alone, while it is a member of an earlier one.
    pub fn has_founded_again(&self) -> bool {
        self.has_founded_again.load(SeqCst)
    }

    /// Whether this server's log has ever had an entry.
    pub fn is_used(&self) -> bool {
        self.is_used.load(SeqCst)
    }

    pub fn set_used(&self) {
        if !self.is_used.swap(true, SeqCst) {
            self.store_is_due.notify_one();
        }
    }

    /// A drawn ID shows that the cluster has committed entries. A server that has none could only win
    /// with the votes of others that have lost theirs, and would found the cluster again.
    pub fn may_campaign(&self) -> bool {
        self.is_used() || self.id().is_none() || !lock(&self.own).tickets.is_empty()
    }

    /// Whether the entry that switches on sessions is applied.
    pub fn has_sessions(&self) -> bool {
        self.has_sessions.load(SeqCst)
    }

    pub fn set_has_sessions(&self) {
        self.set_used();
        self.has_sessions.store(true, SeqCst);
    }
}
