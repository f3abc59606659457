//! Lets the test binary be the nodes and the clients.
//!
//! Each simulated machine runs the binary with the name of the test, and with a role in a variable. The test then
//! builds its `Cluster` once more, and `run` plays the role instead of simulating. That is right only if both
//! processes reach the same cluster, which two checks here ensure as far as they can.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::panic::Location;
use std::path::PathBuf;
use std::process::{self, ExitCode};
use std::sync::atomic::{AtomicU64, Ordering};
use std::{env, io, thread};

use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;
use xxhash_rust::xxh3::xxh3_64;

use crate::node::Node;
use crate::panics;

/// Such as `2 of 0123456789abcdef`: a node's number or `client`, and the hash of the cluster's source lines.
pub const ROLE: &str = "AFTERIMAGE_ROLE";
/// The filter of `tracing`. A machine stops at the test's first `run`, so a later setting reaches it only this way.
pub const TRACING: &str = "AFTERIMAGE_TRACING";
pub const CLIENT: &str = "client";
/// The usual limit of a main thread. That of a test is smaller.
const STACK_BYTES: usize = 8 << 20;
const PANIC_STATUS: i32 = 101;

/// A process runs only one of these. It gets its own node, or for a client any node.
type Main<'a> = Cell<Option<Box<dyn FnOnce(Node) -> ExitCode + Send + 'a>>>;

pub enum NodeProgram<'a> {
    Closure(Main<'a>),
    Command(Vec<String>),
}

pub struct NodeGroup<'a> {
    pub count: usize,
    pub program: NodeProgram<'a>,
}

#[derive(Default)]
pub struct Programs<'a> {
    pub groups: Vec<NodeGroup<'a>>,
    /// The client of a model, or a script.
    client: Option<Main<'a>>,
    /// Where the test has added each program.
    lines: Vec<&'static Location<'static>>,
    /// Unique within this process, and new after each change.
    identity: u64,
}

impl<'a> Programs<'a> {
    #[track_caller]
    pub fn add_nodes(&mut self, count: usize, program: NodeProgram<'a>) {
        self.groups.push(NodeGroup { count, program });
        self.note_change();
    }

    #[track_caller]
    pub fn set_client(&mut self, main: impl FnOnce(Node) -> ExitCode + Send + 'a) {
        assert!(
            self.client.is_none(),
            "a cluster has one client or one script; move this one into a test of its own"
        );
        self.client = Some(Cell::new(Some(Box::new(main))));
        self.note_change();
    }

    pub fn has_client(&self) -> bool {
        self.client.is_some()
    }

    #[track_caller]
    fn note_change(&mut self) {
        static CHANGES: AtomicU64 = AtomicU64::new(0);
        self.identity = CHANGES.fetch_add(1, Ordering::Relaxed);
        self.lines.push(Location::caller());
    }

    /// The value of [`ROLE`] for the machines that play `part`.
    pub fn role(&self, part: &str) -> String {
        let lines = format!("{:?}", self.lines);
        format!("{part} of {:016x}", xxh3_64(lines.as_bytes()))
    }

    /// The machines of a second cluster would stop at the first, and test its code instead.
    #[track_caller]
    pub fn require_only_cluster_of_test(&self) {
        thread_local! {
            static FIRST: Cell<Option<u64>> = const { Cell::new(None) };
        }
        let first = FIRST.get().unwrap_or(self.identity);
        FIRST.set(Some(first));
        assert!(
            first == self.identity,
            "a test can run only one `Cluster`, because its nodes run the test again up to the \
             first `run`. Move this cluster into a test of its own."
        );
    }

    /// Returns only in the process that simulates.
    pub fn play_role_if_given(&self) {
        let Some(role) = env::var_os(ROLE) else {
            return;
        };
        let Some((node, main)) = self.find(&role) else {
            eprintln!(
                "the test has built another `Cluster` on this machine than on the host. What precedes \
                 `run` must not depend on the host's variables: pass them on with `Cluster::env`."
            );
            process::exit(1);
        };
        let main = main.take().expect("a process plays one role");
        panics::report_all();
        if let Ok(filter) = env::var(TRACING) {
            log_to_standard_error(filter.parse().expect("the host has parsed it"));
        }
        // A thread of its own is outside of any runtime that the test has entered.
        let builder = thread::Builder::new().name("main".to_owned());
        let status = thread::scope(|scope| {
            let playing = (builder.stack_size(STACK_BYTES)).spawn_scoped(scope, move || main(node));
            match playing.expect("the machine starts a thread").join() {
                Ok(code) => i32::from(code != ExitCode::SUCCESS),
                Err(_) => PANIC_STATUS,
            }
        });
        process::exit(status);
    }

    fn find(&self, role: &OsStr) -> Option<(Node, &Main<'a>)> {
        let of_nodes =
            (self.groups.iter()).flat_map(|group| std::iter::repeat_n(&group.program, group.count));
        let mut nodes = Node::all_of(u8::try_from(of_nodes.clone().count()).ok()?).zip(of_nodes);
        if *role == *self.role(CLIENT) {
            return Some((nodes.next()?.0, self.client.as_ref()?));
        }
        match nodes.find(|(node, _)| *role == *self.role(&node.id().to_string()))? {
            (node, NodeProgram::Closure(main)) => Some((node, main)),
            (_, NodeProgram::Command(_)) => None,
        }
    }
}

/// A reason why a pass may prove nothing.
pub struct Doubt {
    pub fact: String,
    pub remedy: &'static str,
}

/// Says for each program of the cluster why a panic in it could stay unseen, if one could.
pub fn hidden_panics(cluster: &afterimage_cluster::Cluster) -> Vec<Doubt> {
    let binaries = (cluster.file.commands.iter()).filter(|command| !command.env.contains_key(ROLE));
    let paths = binaries.flat_map(|command| {
        let named = command.named_paths(&cluster.source.dir).into_iter();
        // An argument such as `node` is only by chance the name of a program on the PATH.
        let meant = named.filter(|(word, _)| *word == command.args[0] || word.contains('/'));
        meant.map(|(_, path)| path)
    });
    let doubt = |path: PathBuf| {
        let file = path.display();
        let fact = match panics::may_set_hook(&path) {
            Ok(false) => return None,
            Ok(true) => format!(
                "{file} can set a panic hook, which could hide the panic of a task or a thread"
            ),
            Err(why) => format!("cannot see whether {file} sets a panic hook ({why})"),
        };
        let remedy = "run its `main` with `nodes`, or call `trust_panic_hooks` if the hook calls the standard one";
        Some(Doubt { fact, remedy })
    };
    let files = BTreeSet::from_iter(paths.filter(|path| path.is_file()));
    let of_test = cfg!(target_feature = "crt-static").then(|| Doubt {
        fact: "a panic hook could hide a panic in a test that is linked statically".to_owned(),
        remedy: "link it dynamically, or call `trust_panic_hooks` if each hook calls the standard one",
    });
    files.into_iter().filter_map(doubt).chain(of_test).collect()
}

/// The trace has the time of each line.
fn log_to_standard_error(filter: Targets) {
    let lines = tracing_subscriber::fmt::layer().without_time();
    let lines = lines.with_ansi(false).with_writer(io::stderr);
    // This fails only if the test has installed a subscriber of its own, which then stays.
    let _ = (tracing_subscriber::registry().with(lines).with(filter)).try_init();
}

/// The name of the running test. Both `cargo test` and nextest give it to the test's thread.
#[track_caller]
pub fn test_name() -> String {
    let thread = thread::current();
    let Some(name) = thread.name().filter(|name| *name != "main") else {
        panic!(
            "call `run` on the thread of a #[test], because the nodes run that test again by its name"
        );
    };
    name.to_owned()
}

/// The command with which a machine runs this test again.
pub fn command_of_test(name: &str) -> io::Result<Vec<String>> {
    let binary = env::current_exe()?.to_string_lossy().into_owned();
    let options = [
        "--exact",
        "--include-ignored",
        "--nocapture",
        "--quiet",
        "--test-threads=1",
    ];
    let words = [&*binary, name].into_iter().chain(options);
    Ok(words.map(str::to_owned).collect())
}
