//! The three threads of a server, which alone touch the disk and the state machine.
//!
//! - `log` takes what needs a sync: commands, and a leader's entries. It proposes all that has
//!   queued up as one batch, which goes to the followers at once, and then writes and syncs it.
//! - `control` takes all else, so that heartbeats and acknowledgements wait for no sync.
//! - `background` saves snapshots, preallocates segments and deletes old ones.
//!
//! Each holds the core's lock only between file operations, except for those of an install.

mod background;
mod inbox;
mod open;

use std::sync::{Arc, Mutex};

use afterimage_engine::node::Task;
use afterimage_engine::store::{Store, Writer};
use afterimage_engine::{Job, Step};
use tokio::sync::{Notify, mpsc, oneshot};

pub use self::inbox::{Inbox, Queues, Work};
pub use self::open::open;

use self::inbox::Queued;
use crate::core::Core;
use crate::net::Shared;
use crate::{Error, lock, rt};

/// The most work that is taken at once.
const BATCH_MAX: usize = 1024;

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

/// What the threads share.
pub struct Workers {
    shared: Arc<Shared>,
    core: Mutex<Core>,
    store: Store,
    /// A snapshot that the background thread is to save.
    save: Mutex<Option<Job<afterimage_engine::Result<bool>>>>,
    background_is_due: Notify,
}

impl Workers {
    /// Starts the threads. When one ends, for whatever reason, it stops the server.
    fn start(core: Core, shared: Arc<Shared>, queues: Queues) -> Result<Vec<Thread<()>>, Error> {
        let store = core.node.store().clone();
        let writer = store.writer();
        let workers = Arc::new(Workers {
            shared,
            core: Mutex::new(core),
            store,
            save: Mutex::default(),
            background_is_due: Notify::new(),
        });
        Ok(vec![
            workers.spawn("raft-log", workers.clone().log(queues.log, writer))?,
            workers.spawn("raft-control", workers.clone().control(queues.control))?,
            workers.spawn("raft-background", background::run(workers.clone()))?,
        ])
    }

    fn spawn(
        &self,
        name: &str,
        work: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) -> Result<Thread<()>, Error> {
        let stop = self.shared.stop.clone().drop_guard();
        Thread::spawn(name, async move {
            let _stop = stop;
            work.await
        })
    }

    /// Runs `act` on the core, then sends its output and wakes the threads that it has given work.
    fn with_core<T>(
        &self,
        act: impl FnOnce(&mut Core) -> afterimage_engine::Result<T>,
    ) -> Result<T, Error> {
        let mut core = self.core.lock().map_err(|_| Error::Panicked)?;
        if core.has_failed {
            return Err(Error::Stopped);
        }
        let result = act(&mut core).and_then(|value| core.flush().map(|()| value));
        // A node that has returned an error must not be used again, by any thread.
        core.has_failed = result.is_err();
        let value = result?;
        if let Some(save) = core.node.begin_save() {
            *lock(&self.save) = Some(save);
            self.background_is_due.notify_one();
        }
        Ok(value)
    }

    /// Waits for work, and returns `false` once the server stops.
    async fn receive(&self, queue: &mut mpsc::Receiver<Queued>, batch: &mut Vec<Queued>) -> bool {
        tokio::select! {
            biased;
            () = self.shared.stop.cancelled() => false,
            count = queue.recv_many(batch, BATCH_MAX) => count > 0,
        }
    }

    async fn log(
        self: Arc<Self>,
        mut queue: mpsc::Receiver<Queued>,
        mut writer: Writer,
    ) -> Result<(), Error> {
        let mut batch = Vec::new();
        loop {
            let is_running = self.receive(&mut queue, &mut batch).await;
            if is_running {
                self.with_core(|core| batch.drain(..).try_for_each(|(work, _)| core.take(work)))?;
            }
            // At a shutdown this writes what was submitted, and so leaves no torn tail.
            let began = rt::now();
            let persisted = self.store.persisted();
            let mut step = Step::Ran;
            while step == Step::Ran && writer.has_work() && self.store.persisted() == persisted {
                (writer, step) = run_step(writer, Writer::step).await?;
            }
            if !is_running {
                return Ok(());
            }
            if self.store.persisted() > persisted {
                let counters = &self.shared.counters;
                counters.log_syncs.add(1);
                counters.log_sync_us.add(began.elapsed().as_micros() as u64);
                let may_install = self.with_core(|core| {
                    core.node.handle_persisted()?;
                    Ok(core.node.has_work(Task::Install))
                })?;
                if may_install {
                    self.shared.inbox.wake_control();
                }
            }
            // On a full disk, the next tick wakes this thread.
            if step != Step::Stalled && writer.has_work() {
                self.shared.inbox.wake_log();
            }
        }
    }

    async fn control(self: Arc<Self>, mut queue: mpsc::Receiver<Queued>) -> Result<(), Error> {
        let mut batch = Vec::new();
        while self.receive(&mut queue, &mut batch).await {
            let has_ticked = batch.iter().any(|(work, _)| matches!(work, Work::Tick(_)));
            let may_install = self.with_core(|core| {
                batch.drain(..).try_for_each(|(work, _)| core.take(work))?;
                Ok(core.node.has_work(Task::Install))
            })?;
            if may_install {
                // One step at a time, so that messages are answered in between.
                let this = self.clone();
                rt::blocking(move || this.with_core(|core| core.node.step(Task::Install))).await?;
                self.shared.inbox.wake_control();
            }
            let status = self.store.status();
            if status.is_poisoned {
                return Err(afterimage_engine::Error::Poisoned.into());
            }
            if (status.queued > 0 && !status.is_stalled) || (status.is_stalled && has_ticked) {
                self.shared.inbox.wake_log();
            }
            if has_ticked {
                self.background_is_due.notify_one();
            }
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
