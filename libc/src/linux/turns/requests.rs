//! Finds the code that has asked for a blocking task, since the stack of a task of `tokio::fs` has only tokio's lines.
//!
//! To hand a task over, tokio numbers it, and then wakes or starts a thread. The numbers of a process only grow. So
//! each wake-up draws a number too, and a task belongs to the first wake-up with a greater one.

use std::collections::VecDeque;
use std::sync::Mutex;

use afterimage_disk::recording::own_stack;
use tokio::runtime::{Builder, Handle};
use tokio::task;

use crate::linux::lock;

/// A task that outlasts so many wake-ups has an unknown caller from then on.
const REMEMBERED: usize = 1024;

pub(super) struct Requests {
    /// It is shut down, so a task on it only takes a number. The host's runtime may be borrowed during a wake-up.
    numbers: Handle,
    wake_ups: Mutex<VecDeque<(task::Id, Vec<usize>)>>,
}

impl Requests {
    pub fn new() -> Self {
        let runtime = Builder::new_current_thread().build();
        let runtime = runtime.expect("a runtime without I/O needs nothing of the system");
        let numbers = runtime.handle().clone();
        runtime.shutdown_background();
        Requests {
            numbers,
            wake_ups: Mutex::default(),
        }
    }

    pub fn note_wake_up(&self) {
        let wake_up = (self.numbers.spawn(async {}).id(), own_stack());
        let mut all = lock(&self.wake_ups);
        if all.len() == REMEMBERED {
            all.pop_front();
        }
        all.push_back(wake_up);
    }

    pub fn stack_of(&self, task: task::Id) -> Option<Vec<usize>> {
        let all = lock(&self.wake_ups);
        let first = all.partition_point(|(number, _)| *number < task);
        let may_be_forgotten = first == 0 && all.len() == REMEMBERED;
        let (_, stack) = all.get(first).filter(|_| !may_be_forgotten)?;
        Some(stack.clone())
    }
}
