//! The state machine of a simulated OpenRaft node: adapts the simulator's key-value `Service` to
//! the trait `Machine`, and reports each apply and restore to the checkers through `observer`.

use std::mem;
use std::sync::Arc;

use afterimage_engine::store::SnapshotSource;
use afterimage_engine::{Env, Event, Index, Term};
use afterimage_openraft::{LogId, Machine, position};
use afterimage_sim::member::{Command, Service};

use crate::Types;
use crate::observer::Observer;
use crate::shared::Shared;

/// The size of the header before a snapshot's data: its last index and term, as two u64.
const HEAD_BYTES: usize = 16;

pub struct Replica {
    pub shared: Shared,
    pub observer: Arc<Observer>,
    /// The bytes that `restore` has collected so far. `restored` decodes them.
    pub arrived: Vec<u8>,
}

impl Machine<Types> for Replica {
    fn apply(&mut self, log_id: LogId, command: Option<Command>) {
        let (index, term) = position(&log_id);
        let entry = self.observer.entry(index, term);
        self.observer.observe(Event::Applied { entry });
        let state = &mut *self.shared.lock();
        state.applied = (index, term);
        if let Some(command) = command {
            // Only the leader answers the client.
            let out = state.leads.then_some(&mut state.out);
            state.service.apply(index, &command, out);
        }
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        let shared = self.shared.lock();
        let (index, term) = shared.applied;
        let head = [index.0, term.0].map(u64::to_le_bytes);
        Box::new(std::io::Cursor::new(
            [head.as_flattened(), &shared.service.to_bytes()].concat(),
        ))
    }

    fn reset(&mut self) {
        self.arrived.clear();
        let mut shared = self.shared.lock();
        shared.service = Service::default();
        shared.applied = Default::default();
    }

    fn restore(&mut self, piece: &[u8]) {
        self.arrived.extend_from_slice(piece);
    }

    fn restored(&mut self) -> Result<(), String> {
        let arrived = mem::take(&mut self.arrived);
        let (head, state) = arrived
            .split_first_chunk::<HEAD_BYTES>()
            .ok_or("the snapshot does not say where it ends")?;
        let (index, term) = head.split_at(HEAD_BYTES / 2);
        let number = |bytes: &[u8]| u64::from_le_bytes(bytes.try_into().expect("eight bytes"));
        let (last_index, last_term) = (Index(number(index)), Term(number(term)));
        {
            let mut shared = self.shared.lock();
            shared.service = Service::from_bytes(state)?;
            shared.applied = (last_index, last_term);
        }
        self.observer.observe(Event::Restored {
            last_index,
            last_term,
        });
        Ok(())
    }
}
