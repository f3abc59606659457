//! What a server reports about itself.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

use afterimage_engine::repair::RepairStatus;
use afterimage_engine::{Index, Membership, NodeId, Role, Term};

use crate::Comparison;
use crate::founding::Blank;

/// One server's view at one moment. It may be behind the cluster's.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The server that reports.
    pub id: NodeId,
    /// Its role in Raft. A learner is a follower.
    pub role: Role,
    /// Its current term.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<NodeId>,
    /// The newest membership in its log, committed or not.
    pub membership: Membership,
    /// The last entry of its log.
    pub last_index: Index,
    /// The last entry that it knows to be committed.
    pub commit_index: Index,
    /// The last entry that its state machine has applied.
    pub applied_index: Index,
    /// The last entry that its snapshot covers.
    pub snapshot_index: Index,
    /// Writes wait for space, or for a file descriptor.
    pub is_disk_full: bool,
    /// A write has been pending for too long.
    pub is_disk_stalled: bool,
    /// It knows that it was removed from the cluster.
    pub is_removed: bool,
    /// The random number that tells this cluster from others of its name. `None` until this server
    /// has learned it.
    pub cluster_id: Option<u64>,
    /// The cluster has switched on registered sessions, so that a forgotten command's retry gets
    /// an error. That happens with the first leader's first entries.
    pub has_sessions: bool,
    /// What it and its peers may have lost, and what the cluster waits for.
    pub repair: RepairStatus,
    /// Its counters.
    pub metrics: Metrics,
    /// Every member, the leader included. Empty unless this server leads.
    pub members: Vec<MemberStatus>,
    /// When its TLS certificate expires, or an intermediate one before that.
    pub certificate_expiry: Option<SystemTime>,
    /// Why its TLS files can't be reloaded. It would not start with them.
    pub certificate_error: Option<String>,
    /// The call of its state machine, or the read of its disk, that is overdue.
    pub stuck: Option<String>,
    /// What a comparison of the members' states has found, until a majority agrees with this one.
    pub state_alarm: Option<String>,
    /// A majority has outvoted its state, and has not confirmed a new one. It answers no call.
    pub is_rebuilding: bool,
    /// Its last few comparisons, oldest first.
    pub comparisons: Vec<Comparison>,
    /// For how long its state machine has been behind the committed entries, once that is
    /// [`Config::machine_timeout`](crate::Config::machine_timeout) or more.
    pub apply_lag: Option<Duration>,
    /// What it waits for, while it has no entries and is no founder, or refuses a peer.
    pub waiting: Option<String>,
    pub(crate) blank: Option<Blank>,
    /// The indexes of the comparisons in which its digest is a vote.
    pub(crate) votes: Vec<u64>,
    pub(crate) is_disputed: bool,
}

impl Status {
    pub(crate) fn describe_lag(&self) -> Option<String> {
        let (lag, entries) = (
            self.apply_lag?,
            self.commit_index.0.saturating_sub(self.applied_index.0),
        );
        Some(format!(
            "its state machine is {entries} entries and {lag:.1?} behind"
        ))
    }

    pub(crate) fn has_no_state(&self) -> bool {
        self.snapshot_index == Index(0) && (self.is_rebuilding || self.applied_index == Index(0))
    }

    pub(crate) fn can_work(&self) -> bool {
        self.stuck.is_none() && !self.is_disk_stalled && !self.is_rebuilding
    }
}

/// A member, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The member. [`Status::membership`] says whether it votes.
    pub id: NodeId,
    /// Where the leader connects to it.
    pub address: Option<String>,
    /// The last entry that is known to be durable there. 0 until it has answered this leader.
    pub match_index: Index,
    /// The committed entries after that one.
    pub lag: u64,
    /// The time since its last answer, in steps of a twentieth of the election timeout. `None` if
    /// it has not answered this leader.
    pub last_contact: Option<Duration>,
    /// It lacks entries that the leader has purged, and is sent a snapshot.
    pub needs_snapshot: bool,
    /// It may have lost votes or entries, and waits for the leader to make that good.
    pub is_repairing: bool,
}

/// Who leads, as far as one server knows: see [`Server::leadership`](crate::Server::leadership).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leadership {
    /// A term has at most one leader, so it can serve as a fencing token.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<NodeId>,
    /// Whether that is this server. A leader that can't work names no leader.
    pub is_leader: bool,
}

macro_rules! metrics {
    ($(#[doc = $doc:literal] $name:ident,)*) => {
        /// Counters since the server was started.
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Metrics {
            $(#[doc = $doc] pub $name: u64,)*
        }

        impl Metrics {
            /// Each counter with its name, for an exporter.
            pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
                [$((stringify!($name), self.$name),)*].into_iter()
            }

            /// The inverse of `iter`. Missing counters are 0, and extra ones are ignored.
            pub(crate) fn from_values(values: Vec<u64>) -> Self {
                let mut values = values.into_iter();
                Metrics { $($name: values.next().unwrap_or(0),)* }
            }
        }

        #[derive(Debug)]
        pub(crate) struct Counters {
            $(pub $name: Counter,)*
        }

        impl Counters {
            pub fn register(labels: &[metrics::Label]) -> Self {
                Counters {
                    $($name: {
                        let name = concat!("afterimage_", stringify!($name), "_total");
                        metrics::describe_counter!(name, $doc.trim());
                        Counter(AtomicU64::new(0), metrics::counter!(name, labels.to_vec()))
                    },)*
                }
            }

            pub fn read(&self) -> Metrics {
                Metrics { $($name: self.$name.0.load(Relaxed),)* }
            }
        }
    };
}

// The order is part of the wire format: add at the end.
metrics! {
    /// Commands that this server has answered as done.
    commands,
    /// Reads that it has answered.
    reads,
    /// Groups of writes that were made durable together.
    log_syncs,
    /// The time that writing and syncing them took, in microseconds.
    log_sync_us,
    /// Snapshots of its own state that it has saved.
    snapshots_saved,
    /// Snapshots that it has received from a leader.
    snapshots_installed,
    /// Elections that it has won.
    elections_won,
    /// Messages that it has written to peers.
    messages_sent,
    /// Messages that it has dropped, because the peer was slow or unreachable.
    messages_dropped,
    /// Messages from peers that no correct member can have sent.
    messages_refused,
    /// Incoming connections that it has closed for a logged reason.
    connections_refused,
    /// Damaged files that it has set aside.
    damaged_files,
    /// How often it has found that it may have lost votes or entries.
    repairs_begun,
    /// How often it has become a full member again.
    repairs_done,
    /// Entries that it has gathered for a repair while there was no leader.
    entries_fetched,
    /// Bytes of its log and snapshot that it has read in the background, and found intact.
    scrubbed_bytes,
    /// Reads that have failed, because the query panicked.
    query_panics,
    /// How often it has discarded a state that a majority had outvoted.
    state_rebuilds,
}

#[derive(Debug)]
pub(crate) struct Counter(AtomicU64, metrics::Counter);

impl Counter {
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Relaxed);
        self.1.increment(count);
    }
}
