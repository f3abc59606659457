//! The threads for the disk work beside the log. They are three, so that a read which hangs stops no
//! snapshot.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use afterimage_engine::node::Task;
use afterimage_engine::store::{Cleaner, CommitHintWriter, Preallocator, Upkeep};
use afterimage_engine::{Result as StoreResult, Step};

use super::marks::MarkFiles;
use super::{Workers, run_step};
use crate::activity::Doing;
use crate::config::ELECTION_TICKS;
use crate::core::Core;
use crate::{Error, lock, rt};

/// Saves and installs snapshots, preallocates segments and deletes old ones. It looks for work at
/// each tick.
pub async fn run(workers: Arc<Workers>, mut marks: MarkFiles) -> Result<(), Error> {
    let (store, stop) = (&workers.store, &workers.stop);
    let mut preallocator = Chore::new(store.preallocator());
    let mut cleaner = Chore::new(store.cleaner());
    let mut hint_writer = Chore::new(store.hint_writer());
    let (mut save, saving) = (None, &workers.shared.activities.save);
    // Unfinished work is left to the next start.
    while !stop.is_cancelled() {
        // One step of each in turn: the next segment may be needed while a snapshot is saved.
        let mut ran = preallocator
            .step(Preallocator::has_work, Preallocator::step)
            .await?;
        ran |= cleaner.step(Cleaner::has_work, Cleaner::step).await?;
        ran |= hint_writer
            .step(CommitHintWriter::has_work, CommitHintWriter::step)
            .await?;
        let begin = || Some((lock(&workers.due.save).take()?, rt::now()));
        if let Some((mut job, began)) = save.take().or_else(begin) {
            ran = true;
            let step = rt::blocking(move || job.step().ok_or(job));
            match saving.during(Doing::Saving, step).await {
                // The core may have met the consequence first, and then takes no result.
                Ok(Err(cause)) if store.is_poisoned() => return Err(cause.into()),
                Ok(result) => {
                    workers
                        .shared
                        .telemetry
                        .snapshot_save
                        .record(began.elapsed());
                    workers.with_core(|core| core.end_save(result)).await?;
                }
                Err(unfinished) => save = Some((unfinished, began)),
            }
        }
        if marks.update(&workers.shared).await? && workers.due.install.load(Relaxed) {
            ran = true;
            step_install(&workers).await?;
        }
        if !ran {
            stop.run_until_cancelled(workers.due.background.notified())
                .await;
            if let Some(cleaner) = &mut cleaner.task {
                cleaner.free_unused();
            }
            for pause in [
                &mut preallocator.pause,
                &mut cleaner.pause,
                &mut hint_writer.pause,
            ] {
                *pause = pause.saturating_sub(1);
            }
        }
    }
    // Dropping it may poison the store, which the other threads would take for a failure.
    if let Some((job, _)) = save {
        *lock(&workers.due.save) = Some(job);
    }
    if !store.is_poisoned() {
        marks.update(&workers.shared).await?;
    }
    Ok(())
}

/// Scrubs, and writes the file `member`.
pub async fn keep_up(workers: Arc<Workers>) -> Result<(), Error> {
    let (activity, stop) = (&workers.shared.activities.upkeep, &workers.stop);
    let mut upkeep = Chore::new(workers.store.upkeep());
    while !stop.is_cancelled() {
        let step = upkeep.step(Upkeep::has_work, Upkeep::step);
        if !activity.during(Doing::Upkeep, step).await? {
            stop.run_until_cancelled(workers.due.upkeep.notified())
                .await;
            upkeep.pause = upkeep.pause.saturating_sub(1);
        }
    }
    Ok(())
}

/// Reads what the peers need of the log and the snapshot.
pub async fn read(workers: Arc<Workers>) -> Result<(), Error> {
    let (activity, stop) = (&workers.shared.activities.reads, &workers.stop);
    while let Some(()) = stop.run_until_cancelled(workers.due.reads.notified()).await {
        if let Some(mut loan) = workers.with_core(|core| Ok(core.node.lend_read())).await? {
            let run = rt::blocking(move || {
                loan.run();
                loan
            });
            let loan = activity.during(Doing::Sending, run).await;
            workers
                .with_core(|core| core.node.take_read_back(loan))
                .await?;
            wake_the_others(&workers);
        }
    }
    Ok(())
}

async fn step_install(workers: &Workers) -> Result<(), Error> {
    let loan = workers.with_core(|core| Ok(core.node.lend_install()));
    if let Some(mut loan) = loan.await? {
        let run = move || {
            loan.run();
            loan
        };
        let loan = rt::blocking(run).await;
        let take_back = |core: &mut Core| core.node.take_install_back(loan);
        workers.with_core(take_back).await?;
    } else {
        // The snapshot was given up meanwhile, or a seeded bug keeps the step in the node.
        let due = workers.due.clone();
        let step = move |core: &mut Core| due.after(core, |core| core.node.step(Task::Install));
        workers.core.blocking(step).await.ok_or(Error::Panicked)??;
    }
    wake_the_others(workers);
    Ok(())
}

/// They write what the node has submitted, and run the state machine.
fn wake_the_others(workers: &Workers) {
    if workers.due.machine.load(Relaxed) || workers.store.status().queued > 0 {
        workers.shared.inbox.wake_control();
    }
}

/// A task of the store that pauses after it has stalled, as on a full disk.
struct Chore<T> {
    /// `None` during a step.
    task: Option<T>,
    /// In ticks.
    pause: u32,
}

impl<T: Send + 'static> Chore<T> {
    fn new(task: T) -> Self {
        Chore {
            task: Some(task),
            pause: 0,
        }
    }

    /// Returns whether it has made progress.
    async fn step(
        &mut self,
        has_work: fn(&T) -> bool,
        step: fn(&mut T) -> StoreResult<Step>,
    ) -> Result<bool, Error> {
        let Some(task) = self.task.take_if(|task| self.pause == 0 && has_work(task)) else {
            return Ok(false);
        };
        let (task, step) = run_step(task, step).await?;
        self.task = Some(task);
        if step == Step::Stalled {
            self.pause = ELECTION_TICKS;
        }
        Ok(step == Step::Ran)
    }
}
