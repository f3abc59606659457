//! The tests that need `--cfg madsim`. Run them with `cargo madsim`.
#![cfg(madsim)]

mod crashes;
mod engine;
mod faults;
mod regressions;
mod runner;
mod same_as_tokio;
mod seeded_bugs;
#[path = "../service/mod.rs"]
mod service;
mod shrinking;

use afterimage_madsim::{Error, FailedSeed, NodeDisk, Report};
use madsim::runtime::Handle;
use madsim::task::{JoinHandle, NodeId};

/// A node that runs whatever the test gives it.
struct Node {
    id: NodeId,
    disk: NodeDisk,
}

impl Node {
    fn new() -> Self {
        let id = Handle::current().create_node().build().id();
        let disk = NodeDisk::of(id);
        Node { id, disk }
    }

    fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        Handle::current().get_node(self.id).unwrap().spawn(work)
    }

    async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        self.spawn(work).await.expect("the node is not killed")
    }

    fn kill(&self) {
        Handle::current().kill(self.id);
    }

    fn restart(&self) {
        Handle::current().restart(self.id);
    }

    fn is_down(&self) -> bool {
        Handle::current().is_exit(self.id)
    }
}

#[track_caller]
fn failure(result: Result<Report, Error>) -> FailedSeed {
    match result {
        Err(Error::Failed(failure)) => *failure,
        other => panic!("no seed failed: {other:?}"),
    }
}
