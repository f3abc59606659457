//! All settings of a node, and its opening.

use std::path::Path;

use crate::error::Result;
use crate::host::Host;
use crate::job::{Job, yield_now};
use crate::store::{Report, Store};

use super::replica::{Replica, Restore};
use super::{Node, NodeConfig, StateMachine};

/// Opens a [`Node`] with settings that a [`NodeConfig`] has no field for. Each is off until its
/// method is called, so a host that knows none of them keeps its behaviour.
#[derive(Debug, Clone)]
pub struct NodeBuilder {
    pub(super) config: NodeConfig,
}

impl NodeBuilder {
    /// The settings of [`Node::open`].
    pub fn new(config: NodeConfig) -> Self {
        NodeBuilder { config }
    }

    /// Like [`Node::open`].
    pub fn open<S: StateMachine>(
        self,
        host: Host,
        dir: &Path,
        machine: S,
    ) -> Job<Result<(Node<S>, Report)>> {
        let dir = dir.to_path_buf();
        Job::new(async move {
            let options = self.config.store.clone();
            let (store, report) = Store::open(host.clone(), &dir, options).await?;
            let mut replica = Replica::new(machine);
            if report.snapshot.is_some() {
                let mut restore = Restore::new();
                while !restore.step(&mut replica, &store)? {
                    yield_now().await;
                }
                host.env.observe(replica.restored_event());
            }
            let node = Node::start(host, self, store, &report, replica)?;
            Ok((node, report))
        })
    }
}
