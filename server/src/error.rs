//! What can go wrong, and whether a failed call may have taken effect.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_engine::NodeId;

/// A failed call, or the reason why a server did not start or has stopped.
///
/// A call that fails has had no effect and never will, except with [`Error::Unknown`] and
/// [`Error::AnswerTooLarge`].
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The call may have taken effect, may still do so, or never will. See
    /// [`Client::retry`](crate::Client::retry).
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
    /// The cluster can't serve the call now. Try again.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// This server does not lead. A [`Client`](crate::Client) follows `leader` by itself.
    #[error("this server does not lead, and {}", who_leads(*leader))]
    NotLeader {
        /// The leader, if this server knows it.
        leader: Option<NodeId>,
    },
    /// The call is wrong, and trying again will not help.
    #[error("refused: {0}")]
    Refused(String),
    /// The call took effect, but its answer of this many bytes is above
    /// [`ANSWER_BYTES_MAX`](crate::ANSWER_BYTES_MAX).
    #[error("the call took effect, but its answer of {0} bytes is too large to send")]
    AnswerTooLarge(u64),
    /// The server has stopped. [`Server::stopped`](crate::Server::stopped) says why.
    #[error("the server has stopped")]
    Stopped,
    /// A setting can't work.
    #[error("invalid configuration: {0}")]
    Config(String),
    /// The directory belongs to another server, or its owner can't be told.
    #[error("can't use {}: {why}", dir.display())]
    Identity {
        /// The directory.
        dir: PathBuf,
        /// What was found there.
        why: String,
    },
    /// The server has stopped before its first entry, because a peer with other founders has called
    /// it, and its own founders leave out that peer. Its directory is kept as it is.
    #[error(
        "two clusters have one name: {0}. This server has no entries. If its founders are the wrong \
         ones, empty its directory: the cluster then repairs it"
    )]
    OtherCluster(String),
    /// The server has stopped, because its history has forked from its peers'. A disk was wiped or
    /// rolled back without a witness, or a loss was accepted. The directory is kept as it is.
    #[error(
        "the history in {} has forked from that of this server's peers, because a disk was wiped or \
         rolled back, or a loss was accepted. Keep the directory, and follow \"Choose a history\" in the \
         manual (docs/operating.md#choose-a-history)",
        dir.display()
    )]
    #[non_exhaustive]
    Diverged {
        /// The server's directory.
        dir: PathBuf,
    },
    /// The operating system has refused something other than the store's work.
    #[error("{what}: {source}")]
    Io {
        /// What was tried.
        what: String,
        /// The system's error.
        source: Arc<io::Error>,
    },
    /// The store can't be opened, or has failed. After a failed write or sync, start the server
    /// again: it recovers what is durable.
    #[error(transparent)]
    Store(#[from] afterimage_engine::Error),
    /// A call of the [`DiskMachine`](crate::DiskMachine) has failed, and so the server has stopped.
    #[error("the state machine has failed: {0}")]
    Machine(Arc<io::Error>),
    /// The file is no backup, is damaged, or is of a newer version.
    #[error("{} is not a usable backup: {why}", path.display())]
    Backup {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// A thread of the server has panicked, for example in the state machine. If that was in `apply`,
    /// the log and [`Server::failed_entry`](crate::Server::failed_entry) name the entry.
    #[error("a thread of the server panicked")]
    Panicked,
}

impl Error {
    /// The engine can't name the server's settings in its remedy.
    pub(crate) fn or_diverged(self, dir: &Path) -> Error {
        match self {
            Error::Store(afterimage_engine::Error::Forked { .. }) => {
                Error::Diverged { dir: dir.into() }
            }
            other => other,
        }
    }

    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
        move |source| Error::Io {
            what: what.into(),
            source: Arc::new(source),
        }
    }
}

fn who_leads(leader: Option<NodeId>) -> String {
    leader.map_or("knows no leader".to_owned(), |id| format!("node {id} does"))
}
