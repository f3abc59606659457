//! The threads of a server, which alone touch the disk and the state machine. Those in `background`
//! and `digest` have one job each. Three more share three duties, each with at most one thread at a
//! time (see `lanes`):
//!
//! - `log` takes what needs a sync: commands, and a leader's entries. It proposes all that has
//!   queued up as one batch, which goes to the followers at once, and then writes and syncs it.
//! - `control` takes all else, so that heartbeats and acknowledgements wait for no sync.
//! - `run_machine` borrows the state machine from the node, so that nothing else waits for it.
//!
//! None holds the core's lock while it reads or changes a file.

mod background;
mod digest;
mod identity;
mod inbox;
mod lanes;
mod machine;
mod marks;
mod open;
pub mod outvoted;
mod repair;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use afterimage_engine::node::{Loan, Task};
use afterimage_engine::store::{Store, Writer};
use afterimage_engine::{Job, Step};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

pub use self::inbox::{Inbox, Queues, Work};
pub use self::open::{Parts, open};
pub use self::repair::Running;

use self::inbox::Queued;
use self::lanes::Kind;
use self::marks::MarkFiles;
use self::open::Starting;
use crate::core::{Core, Queries};
use crate::machine::Machine;
use crate::net::Shared;
use crate::{Error, lock, rt};

/// The result of a thread.
pub struct Thread<T>(oneshot::Receiver<Result<T, Error>>);

impl<T: Send + 'static> Thread<T> {
    pub fn spawn(
        name: &str,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<Self, Error> {
        let (sender, receiver) = oneshot::channel();
        // The work is dropped before its result is sent, and with it its hold on the directory.
        let report = async move {
            let result = work.await;
            drop(sender.send(result));
        };
        rt::spawn_thread(name, report).map_err(Error::io("start a thread"))?;
        Ok(Thread(receiver))
    }

    pub async fn join(self) -> Result<T, Error> {
        self.0.await.unwrap_or(Err(Error::Panicked))
    }
}

/// Runs file operations that belong to no running node, apart from the runtime.
pub async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    Thread::spawn("raft-files", rt::blocking(work))?
        .join()
        .await
}

/// What the threads share.
pub struct Workers {
    shared: Arc<Shared>,
    /// Ends the threads, also without ending the server: see `repair`.
    stop: CancellationToken,
    core: rt::Lock<Core>,
    store: Store,
    queries: Arc<Mutex<Queries>>,
    queues: Queues,
    /// `None` while a thread writes, and after an error.
    writer: Mutex<Option<Writer>>,
    starting: Mutex<Option<Starting>>,
    /// The state machine, if the node failed while it was lent.
    loan: Mutex<Option<Loan<Machine>>>,
    due: Arc<Due>,
}

/// The work that the core has left for the threads.
#[derive(Default)]
struct Due {
    /// The state machine has work, and is not lent.
    machine: AtomicBool,
    /// A snapshot that the background thread is to save.
    save: Mutex<Option<Job<afterimage_engine::Result<bool>>>>,
    /// A leader's snapshot has work for the background thread.
    install: AtomicBool,
    background: Notify,
    upkeep: Notify,
    reads: Notify,
}

impl Due {
    /// Runs `act` on the core, then sends its output and notes the work that it has left.
    fn after<T>(
        &self,
        core: &mut Core,
        act: impl FnOnce(&mut Core) -> afterimage_engine::Result<T>,
    ) -> Result<T, Error> {
        if core.has_failed {
            return Err(Error::Stopped);
        }
        let result = act(core).and_then(|value| core.flush().map(|()| value));
        // A node that has returned an error must not be used again, by any thread.
        core.has_failed = result.is_err();
        let value = result?;
        if let Some(save) = core.node.begin_save() {
            *lock(&self.save) = Some(save);
            self.background.notify_one();
        }
        let may_install = core.node.has_work(Task::Install);
        if !self.install.swap(may_install, Relaxed) && may_install {
            self.background.notify_one();
        }
        if core.node.has_read_work() {
            self.reads.notify_one();
        }
        self.machine.store(core.has_machine_work(), Relaxed);
        Ok(value)
    }
}

impl Workers {
    /// Starts the threads. When one ends, all do.
    fn start(
        core: Core,
        shared: Arc<Shared>,
        queues: Queues,
        starting: Option<Starting>,
        marks: MarkFiles,
    ) -> Result<Running, Error> {
        let store = core.node.store().clone();
        let workers = Arc::new(Workers {
            stop: shared.stop.child_token(),
            shared,
            queries: core.queries.clone(),
            core: rt::Lock::new(core),
            writer: Mutex::new(Some(store.writer())),
            store,
            queues,
            starting: Mutex::new(starting),
            loan: Mutex::default(),
            due: Arc::default(),
        });
        // A snapshot may wait to be restored.
        workers.shared.inbox.wake_control();
        let mut threads = vec![
            workers.spawn("raft-1", workers.clone().work())?,
            workers.spawn("raft-2", workers.clone().work())?,
            workers.spawn("raft-3", workers.clone().work())?,
            workers.spawn("raft-background", background::run(workers.clone(), marks))?,
            workers.spawn("raft-upkeep", background::keep_up(workers.clone()))?,
            workers.spawn("raft-reads", background::read(workers.clone()))?,
        ];
        if workers.shared.config.compare_every.is_some() {
            threads.push(workers.spawn("raft-digest", digest::run(workers.clone()))?);
        }
        Ok(Running { workers, threads })
    }

    fn spawn(
        &self,
        name: &str,
        work: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) -> Result<Thread<()>, Error> {
        let (stop, stop_server) = (self.stop.clone(), self.shared.stop.clone().drop_guard());
        Thread::spawn(name, async move {
            let result = work.await;
            stop.cancel();
            // Otherwise the server stops at once, although another thread may hang on the disk.
            if matches!(&result, Ok(()) | Err(Error::Stopped))
                || matches!(&result, Err(Error::Store(error)) if error.is_damage())
            {
                stop_server.disarm();
            }
            result
        })
    }

    async fn with_core<T>(
        &self,
        act: impl FnOnce(&mut Core) -> afterimage_engine::Result<T>,
    ) -> Result<T, Error> {
        let result = self
            .core
            .compute(|core| rt::without_reads(|| self.due.after(core, act)))
            .await;
        result.unwrap_or(Err(Error::Panicked))
    }

    async fn work(self: Arc<Self>) -> Result<(), Error> {
        let (lanes, stop) = (&self.queues.0, &self.stop);
        let mut batch = Vec::new();
        while let Some(lane) = stop.run_until_cancelled(lanes.take()).await {
            while !stop.is_cancelled() {
                lanes.fill(lane, &mut batch);
                match lane {
                    _ if batch.is_empty() => break,
                    Kind::Log => self.log(&mut batch).await?,
                    Kind::Control => self.control(&mut batch).await?,
                }
                if self.due.machine.load(Relaxed) {
                    break;
                }
            }
            lanes.park(lane);
            self.run_machine().await?;
        }
        // This writes what was submitted, and so leaves no torn tail.
        self.write().await.map(drop)
    }

    async fn log(&self, batch: &mut Vec<Queued>) -> Result<(), Error> {
        self.with_core(|core| batch.drain(..).try_for_each(|(work, _)| core.take(work)))
            .await?;
        let began = rt::now();
        let persisted = self.store.persisted();
        let has_more = self.write().await?;
        if self.store.persisted() > persisted {
            let counters = &self.shared.counters;
            counters.log_syncs.add(1);
            counters.log_sync_us.add(began.elapsed().as_micros() as u64);
            self.shared.telemetry.log_sync.record(began.elapsed());
            self.with_core(|core| core.node.handle_persisted()).await?;
        }
        if has_more {
            self.shared.inbox.wake_log();
        }
        Ok(())
    }

    /// Writes until something has become durable. Returns whether the writer can go on at once. On
    /// a full disk it can't, and the next tick wakes it.
    async fn write(&self) -> Result<bool, Error> {
        let Some(mut writer) = lock(&self.writer).take() else {
            return Ok(false);
        };
        let persisted = self.store.persisted();
        let mut step = Step::Ran;
        while step == Step::Ran && writer.has_work() && self.store.persisted() == persisted {
            (writer, step) = run_step(writer, Writer::step).await?;
        }
        let has_more = step != Step::Stalled && writer.has_work();
        *lock(&self.writer) = Some(writer);
        Ok(has_more)
    }

    async fn control(&self, batch: &mut Vec<Queued>) -> Result<(), Error> {
        let has_ticked = batch.iter().any(|(work, _)| matches!(work, Work::Tick(_)));
        let is_outvoted = has_ticked && self.shared.comparisons.trust().is_outvoted();
        self.with_core(|core| {
            // The log's thread may hang in a sync. The callers behind it are sent on to the new
            // leader from here, and a full queue does not block the heartbeats on its socket.
            if core.node.is_disk_stalled() {
                self.queues.0.fill(Kind::Log, batch);
            }
            if is_outvoted {
                core.node.step_down()?;
                self.stop.cancel();
            }
            if core.must_reopen() {
                self.stop.cancel();
            }
            batch.drain(..).try_for_each(|(work, _)| core.take(work))
        })
        .await?;
        if is_outvoted {
            // Already now, because the node is not closed while a thread hangs.
            outvoted::mark(&self.shared).await?;
        }
        let status = self.store.status();
        if status.is_poisoned {
            return Err(afterimage_engine::Error::Poisoned.into());
        }
        if (status.queued > 0 && !status.is_stalled) || (status.is_stalled && has_ticked) {
            self.shared.inbox.wake_log();
        }
        if has_ticked {
            self.due.background.notify_one();
            self.due.upkeep.notify_one();
        }
        Ok(())
    }
}

/// Runs one step of a task of the store: at most one file operation.
async fn run_step<T: Send + 'static>(
    mut task: T,
    step: fn(&mut T) -> afterimage_engine::Result<Step>,
) -> Result<(T, Step), Error> {
    Ok(rt::blocking(move || step(&mut task).map(|step| (task, step))).await?)
}
