//! The replicated state: the user's state machine, the addresses of the members that were added,
//! and the registered sessions. `command` and `head` have its formats.

mod checkpoint;
mod command;
mod discard;
mod head;
mod in_memory;
mod on_disk;
mod sessions;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::{self, Cursor};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use afterimage_engine::rule::Rule;

pub use self::command::{Command, Outcome};
pub use self::head::Head;
pub use self::in_memory::{InMemory, State};
pub use self::on_disk::{DiskMachine, OnDisk};

use self::sessions::Sessions;
use crate::activity::{Activities, Doing};
use crate::addresses::Addresses;
use crate::cluster::Cluster;
use crate::compare::Comparisons;
use crate::{Index, NodeId, SnapshotSource, StateMachine, rt};

pub enum User {
    /// With a snapshot of its initial state, if it may have to go back to that.
    Plain(Box<dyn StateMachine>, Option<Vec<u8>>),
    OnDisk(OnDisk),
}

impl Deref for User {
    type Target = dyn StateMachine;

    fn deref(&self) -> &Self::Target {
        match self {
            User::Plain(machine, _) => &**machine,
            User::OnDisk(machine) => machine,
        }
    }
}

impl DerefMut for User {
    fn deref_mut(&mut self) -> &mut Self::Target {
        match self {
            User::Plain(machine, _) => &mut **machine,
            User::OnDisk(machine) => machine,
        }
    }
}

pub struct Machine {
    user: User,
    /// The user's state machine has applied a command, or has restored a whole snapshot.
    pub has_state: bool,
    added: BTreeMap<u64, String>,
    /// The cluster's ID and its sessions, once they are switched on.
    upgraded: Option<(u64, Sessions)>,
    addresses: Arc<Addresses>,
    cluster: Arc<Cluster>,
    pub activities: Arc<Activities>,
    pub comparisons: Arc<Comparisons>,
    /// While a snapshot is restored, its bytes until the head is complete, or why it is unreadable.
    head: Option<Result<Vec<u8>, String>>,
}

impl Machine {
    pub fn new(user: User, addresses: Arc<Addresses>, cluster: Arc<Cluster>) -> Self {
        Machine {
            user,
            has_state: false,
            added: BTreeMap::new(),
            upgraded: None,
            addresses,
            cluster,
            activities: Arc::default(),
            comparisons: Arc::default(),
            head: None,
        }
    }

    /// For a node that is opened again. The pieces of an unfinished restore are discarded.
    pub fn into_user(mut self) -> User {
        self.user.reset();
        self.user
    }

    fn begin(&self, doing: Doing) {
        self.activities.machine.specify(doing);
    }

    /// A query changes nothing, so the state outlasts its panic.
    pub fn ask(&self, request: &[u8]) -> Result<Vec<u8>, String> {
        self.begin(Doing::Query);
        if !Rule::QueriesFailAlone.is_kept() {
            return Ok(self.user.query(request));
        }
        let answer = rt::catch_panic(|| self.user.query(request));
        answer.map_err(|panic| format!("the query has panicked: {panic:?}"))
    }

    fn to_head(&self) -> Head {
        Head {
            added: self.added.clone(),
            upgraded: (self.upgraded.as_ref()).map(|(id, sessions)| (*id, sessions.stored())),
        }
    }

    fn take_head(&mut self, head: Head) {
        for (id, address) in head.added {
            self.add(NodeId(id), address);
        }
        if let Some((cluster_id, sessions)) = head.upgraded {
            self.upgrade(cluster_id, sessions.into());
        }
    }

    fn add(&mut self, id: NodeId, address: String) {
        self.addresses.set_replicated(id, address.clone());
        self.added.insert(id.0, address);
    }

    fn upgrade(&mut self, cluster_id: u64, sessions: Sessions) {
        self.upgraded = Some((cluster_id, sessions));
        self.cluster.learn_id(cluster_id);
        self.cluster.set_has_sessions();
    }
}

impl StateMachine for Machine {
    fn apply(&mut self, index: Index, command: &[u8]) -> Vec<u8> {
        self.begin(Doing::Apply(index));
        self.has_state = true;
        let sessions = self.upgraded.as_mut().map(|(_, sessions)| sessions);
        match (Command::decode(command), sessions) {
            (Some(Command::User(body)), _) => return self.user.apply(index, body),
            (Some(Command::InSession(session, body)), Some(sessions)) => {
                let outcome = sessions.admit(index, session);
                if outcome == Outcome::Applied || !Rule::ForgottenSessionsAreRefused.is_kept() {
                    return Outcome::Applied.after(self.user.apply(index, body));
                }
                return outcome.after(Vec::new());
            }
            (Some(Command::Register(client)), Some(sessions)) => {
                sessions.register(index, client);
                return Outcome::Registered.after(Vec::new());
            }
            (Some(Command::Renew(client)), Some(sessions)) => {
                let renewed = sessions.renew(index, client);
                let outcome = renewed.map_or(Outcome::Expired, |_| Outcome::Registered);
                return outcome.after(Vec::new());
            }
            (Some(Command::Address(id, address)), _) => self.add(id, address.to_owned()),
            (Some(Command::Compare(_)), _) => {
                self.begin(Doing::Call("canonical_snapshot"));
                self.comparisons
                    .begin(index, || self.user.canonical_snapshot());
            }
            (Some(Command::ClusterId(id)), _) => self.cluster.learn_id(id),
            (
                Some(Command::Upgrade {
                    cluster_id,
                    sessions_max,
                }),
                None,
            ) => self.upgrade(cluster_id, Sessions::new(sessions_max)),
            _ => tracing::error!(%index, "skipped an entry that no server has proposed"),
        }
        Vec::new()
    }

    /// The node gets only empty reads (`core/confirmations.rs`). A user's query goes to `ask`.
    fn query(&self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        self.begin(Doing::Call("snapshot"));
        Box::new(Frozen {
            head: Some(Cursor::new(self.to_head().encode())),
            user: self.user.snapshot(),
        })
    }

    fn reset(&mut self) {
        self.begin(Doing::Call("reset"));
        self.comparisons.abandon_hashing();
        self.added.clear();
        self.upgraded = None;
        self.head = Some(Ok(Vec::new()));
        self.user.reset();
    }

    fn restore(&mut self, piece: &[u8]) {
        self.begin(Doing::Call("restore"));
        let mut bytes = match self.head.take() {
            None => return self.user.restore(piece),
            Some(Ok(bytes)) => bytes,
            unreadable => return self.head = unreadable,
        };
        bytes.extend_from_slice(piece);
        let (head, rest) = match Head::split(&bytes) {
            Ok(Some(split)) => split,
            Ok(None) => return self.head = Some(Ok(bytes)),
            Err(why) => return self.head = Some(Err(why)),
        };
        self.take_head(head);
        if !rest.is_empty() {
            self.user.restore(rest);
        }
    }

    fn restored(&mut self) -> Result<(), String> {
        self.begin(Doing::Call("restored"));
        if self.head.take().transpose()?.is_some() {
            return Err("the snapshot does not begin with the members' addresses".to_owned());
        }
        self.has_state = true;
        self.user.restored()
    }
}

struct Frozen {
    head: Option<Cursor<Vec<u8>>>,
    user: Box<dyn SnapshotSource>,
}

impl SnapshotSource for Frozen {
    fn read(&mut self, out: &mut Vec<u8>, max: usize) -> bool {
        let Some(head) = &mut self.head else {
            return self.user.read(out, max);
        };
        if !head.read(out, max) {
            self.head = None;
        }
        true
    }

    fn try_read(&mut self, out: &mut Vec<u8>, max: usize) -> io::Result<bool> {
        match self.head {
            Some(_) => Ok(self.read(out, max)),
            None => self.user.try_read(out, max),
        }
    }
}

/// A snapshot that can fail, as the function that is its `try_read`.
pub struct Fallible<F>(pub F);

impl<F: FnMut(&mut Vec<u8>, usize) -> io::Result<bool> + Send> SnapshotSource for Fallible<F> {
    fn read(&mut self, out: &mut Vec<u8>, max: usize) -> bool {
        // Only a wrapper that does not pass on `try_read` gets here, and it would save half a state.
        self.try_read(out, max).expect("the snapshot can't be read")
    }

    fn try_read(&mut self, out: &mut Vec<u8>, max: usize) -> io::Result<bool> {
        (self.0)(out, max)
    }
}

/// [`SnapshotSource::try_read`] for a reader.
pub fn read_piece(from: &mut dyn io::Read, out: &mut Vec<u8>, max: usize) -> io::Result<bool> {
    Ok(io::Read::read_to_end(&mut io::Read::take(from, max as u64), out)? == max)
}
