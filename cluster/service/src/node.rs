//! What a node's program and its clients know about the simulated machines, and how that program is run.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{ExitCode, Termination};

use afterimage_cluster::{DEFAULT_DATA_DIR, GuestRole, NODES_MAX};

const HOSTS: [&str; NODES_MAX] = ["n1", "n2", "n3", "n4", "n5", "n6", "n7"];

/// One simulated machine of the service. Each has its own address, so all can listen on the same port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Node {
    id: u8,
    count: u8,
}

impl Node {
    pub(crate) fn all_of(count: u8) -> impl Iterator<Item = Node> {
        (1..=count).map(move |id| Node { id, count })
    }

    pub(crate) fn number(self) -> u8 {
        self.id
    }

    /// Its number, from 1 on.
    pub fn id(self) -> u64 {
        self.id.into()
    }

    /// Its name, such as `n2`, which each machine can resolve.
    pub fn host(self) -> &'static str {
        HOSTS[usize::from(self.id) - 1]
    }

    /// Its address, such as 10.0.0.2.
    pub fn address(self) -> Ipv4Addr {
        GuestRole::Node(self.id).address()
    }

    /// The directory on its simulated disk, which is empty at the first start.
    pub fn dir(self) -> &'static Path {
        Path::new(DEFAULT_DATA_DIR)
    }

    /// All nodes of the cluster, including this one.
    pub fn all(self) -> impl Iterator<Item = Node> {
        Node::all_of(self.count)
    }

    /// The other nodes of the cluster.
    pub fn peers(self) -> impl Iterator<Item = Node> {
        self.all().filter(move |other| *other != self)
    }
}

/// Code that runs without a runtime. This type and the next only keep implementations from overlapping.
pub struct Blocking;
/// Code that runs on tokio.
pub struct Async;

/// What the closure of a node returns.
#[diagnostic::on_unimplemented(
    message = "the closure of a node cannot return `{Self}`",
    note = "return what `main` may return, such as `()` or `Result<(), E>`, or a future of that"
)]
pub trait NodeResult<Style> {
    fn run(start: impl FnOnce() -> Self) -> ExitCode;
}

impl<T: Termination> NodeResult<Blocking> for T {
    fn run(start: impl FnOnce() -> Self) -> ExitCode {
        start().report()
    }
}

impl<F: IntoFuture<Output: Termination>> NodeResult<Async> for F {
    /// On the runtime that `#[tokio::main]` would build.
    fn run(start: impl FnOnce() -> Self) -> ExitCode {
        let runtime = tokio::runtime::Runtime::new().expect("tokio's runtime starts");
        runtime.block_on(async { start().await }).report()
    }
}
