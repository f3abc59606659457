//! What the user has given to a `Simulation`, without its type. Both kinds of state machines look
//! like a `DiskMachine` from here on.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::sync::Arc;

use super::replicas::View;
use super::{Call, Dice, Fs};
use crate::{DiskMachine, Index, SnapshotSource, StateMachine};

pub type Open<M> = Arc<dyn Fn(Arc<dyn Fs>) -> io::Result<M> + Send + Sync>;
pub type Generator = Arc<dyn Fn(&mut Dice) -> Vec<u8> + Send + Sync>;
pub type Check<T, R = ()> = Arc<dyn Fn(&T) -> R + Send + Sync>;

#[derive(Clone)]
pub struct Service {
    pub open: Open<Box<dyn Subject>>,
    pub is_durable: bool,
    pub commands: Generator,
    pub queries: Generator,
    pub history_checks: Vec<Check<[Call]>>,
}

pub struct Inspection<M> {
    pub invariants: Vec<Check<M>>,
    pub views: Vec<Check<M, Box<dyn View>>>,
}

impl<M> Clone for Inspection<M> {
    fn clone(&self) -> Self {
        Inspection {
            invariants: self.invariants.clone(),
            views: self.views.clone(),
        }
    }
}

impl<M> Inspection<M> {
    fn run(&self, machine: &M) -> Vec<Box<dyn View>> {
        for check in &self.invariants {
            check(machine);
        }
        self.views.iter().map(|view| view(machine)).collect()
    }
}

pub trait Subject: Send {
    fn machine(&mut self) -> &mut dyn DiskMachine;
    /// Checks the invariants, and returns the views.
    fn inspect(&self) -> Vec<Box<dyn View>>;
}

pub fn durable<M: DiskMachine>(machine: M, inspection: Inspection<M>) -> Box<dyn Subject> {
    Box::new((machine, inspection))
}

impl<M: DiskMachine> Subject for (M, Inspection<M>) {
    fn machine(&mut self) -> &mut dyn DiskMachine {
        &mut self.0
    }
    fn inspect(&self) -> Vec<Box<dyn View>> {
        self.1.run(&self.0)
    }
}

pub fn plain<M: StateMachine>(machine: M, inspection: Inspection<M>) -> Box<dyn Subject> {
    Box::new(Plain(machine, inspection))
}

struct Plain<M>(M, Inspection<M>);

impl<M: StateMachine> Subject for Plain<M> {
    fn machine(&mut self) -> &mut dyn DiskMachine {
        self
    }
    fn inspect(&self) -> Vec<Box<dyn View>> {
        self.1.run(&self.0)
    }
}

impl<M: StateMachine> DiskMachine for Plain<M> {
    fn applied(&mut self) -> io::Result<(Index, Vec<u8>)> {
        Ok(Default::default())
    }
    fn apply(&mut self, index: Index, command: &[u8]) -> io::Result<Vec<u8>> {
        Ok(self.0.apply(index, command))
    }
    fn query(&self, request: &[u8]) -> io::Result<Vec<u8>> {
        Ok(self.0.query(request))
    }
    fn commit(&mut self, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
    fn snapshot(&self) -> io::Result<Box<dyn Read + Send>> {
        Ok(reader(self.0.snapshot()))
    }
    fn reset(&mut self) -> io::Result<()> {
        self.0.reset();
        Ok(())
    }
    fn restore(&mut self, piece: &[u8]) -> io::Result<()> {
        self.0.restore(piece);
        Ok(())
    }
    fn restored(&mut self) -> io::Result<()> {
        self.0.restored().map_err(io::Error::other)
    }
}

pub fn reader(source: Box<dyn SnapshotSource>) -> Box<dyn Read + Send> {
    Box::new(SourceReader(Some(source), VecDeque::new()))
}

/// The source until it has ended, and what it has given beyond the last read.
struct SourceReader(Option<Box<dyn SnapshotSource>>, VecDeque<u8>);

impl Read for SourceReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.1.is_empty()
            && let Some(source) = &mut self.0
        {
            let mut piece = Vec::new();
            if !source.try_read(&mut piece, out.len().max(1))? {
                self.0 = None;
            }
            self.1 = piece.into();
        }
        self.1.read(out)
    }
}
