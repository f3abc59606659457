//! Takes a state machine back to its initial state, after its peers have outvoted it.

use std::io;
use std::sync::Arc;

use super::{Machine, User};
use crate::Error;

const PIECE_BYTES: usize = 64 << 10;

impl Machine {
    /// `reset` may leave the state for `restore` to replace, but a rebuild may have only the log.
    pub fn remember_initial_state(&mut self) -> Result<(), Error> {
        if let User::Plain(machine, initial @ None) = &mut self.user {
            let (mut frozen, bytes) = (machine.snapshot(), initial.insert(Vec::new()));
            while frozen.try_read(bytes, PIECE_BYTES).map_err(failed)? {}
        }
        Ok(())
    }

    /// For a node that was just opened. No later start finds a checkpoint of the old data.
    pub fn discard_state(&mut self) -> Result<(), Error> {
        match &mut self.user {
            User::Plain(machine, Some(initial)) if self.has_state => {
                machine.reset();
                for piece in initial.chunks(PIECE_BYTES) {
                    machine.restore(piece);
                }
                machine
                    .restored()
                    .map_err(io::Error::other)
                    .map_err(failed)?;
            }
            User::Plain(..) => {}
            // The first call after an open resets it.
            User::OnDisk(machine) => drop(machine.call(|_| Ok(()))),
        }
        self.has_state = false;
        self.check()
    }
}

fn failed(error: io::Error) -> Error {
    Error::Machine(Arc::new(error))
}
