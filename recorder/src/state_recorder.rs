//! Records what a command does to the files that a crash has left, so that it can be crashed too.
//! The command is the check, for `recovery`, or the program itself, for `later_saves`. It is
//! isolated like any check.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use afterimage_disk::disk::{Entry, Kind, SimFs};
use afterimage_disk::recording::FileNames;

use crate::capture::Changes;
use crate::capture::acks::AckTexts;
use crate::check::{CheckRunner, Executor, JobRecorder, LockAge, Trouble};
use crate::layout::lay_out_reusing;
use crate::originals::Originals;
use crate::outside::Outside;
use crate::recording::{Detail, Existing, FileId, Node, Op, Recording};
use crate::run::{Backend, Capture, Dir, RecordError};
use crate::sandbox::Refusal;
use crate::temp_files::Kill;
use crate::tmpdir;
use crate::trace::Tracing;

/// What is run on the crash states.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Recorded {
    Check,
    Program,
}

pub(crate) struct StateRecorder<'a, 'c> {
    program: &'a Recording,
    executor: &'a Executor<'c>,
    /// It comes before the other two, so that its processes end first.
    runner: CheckRunner<'c>,
    tracing: Option<Tracing>,
    capture: Capture,
    recorded: Recorded,
}

/// What a command has done to a crash state.
pub(crate) struct StateChanges {
    before: Vec<Existing>,
    data: Arc<Vec<u8>>,
    pub changes: Changes,
}

impl<'a, 'c> StateRecorder<'a, 'c> {
    /// `None` for a closure under ptrace, which can't trace this process.
    pub fn new(
        program: &'a Recording,
        executor: &'a Executor<'c>,
        recorded: Recorded,
    ) -> Result<Option<Self>, Trouble> {
        // What follows a program that was recorded with ptrace is recorded with that, too.
        let backend = Some(Backend::of(program)).filter(|of| *of == Backend::Ptrace);
        let capture = Capture::new(backend, |_| None).map_err(trouble)?;
        let recorder = JobRecorder {
            dir: Some(&capture.base()),
            is_tracer: matches!(capture, Capture::Ptrace(..)),
        };
        let runner = executor.runner(capture.library().map(Into::into), recorder)?;
        let mut tracing = None;
        if let Capture::Ptrace(scratch, _) = &capture {
            let Some(parent) = runner.parent().map_err(Trouble::Play)? else {
                return Ok(None);
            };
            let sandbox = runner.sandbox().cloned();
            tracing = Some(scratch.attach(parent, sandbox).map_err(Trouble::Play)?);
        }
        Ok(Some(StateRecorder {
            program,
            executor,
            runner,
            tracing,
            capture,
            recorded,
        }))
    }

    /// Whether `sync_file_range`, `syncfs` and `sync` are not seen.
    pub fn misses_syncs(&self) -> bool {
        matches!(self.capture, Capture::Fuse(_)) && self.capture.library().is_none()
    }

    /// What the sandbox has refused the runs so far.
    pub fn refusal(&self) -> Option<Refusal> {
        self.runner.sandbox()?.refusal()
    }

    /// Calls `run` on a recorded directory with the files of `state`. With `names`, the files keep
    /// their IDs from the program's recording. The changes are `None` if ptrace has missed some.
    /// With a `kill`, the run also finds the temporary files that it leaves.
    pub fn record<T>(
        &mut self,
        state: &SimFs,
        names: Option<&FileNames>,
        lock_age: LockAge,
        kill: Option<&Kill>,
        run: impl FnOnce(&Dir<'_>, &mut CheckRunner<'c>) -> Result<T, Trouble>,
    ) -> Result<(T, Option<StateChanges>), Trouble> {
        let locks = &self.executor.files.locks;
        let aged = locks.aged(state, &state.entries(), lock_age);
        let state = aged.as_ref().unwrap_or(state);
        let entries = match kill {
            Some(_) => state.entries(),
            None => tmpdir::visible_entries(state),
        };
        self.runner.follow_kill(kill, lock_age);
        let (mut before, data) = files(state, entries.clone(), names);
        let has_tmpdir = self.recorded == Recorded::Program && tmpdir::is_recorded(self.program);
        before.extend((has_tmpdir && kill.is_none()).then(|| Existing {
            path: tmpdir::NAME.to_owned(),
            mode: tmpdir::MODE,
            node: Node::Dir,
        }));
        let dir = self.capture.put(&before, data.clone()).map_err(trouble)?;
        if let Dir::Ptrace(traced, ..) = &dir {
            let rights = self.program.rights();
            lay_out_reusing(state, entries, &rights, dir.path(), &mut |_, _, _| false)
                .map_err(Trouble::Play)?;
            if has_tmpdir {
                tmpdir::create_in(dir.path()).map_err(Trouble::Play)?;
            }
            dir.import().map_err(Trouble::Play)?;
            let sandbox = self.runner.sandbox().cloned();
            let outside = Outside::new(Originals::default(), sandbox, dir.path(), None);
            traced.watch(Arc::new(outside.map_err(Trouble::Play)?));
        }
        if let Some(sandbox) = self.runner.sandbox() {
            let told = dir.describe_to(sandbox, self.runner.seen(dir.path()));
            told.map_err(Trouble::Play)?;
        }
        dir.with_tree(|tree| {
            tree.set_stats(state, &self.program.owners);
            tree.log.acks = AckTexts::of(self.program);
            if names.is_some() {
                tree.log.number_files_from(self.program.next_file());
            }
        });
        let result = run(&dir, &mut self.runner)?;
        if let Dir::Ptrace(traced, ..) = &dir
            && let Err(error) = traced.verify()
        {
            tracing::warn!(%error, "a run on a crash state is left out");
            return Ok((result, None));
        }
        let changes = dir.take();
        let changes = StateChanges {
            before,
            data,
            changes,
        };
        Ok((result, Some(changes)))
    }

    pub fn end(self) -> Result<(), Trouble> {
        // The tracer ends with the processes of the job.
        drop(self.runner);
        let ended = self.tracing.map_or(Ok(()), Tracing::end);
        ended.map_err(Trouble::Play)
    }
}

impl StateChanges {
    /// A recording that starts on the crash state of `program`.
    pub fn alone(mut self, program: &Recording) -> Recording {
        let path = program.directory();
        let details = &mut self.changes.details;
        details.splice(..0, path.and_then(|path| Detail::directory(&path)));
        details.splice(..0, program.disks().details());
        let mut recording = Recording {
            command: vec!["the recovery".to_owned()],
            before: self.before,
            data: Arc::unwrap_or_clone(self.data),
            ..Recording::default()
        };
        append(&mut recording, self.changes);
        recording
    }

    /// Continues the recording of the killed program.
    pub fn after(self, mut killed: Recording) -> Recording {
        append(&mut killed, self.changes);
        killed
    }
}

fn trouble(error: RecordError) -> Trouble {
    match error {
        RecordError::Mount(error) => error.into(),
        RecordError::Tree(error) => error.into(),
        other => Trouble::Play(std::io::Error::other(other)),
    }
}

/// Appends the command's events to the recording, and shifts their data ranges to match.
fn append(recording: &mut Recording, changes: Changes) {
    let events = recording.events.len();
    recording.details.extend(
        changes
            .details
            .into_iter()
            .map(|detail| detail.after(events)),
    );
    let before = recording.push_bytes(&changes.data).start;
    for mut event in changes.events {
        if let Op::Write { data, .. } = &mut event.op {
            *data = data.start + before..data.end + before;
        }
        recording.events.push(event);
    }
    recording.auto_da_alloc = true;
}

/// Converts a disk to the initial files of a recording, and the buffer that their extents point
/// into. With `names`, files keep their IDs from the program's recording.
fn files(
    disk: &SimFs,
    entries: Vec<Entry>,
    names: Option<&FileNames>,
) -> (Vec<Existing>, Arc<Vec<u8>>) {
    let mut data = Vec::new();
    let mut seen = BTreeSet::new();
    let entries = entries.into_iter().map(|Entry { path, id, kind }| {
        let (default_mode, node) = match kind {
            Kind::Dir => (0o755, Node::Dir),
            Kind::File { len, .. } => {
                let mut extents = Vec::new();
                // Of several hard links to a file, only the first has the extents.
                if seen.insert(id) {
                    let all = disk.extents(id, usize::MAX, |offset, bytes| {
                        let from = data.len();
                        data.extend_from_slice(bytes);
                        extents.push((offset, from..data.len()));
                        ControlFlow::<()>::Continue(())
                    });
                    assert!(all.is_continue(), "the closure never breaks");
                }
                let known = names.and_then(|names| names.get(&path));
                let file = known.unwrap_or(FileId(id));
                (0o644, Node::File { file, len, extents })
            }
            Kind::Symlink { target } => (0o777, Node::Symlink { target }),
            Kind::Fifo => (0o644, Node::Fifo),
            Kind::Socket => (0o755, Node::Socket),
        };
        let mode = disk.attributes(id).mode.unwrap_or(default_mode);
        Existing { path, mode, node }
    });
    (entries.collect(), Arc::new(data))
}
