//! Runs a test's own code on a client machine, and passes its orders on to the simulator.

use std::error::Error;
use std::fs::File;
use std::io::{self, Write};
use std::panic::Location;
use std::sync::{Mutex, PoisonError};
use std::{fmt, iter};

use afterimage_cluster::ScriptOrder;

use crate::adapter::take_standard_output;
use crate::node::{Async, Blocking, Node};

/// What the closure of [`Cluster::script`](crate::Cluster::script) gets: the nodes, and the means to cause faults.
///
/// A fault takes effect at once, and lasts until the script ends it. The methods block, also in `async` code, but
/// only [`restart`](Script::restart) takes simulated time.
#[derive(Debug, Clone, Copy)]
pub struct Script {
    any_node: Node,
    orders: &'static Mutex<File>,
}

impl Script {
    /// All nodes of the cluster.
    pub fn nodes(self) -> impl Iterator<Item = Node> {
        self.any_node.all()
    }

    /// The node with this number, from 1 on.
    ///
    /// # Panics
    ///
    /// If the cluster has no such node.
    #[track_caller]
    pub fn node(self, id: u64) -> Node {
        let Some(node) = self.nodes().find(|node| node.id() == id) else {
            panic!("the cluster has no node {id}");
        };
        node
    }

    /// Whether the faults of the seed or of the written plan are over. Nodes that were down are then starting.
    pub fn faults_have_ended(self) -> bool {
        self.order(&ScriptOrder::Ask)
    }

    /// Kills the node's processes. Its page cache survives. It stays down until [`restart`](Script::restart).
    pub fn kill(self, node: Node) {
        let node = node.number();
        self.order(&ScriptOrder::Kill { node });
    }

    /// Cuts the node's power. The seed chooses which unsynced changes survive. It stays down until
    /// [`restart`](Script::restart).
    pub fn cut_power(self, node: Node) {
        let node = node.number();
        self.order(&ScriptOrder::CutPower { node });
    }

    /// Starts the node, and first kills it if it runs. Returns once it has opened a port, or has run for 10 s.
    pub fn restart(self, node: Node) {
        let node = node.number();
        self.order(&ScriptOrder::Restart { node });
    }

    /// Drops all packets between these two sets of nodes, as in `partition([node], node.peers())`.
    pub fn partition(
        self,
        one: impl IntoIterator<Item = Node>,
        other: impl IntoIterator<Item = Node>,
    ) {
        self.order(&ScriptOrder::Partition {
            one: one.into_iter().map(Node::number).collect(),
            other: other.into_iter().map(Node::number).collect(),
        });
    }

    /// Drops all packets between the script and this node.
    pub fn disconnect(self, node: Node) {
        let node = node.number();
        self.order(&ScriptOrder::Disconnect { node });
    }

    /// Ends each [`partition`](Script::partition) and [`disconnect`](Script::disconnect). TCP then repeats what was
    /// dropped.
    pub fn heal(self) {
        self.order(&ScriptOrder::Heal);
    }

    /// Returns whether the plan's faults have ended.
    fn order(self, order: &ScriptOrder) -> bool {
        let exchange = || -> io::Result<bool> {
            let mut orders = self.orders.lock().unwrap_or_else(PoisonError::into_inner);
            orders.write_all((serde_json::to_string(order)? + "\n").as_bytes())?;
            let mut answer = String::new();
            io::stdin().read_line(&mut answer)?;
            Ok(serde_json::from_str(&answer)?)
        };
        exchange().expect("the simulator answers each order")
    }

    /// The simulator then stops the machine.
    fn end(self, result: ScriptResult) {
        self.order(&match result {
            Ok(()) => ScriptOrder::Succeed,
            Err(ScriptError { place, message }) => ScriptOrder::Fail {
                place: place.to_string(),
                message,
            },
        });
    }
}

/// What a script and its functions return, so that a failure has the line of its `?`.
pub type ScriptResult<T = ()> = Result<T, ScriptError>;

/// Any error or text, with the place of the `?` or the `into` that has converted it.
pub struct ScriptError {
    place: &'static Location<'static>,
    message: String,
}

impl<E: Into<Box<dyn Error>>> From<E> for ScriptError {
    #[track_caller]
    fn from(error: E) -> Self {
        let error = error.into();
        let causes = iter::successors(Some(&*error), |error| Error::source(*error));
        ScriptError {
            place: Location::caller(),
            message: Vec::from_iter(causes.map(ToString::to_string)).join(": "),
        }
    }
}

impl fmt::Debug for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.message)
    }
}

/// What a script ends with.
pub trait ScriptOutput {
    fn into_result(self) -> ScriptResult;
}

impl ScriptOutput for () {
    fn into_result(self) -> ScriptResult {
        Ok(())
    }
}

impl ScriptOutput for ScriptResult {
    fn into_result(self) -> ScriptResult {
        self
    }
}

/// What the closure of a script returns.
#[diagnostic::on_unimplemented(
    message = "a script cannot return `{Self}`",
    note = "return `()`, a `ScriptResult`, or a future of either; `?` converts other errors"
)]
pub trait ScriptBody<Style> {
    fn run(start: impl FnOnce() -> Self, end: impl FnOnce(ScriptResult));
}

impl<T: ScriptOutput> ScriptBody<Blocking> for T {
    fn run(start: impl FnOnce() -> Self, end: impl FnOnce(ScriptResult)) {
        end(start().into_result());
    }
}

impl<F: IntoFuture<Output: ScriptOutput>> ScriptBody<Async> for F {
    /// It ends before the runtime does, which would wait for each blocking task.
    fn run(start: impl FnOnce() -> Self, end: impl FnOnce(ScriptResult)) {
        let runtime = tokio::runtime::Runtime::new().expect("tokio's runtime starts");
        end(runtime.block_on(async { start().await }).into_result());
    }
}

pub fn play<Style, R: ScriptBody<Style>>(
    any_node: Node,
    body: impl FnOnce(Script) -> R,
) -> io::Result<()> {
    let orders = Box::leak(Box::new(Mutex::new(take_standard_output()?)));
    let script = Script { any_node, orders };
    R::run(|| body(script), |result| script.end(result));
    Ok(())
}
