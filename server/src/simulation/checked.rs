//! Wraps the user's state machine: it takes simulated time, and is compared after each change.
//!
//! A command is `work MICROSECONDS NAME PADDING`, and then perhaps a newline and the user's bytes.
//! The padding makes entries span sectors, so that power cuts can tear them. Answers, snapshots and
//! checkpoints begin with the index of the user's last command.

use std::cell::{Cell, RefCell};
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use afterimage_disk::panics::caught;
use afterimage_madsim::{NodeDisk, Stats, spend};

use super::Fs;
use super::dice::{Dice, Stream};
use super::machine_faults::{self, FLAW, FLAW_KEY, Method, POISON};
use super::monitor::{Monitor, Seen};
use super::overload::{BUSY_KEY, CALL_TIME};
use super::replicas::{Reading, Readings, show};
use super::resources::{Resources, SLOW_CALL, Slow};
use super::service::{Subject, reader};
use super::world::{World, now};
use crate::machine::{Fallible, read_piece};
use crate::{DiskMachine, Index, NodeId, SnapshotSource};

/// Reading it is a slow call.
pub const SLOW_KEY: &str = "slow";
const APPLY_TIME: Duration = Duration::from_micros(200);
/// Larger ones stay outside the server: see `Replicas::pack`.
const ANSWER_BYTES_MAX: usize = 64;
const SNAPSHOT_BYTES_MAX: usize = 1024;

pub struct Checked {
    user: RefCell<Box<dyn Subject>>,
    guard: Guard,
    /// The name, and where its state has come from.
    pub label: String,
    last: Index,
    queries: Vec<(String, Vec<u8>)>,
    restoring: Vec<u8>,
    monitor: Arc<Monitor>,
    resources: Resources,
    has_saved: Cell<bool>,
    /// `None` in a serial replay.
    pub server: Option<NodeId>,
    pub version: u32,
    is_flawed: Cell<bool>,
}

/// Turns a panic of the user's code, or an error that no fault explains, into a failure of the run.
#[derive(Clone)]
struct Guard {
    name: String,
    /// For a `DiskMachine`, with the counts at its open.
    disk: Option<(NodeDisk, Stats)>,
}

impl Guard {
    fn run<T>(
        &self,
        call: &str,
        context: impl Fn() -> String,
        work: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let has_risen = |count: fn(&Stats) -> u64| {
            (self.disk.as_ref()).is_some_and(|(disk, before)| count(&disk.stats()) > count(before))
        };
        let why = match caught(work) {
            Ok(Ok(value)) => return Ok(value),
            // A real process would be dead by now.
            _ if has_risen(|it| it.crash_points) => {
                return Err(io::Error::other("the node has crashed"));
            }
            Ok(Err(error))
                if has_risen(|it| it.sync_errors + it.io_errors + it.full_disk_errors) =>
            {
                return Err(error);
            }
            Ok(Err(error)) => format!("it returned the error: {error}"),
            Err(panic) => panic,
        };
        panic!("{call} fails {}, on {}: {why}", context(), self.name);
    }
}

pub fn split_index(bytes: &[u8]) -> Option<(Index, &[u8])> {
    let (index, rest) = bytes.split_first_chunk()?;
    Some((Index(u64::from_le_bytes(*index)), rest))
}

fn after_index(index: Index, bytes: &[u8]) -> Vec<u8> {
    [&index.0.to_le_bytes(), bytes].concat()
}

impl Checked {
    pub fn open(
        world: &World,
        name: String,
        resources: Resources,
        fs: Arc<dyn Fs>,
    ) -> io::Result<Self> {
        let disk = world
            .service
            .is_durable
            .then(|| NodeDisk::of(madsim::plugin::node()));
        let guard = Guard {
            name: name.clone(),
            disk: disk.map(|disk| (disk.clone(), disk.stats())),
        };
        let user = guard.run(
            "the state machine",
            || "to open".to_owned(),
            || (world.service.open)(fs),
        )?;
        let describe = |query: &Vec<u8>| {
            (
                format!("the answer to the query {}", show(query)),
                query.clone(),
            )
        };
        let checked = Checked {
            user: RefCell::new(user),
            guard,
            label: name,
            last: Index(0),
            queries: world.sample_queries.iter().map(describe).collect(),
            restoring: Vec::new(),
            monitor: world.monitor.clone(),
            resources,
            has_saved: Cell::new(false),
            server: None,
            version: 0,
            is_flawed: Cell::new(false),
        };
        if !world.service.is_durable {
            checked.compare("replicas differ", None)?;
        }
        Ok(checked)
    }

    fn suffer(&self, method: Method) {
        if self
            .server
            .is_some_and(|id| machine_faults::strike(&self.monitor, id, method))
        {
            self.take_flaw(FLAW);
        }
    }

    fn flaw(&self) -> &'static [u8] {
        if self.is_flawed.get() { FLAW } else { &[] }
    }

    /// The state is now as flawed as this data. Returns the rest of it.
    fn take_flaw<'a>(&self, data: &'a [u8]) -> &'a [u8] {
        let rest = data.strip_prefix(FLAW);
        self.is_flawed.set(rest.is_some());
        self.monitor.state().flawed.extend(rest.and(self.server));
        rest.unwrap_or(data)
    }

    /// What a snapshot or a checkpoint begins with.
    fn stamped(&self, bytes: &[u8]) -> Vec<u8> {
        [self.flaw(), &after_index(self.last, bytes)].concat()
    }

    fn spend(&self, time: Duration) {
        let is_overdue =
            time >= SLOW_CALL && self.resources.slow.is_some() && !self.resources.is_patient;
        if let Some(id) = self.server.filter(|_| is_overdue) {
            self.monitor.state().health.member(id).process.overdue_until = now() + time;
        }
        spend(time);
    }

    fn place(&self) -> String {
        self.monitor.state().replicas.place(self.last)
    }

    fn call<T>(
        &self,
        name: &str,
        work: impl FnOnce(&mut dyn DiskMachine) -> io::Result<T>,
    ) -> io::Result<T> {
        self.guard.run(
            name,
            || self.place(),
            || work(self.user.borrow_mut().machine()),
        )
    }

    fn compare(&self, failure: &str, answer: Option<&[u8]>) -> io::Result<()> {
        let views = self.guard.run(
            "an invariant",
            || self.place(),
            || Ok(self.user.borrow().inspect()),
        )?;
        let mut readings = Readings::from_iter(
            views
                .into_iter()
                .map(|view| ("the state".to_owned(), Reading::View(view))),
        );
        for (what, query) in &self.queries {
            readings.push((what.clone(), Reading::Answer(self.ask(query)?)));
        }
        readings.extend(
            answer.map(|answer| ("its answer".to_owned(), Reading::Answer(answer.to_vec()))),
        );
        let compared = self
            .monitor
            .state()
            .replicas
            .compare(self.last, &self.label, readings);
        if let Err(difference) = compared {
            panic!("{failure} {difference}");
        }
        Ok(())
    }

    pub fn execute(&mut self, index: Index, command: &[u8]) -> io::Result<Vec<u8>> {
        let context = || format!("at entry {index}, the command {}", show(command));
        let answer = self.guard.run("`apply`", context, || {
            self.user.get_mut().machine().apply(index, command)
        })?;
        self.last = index;
        self.monitor
            .state()
            .replicas
            .commands
            .insert(index, command.to_vec());
        self.compare("replicas differ", Some(&answer))?;
        Ok(answer)
    }

    pub fn ask(&self, query: &[u8]) -> io::Result<Vec<u8>> {
        let context = || format!("{}, for {}", self.place(), show(query));
        self.guard.run("`query`", context, || {
            self.user.borrow_mut().machine().query(query)
        })
    }

    fn answer(&self, answer: &[u8]) -> Vec<u8> {
        assert!(
            answer.len() <= crate::ANSWER_BYTES_MAX,
            "an answer is too large to send {}",
            self.place()
        );
        after_index(
            self.last,
            &self.monitor.state().replicas.pack(answer, ANSWER_BYTES_MAX),
        )
    }
}

impl DiskMachine for Checked {
    fn applied(&mut self) -> io::Result<(Index, Vec<u8>)> {
        let (applied, stored) = self.guard.run(
            "`applied`",
            || "at a start".to_owned(),
            || self.user.get_mut().machine().applied(),
        )?;
        let Some((last, checkpoint)) = split_index(self.take_flaw(&stored)) else {
            return Ok((applied, stored));
        };
        // Otherwise the server does not use the data.
        if applied <= last {
            (self.last, self.label) = (
                last,
                format!("{} (reopened after entry {last})", self.guard.name),
            );
            self.compare("the data on disk is not that of its checkpoint", None)?;
        }
        Ok((applied, checkpoint.to_vec()))
    }

    fn apply(&mut self, index: Index, command: &[u8]) -> io::Result<Vec<u8>> {
        let rest = command
            .strip_prefix(b"work ")
            .expect("no client has sent this");
        let mut words = rest.splitn(3, |byte| *byte == b' ');
        let [time_us, name] = [(); 2].map(|()| str::from_utf8(words.next().unwrap()).unwrap());
        let slowness = self.resources.slow.map_or(Duration::ZERO, |_| APPLY_TIME);
        if name == POISON {
            machine_faults::panic();
        }
        self.suffer(Method::Apply);
        self.spend(slowness + Duration::from_micros(time_us.parse().unwrap()));
        self.monitor.applied(index, name);
        let mut rest = words.next().unwrap();
        io::BufRead::skip_until(&mut rest, b'\n')?;
        if rest.is_empty() {
            return Ok(Vec::new());
        }
        let command = self.monitor.state().replicas.unpack(rest);
        let answer = self.execute(index, &command)?;
        Ok(self.answer(&answer))
    }

    fn query(&self, request: &[u8]) -> io::Result<Vec<u8>> {
        self.suffer(Method::Query);
        match str::from_utf8(request) {
            Ok(SLOW_KEY) => {
                self.monitor.state().slow_queries += 1;
                self.spend(SLOW_CALL);
            }
            Ok(BUSY_KEY) => spend(CALL_TIME),
            Ok(POISON) => machine_faults::panic(),
            Ok(FLAW_KEY) => return Ok(self.flaw().to_vec()),
            _ => {}
        }
        let Some(packed) = request.strip_prefix(b"\n") else {
            return Ok(Vec::new());
        };
        let query = self.monitor.state().replicas.unpack(packed);
        Ok(self.answer(&self.ask(&query)?))
    }

    fn commit(&mut self, checkpoint: &[u8]) -> io::Result<()> {
        self.suffer(Method::Other);
        self.call("`commit`", |user| user.commit(&self.stamped(checkpoint)))
    }

    fn snapshot(&self) -> io::Result<Box<dyn Read + Send>> {
        self.suffer(Method::Other);
        // Only the first: snapshots are so frequent here that no time would be left for calls.
        if self.resources.slow == Some(Slow::Snapshot)
            && self.last > Index(0)
            && !self.has_saved.replace(true)
        {
            self.spend(SLOW_CALL);
            self.monitor.count(Seen::SlowSnapshot);
        }
        let mut frozen = self.call("`snapshot`", |user| user.snapshot())?;
        let (guard, monitor, last) = (self.guard.clone(), self.monitor.clone(), self.last);
        let front = io::Cursor::new(self.stamped(&vec![b'#'; self.resources.ballast_bytes]));
        // It is read as late as the server would, which shows a view that is not frozen.
        let rest = Fallible(move |out: &mut Vec<u8>, _| {
            let mut bytes = Vec::new();
            guard.run(
                "reading a snapshot",
                || monitor.state().replicas.place(last),
                || frozen.read_to_end(&mut bytes),
            )?;
            out.extend(monitor.state().replicas.pack(&bytes, SNAPSHOT_BYTES_MAX));
            Ok(false)
        });
        Ok(Box::new(front.chain(reader(Box::new(rest)))))
    }

    /// Without the user's bytes, which need not be canonical: `compare` checks that state.
    fn canonical_snapshot(&self) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(io::Cursor::new(
            self.stamped(&self.version.to_le_bytes()),
        )))
    }

    fn reset(&mut self) -> io::Result<()> {
        self.call("`reset`", |user| user.reset())?;
        self.restoring.clear();
        (self.last, self.label) = (Index(0), format!("{} (reset)", self.guard.name));
        // A plain one may keep its state until the restore replaces it.
        if self.guard.disk.is_some() {
            self.is_flawed.set(false);
            self.compare("replicas differ", None)?;
        }
        Ok(())
    }

    fn restore(&mut self, piece: &[u8]) -> io::Result<()> {
        self.restoring.extend(piece);
        Ok(())
    }

    fn restored(&mut self) -> io::Result<()> {
        if self.resources.slow == Some(Slow::Restore) {
            self.spend(SLOW_CALL);
            self.monitor.count(Seen::SlowRestore);
        }
        let (last, rest) =
            split_index(self.take_flaw(&self.restoring)).expect("a snapshot is cut off");
        let packed = rest
            .strip_prefix(&*vec![b'#'; self.resources.ballast_bytes])
            .expect("the ballast is damaged");
        let bytes = self.monitor.state().replicas.unpack(packed);
        (self.last, self.label) = (
            last,
            format!("{} (restored after entry {last})", self.guard.name),
        );
        let (mut rest, mut dice) = (&bytes[..], Dice::new(Stream::Pieces, last.0));
        while !rest.is_empty() {
            let piece = rest
                .split_off(..=dice.draw(0..rest.len() as u64) as usize)
                .unwrap();
            self.call("`restore`", |user| user.restore(piece))?;
        }
        self.call("`restored`", |user| user.restored())?;
        self.compare("a snapshot does not restore the state", None)
    }
}

/// For a state machine without files, whose `Guard` lets no error pass.
pub struct Infallible(pub Checked);

impl crate::StateMachine for Infallible {
    fn apply(&mut self, index: Index, command: &[u8]) -> Vec<u8> {
        self.0.apply(index, command).unwrap()
    }
    fn query(&self, request: &[u8]) -> Vec<u8> {
        self.0.query(request).unwrap()
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        let mut frozen = self.0.snapshot().unwrap();
        Box::new(Fallible(move |out: &mut Vec<u8>, max| {
            read_piece(&mut frozen, out, max)
        }))
    }
    fn canonical_snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(io::Cursor::new(
            self.0.stamped(&self.0.version.to_le_bytes()),
        ))
    }
    fn reset(&mut self) {
        self.0.reset().unwrap();
    }
    fn restore(&mut self, piece: &[u8]) {
        self.0.restore(piece).unwrap();
    }
    fn restored(&mut self) -> Result<(), String> {
        self.0.restored().map_err(|error| error.to_string())
    }
}
