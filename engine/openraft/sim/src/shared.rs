//! The state of one simulated cluster member that both sides use: OpenRaft's async tasks, and the
//! synchronous calls that the simulator makes into the member (`member.rs`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use afterimage_sim::member::{Index, Out, Service, Term};
use tokio::sync::oneshot;

use crate::message::{Message, Response};

/// Shared by all tasks of one member.
#[derive(Debug, Clone, Default)]
pub struct Shared(Arc<Mutex<State>>);

#[derive(Debug, Default)]
pub struct State {
    /// The outputs, which the simulation takes at the end of its call.
    pub out: Out<Message>,
    /// The number of the last RPC that this member sent. The response carries the same number.
    pub last_rpc: u64,
    /// The tasks that wait for a response, by the number of their RPC.
    pub waiters: BTreeMap<u64, oneshot::Sender<Response>>,
    /// The replicated state machine.
    pub service: Service,
    pub applied: (Index, Term),
    /// Whether this member is the leader, judging by the last vote given to its log store.
    pub leads: bool,
}

impl Shared {
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
