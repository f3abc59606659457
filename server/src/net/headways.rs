//! What the members tell each other about their state machines, for `core/horizon.rs`.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use crate::wire::{Field, Fields, WireError};
use crate::{Index, NodeId, lock};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Headway {
    pub applied: Index,
    /// How many further entries the member wants at most.
    pub room: u64,
}

#[derive(Default)]
pub struct Headways {
    /// 0 until the first tick, when nothing is told yet.
    own_room: AtomicU64,
    peers: Mutex<BTreeMap<NodeId, Headway>>,
    /// On a leader, the followers that are to ignore their backlog.
    needed: Mutex<Vec<NodeId>>,
    /// A leader has said that of this server since the last tick.
    is_needed: AtomicBool,
}

impl Headways {
    pub fn set_room(&self, room: u64) {
        self.own_room.store(room, Relaxed);
    }

    pub fn tell(&self, applied: Index, fields: Fields) -> Fields {
        let room = self.own_room.load(Relaxed);
        fields.with(Field::Headway, &(room > 0).then_some((applied.0, room)))
    }

    pub fn hear(&self, peer: NodeId, fields: &Fields) -> Result<(), WireError> {
        let mut peers = lock(&self.peers);
        match fields.get(Field::Headway)? {
            Some((applied, room)) => {
                let applied = Index(applied);
                peers.insert(peer, Headway { applied, room })
            }
            None => peers.remove(&peer),
        };
        Ok(())
    }

    pub fn set_needed(&self, followers: Vec<NodeId>) {
        *lock(&self.needed) = followers;
    }

    pub fn tell_need(&self, follower: NodeId, fields: Fields) -> Fields {
        fields.with(Field::IsNeeded, &lock(&self.needed).contains(&follower))
    }

    pub fn hear_need(&self, fields: &Fields) -> Result<(), WireError> {
        if fields.get(Field::IsNeeded)? {
            self.is_needed.store(true, Relaxed);
        }
        Ok(())
    }

    pub fn take_is_needed(&self) -> bool {
        self.is_needed.swap(false, Relaxed)
    }

    pub fn of_peer(&self, id: NodeId) -> Option<Headway> {
        lock(&self.peers).get(&id).copied()
    }

    pub fn retain(&self, voters: &[NodeId]) {
        lock(&self.peers).retain(|id, _| voters.contains(id));
    }
}
