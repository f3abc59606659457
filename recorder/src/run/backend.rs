//! Chooses between the two back ends, and gives them one interface.

use std::fmt;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;
use std::sync::Arc;

use afterimage_syscalls::changes::read_real_link;

use super::RecordError;
use crate::capture::log::StackReader;
use crate::capture::tree::{New, ROOT, Tree};
use crate::capture::{Changes, Show, notes::Note, owner};
use crate::listener::Listener;
use crate::mount::{self, FuseMount};
use crate::outside::Outside;
use crate::recording::{End, Existing, Recording};
use crate::sandbox::{OwnMount, Sandbox};
use crate::supervisor::Supervisor;
use crate::tmpdir;
use crate::trace::{self, Scratch};

/// Chooses the back end where nothing else does.
const VARIABLE: &str = "AFTERIMAGE_RECORDER";

/// How a program's file operations are captured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Backend {
    /// FUSE where it can be mounted, and ptrace elsewhere.
    Auto,
    /// The program runs on a filesystem in memory.
    Fuse,
    /// The program runs in an ordinary directory, and its system calls are traced. This needs no
    /// privileges.
    Ptrace,
}

impl Backend {
    /// The one that made a recording of a program.
    pub fn of(recording: &Recording) -> Backend {
        if Note::all_of(recording).any(|note| note == Note::Ptrace) {
            Backend::Ptrace
        } else {
            Backend::Fuse
        }
    }

    fn from_environment() -> io::Result<Backend> {
        let Some(name) = std::env::var_os(VARIABLE).filter(|name| !name.is_empty()) else {
            return Ok(Backend::Auto);
        };
        let invalid = |why| io::Error::other(format!("{VARIABLE}: {why}"));
        name.to_string_lossy().parse().map_err(invalid)
    }
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Backend::Auto => "auto",
            Backend::Fuse => "fuse",
            Backend::Ptrace => "ptrace",
        })
    }
}

impl FromStr for Backend {
    type Err = String;

    fn from_str(name: &str) -> Result<Backend, String> {
        let mut all = [Backend::Auto, Backend::Fuse, Backend::Ptrace].into_iter();
        let found = all.find(|backend| backend.to_string() == name);
        found.ok_or_else(|| format!("{name:?} is not a recorder: use auto, fuse or ptrace"))
    }
}

/// A back end that is ready to record.
pub enum Capture {
    Fuse(FuseMount),
    /// With the reason why FUSE is not used, unless that was the user's choice.
    Ptrace(Scratch, Option<String>),
}

/// A recorded directory.
pub enum Dir<'a> {
    Fuse(mount::Dir, &'a FuseMount),
    Ptrace(trace::Dir, &'a Scratch, Option<&'a str>),
}

impl Capture {
    /// `backend`: `None` leaves the choice to the environment. `stack_reader` gets the path of the
    /// directory that contains the recorded ones.
    pub fn new(
        backend: Option<Backend>,
        stack_reader: impl FnOnce(&Path) -> Option<StackReader>,
    ) -> Result<Capture, RecordError> {
        let backend = backend.map_or_else(Backend::from_environment, Ok)?;
        let without_fuse = match (backend != Backend::Ptrace).then(FuseMount::new) {
            Some(Ok(mount)) => {
                tracing::info!(path = ?mount.path(), "recording with FUSE");
                if let Some(reader) = stack_reader(&mount.path()) {
                    mount.set_site_reader(reader);
                }
                return Ok(Capture::Fuse(mount));
            }
            Some(Err(error)) if backend == Backend::Fuse => return Err(error.into()),
            Some(Err(error)) => Some(error.to_string()),
            None => None,
        };
        tracing::info!(without_fuse, "recording with ptrace");
        Ok(Capture::Ptrace(Scratch::new(stack_reader)?, without_fuse))
    }

    /// Makes a directory for these files. With ptrace it is empty: write them to it, and then call
    /// [`Dir::import`].
    pub fn put(&self, files: &[Existing], data: Arc<Vec<u8>>) -> Result<Dir<'_>, RecordError> {
        Ok(match self {
            Capture::Fuse(mount) => Dir::Fuse(mount.put(files, data)?, mount),
            Capture::Ptrace(scratch, without_fuse) => {
                let tree = Tree::from_existing(files, data, owner())?;
                Dir::Ptrace(scratch.put(tree)?, scratch, without_fuse.as_deref())
            }
        })
    }

    /// The temporary directory of the back end, below which the recorded ones are.
    pub fn base(&self) -> PathBuf {
        let mut path = match self {
            Capture::Fuse(mount) => mount.path(),
            Capture::Ptrace(scratch, _) => scratch.path(),
        };
        path.pop();
        path
    }

    /// What a recorded program has to preload. Without it, FUSE misses some of libc's syncs.
    pub fn library(&self) -> Option<&Path> {
        match self {
            Capture::Fuse(mount) => mount.library(),
            Capture::Ptrace(scratch, _) => scratch.library(),
        }
    }

    /// An error says that calls were not answered correctly.
    pub fn close(self) -> io::Result<()> {
        match self {
            Capture::Fuse(mount) => mount.close(),
            Capture::Ptrace(..) => Ok(()),
        }
    }
}

impl Dir<'_> {
    pub fn path(&self) -> &Path {
        match self {
            Dir::Fuse(dir, _) => dir.path(),
            Dir::Ptrace(dir, ..) => dir.path(),
        }
    }

    pub fn with_tree<T>(&self, access: impl FnOnce(&mut Tree) -> T) -> T {
        match self {
            Dir::Fuse(dir, _) => dir.with_tree(access),
            Dir::Ptrace(dir, ..) => dir.with_tree(access),
        }
    }

    /// Brings the tree up to date with what was put into the directory other than by [`Dir::run`].
    pub fn import(&self) -> io::Result<()> {
        match self {
            Dir::Fuse(..) => Ok(()),
            Dir::Ptrace(dir, ..) => dir.import(),
        }
    }

    /// The file for a program's output, whose lines become events.
    pub fn output(&self) -> io::Result<File> {
        match self {
            Dir::Fuse(dir, _) => dir.output(/* show */ None),
            Dir::Ptrace(dir, ..) => dir.output(/* show */ None),
        }
    }

    /// Tells a sandbox how to read the links in this directory, which its commands see at `seen`.
    pub fn describe_to(&self, sandbox: &Sandbox, seen: &Path) -> io::Result<()> {
        if let Dir::Fuse(dir, mount) = self {
            let name = dir.path().file_name().expect("it is in the mount");
            let root = mount.path().canonicalize()?;
            sandbox.set_mount(OwnMount {
                dir: root.join(name),
                root,
                seen: seen.to_owned(),
                read_link: Box::new(mount.link_reader()?),
            });
        }
        Ok(())
    }

    /// Makes the directory of [`tmpdir`], without an event.
    pub fn add_tmpdir(&self) -> io::Result<()> {
        self.with_tree(|tree| tree.log.note(Note::Tmpdir));
        match self {
            Dir::Fuse(dir, _) => dir.with_tree(|tree| {
                let node = tree.add_existing(New::Dir, tmpdir::MODE, owner(), 0);
                let linked = tree.link_node(node, ROOT, tmpdir::NAME);
                linked.map_err(|errno| io::Error::from_raw_os_error(errno.code()))
            }),
            Dir::Ptrace(dir, ..) => dir.add_tmpdir(),
        }
    }

    /// Runs a command without the tracer. Also returns whether `outside` has seen its calls.
    pub fn run_untraced(
        &self,
        command: Command,
        name: &str,
        outside: Option<Arc<Outside>>,
        stop: &dyn Fn() -> bool,
    ) -> Result<(End, bool), RecordError> {
        let mut listener = None;
        let running = Supervisor::run(command, |command| {
            let started = outside.map(|outside| match self {
                Dir::Fuse(_, mount) => mount.listen(command, outside),
                Dir::Ptrace(..) => {
                    Listener::start(command, outside, read_real_link, Vec::new(), |_| ())
                }
            });
            started.transpose().map(|started| listener = started)
        });
        let note_survivors = || self.with_tree(|tree| tree.log.note(Note::Survivors));
        let end = running
            .map_err(cannot_start(name))?
            .wait(stop, note_survivors)?;
        Ok((end, listener.map_or(Ok(false), |mut it| it.end())?))
    }

    /// Runs and records a program until it ends, or `stop` returns true.
    pub fn run(
        &self,
        mut command: Command,
        name: &str,
        show: Option<Show>,
        outside: Arc<Outside>,
        stop: &dyn Fn() -> bool,
    ) -> Result<End, RecordError> {
        match self {
            Dir::Fuse(dir, mount) => {
                command.stdout(dir.output(show)?);
                let has_library = mount.preload(&mut command);
                let stop = || stop() || dir.is_killed();
                let (end, saw_raw_syncs) =
                    self.run_untraced(command, name, Some(outside), &stop)?;
                dir.with_tree(|tree| match (saw_raw_syncs, has_library) {
                    // The syncs of programs without the library were seen after all.
                    (true, _) => tree.log.without_library.clear(),
                    (false, true) => tree.log.note(Note::OnlyLibcSyncs),
                    (false, false) => tree.log.note(Note::UnseenSyncs),
                });
                Ok(end)
            }
            Dir::Ptrace(dir, scratch, without_fuse) => {
                command.stdout(dir.output(show)?);
                scratch.preload(&mut command);
                dir.watch(outside);
                let end = traced(dir, command, name, stop).map_err(|error| {
                    match (error, without_fuse) {
                        (RecordError::Io(error), Some(why)) => {
                            io::Error::other(format!("{error}. FUSE was tried first: {why}")).into()
                        }
                        (error, _) => error,
                    }
                })?;
                dir.verify()?;
                let because = without_fuse.map_or("", |_| ", because FUSE can't be mounted here");
                let note = format!("{}{because}", Note::Ptrace);
                dir.with_tree(|tree| tree.log.notes.insert(note, /* count */ 1));
                Ok(end)
            }
        }
    }

    /// Returns what was done. The directory can't be used after that.
    pub fn take(&self) -> Changes {
        match self {
            Dir::Fuse(dir, _) => dir.take(),
            Dir::Ptrace(dir, ..) => dir.take(),
        }
    }
}

fn cannot_start(program: &str) -> impl FnOnce(io::Error) -> RecordError {
    let program = program.to_owned();
    |source| RecordError::Start { program, source }
}

/// Runs a program under the tracer of `dir`.
pub fn traced(
    dir: &trace::Dir,
    command: Command,
    name: &str,
    stop: &dyn Fn() -> bool,
) -> Result<End, RecordError> {
    let mut tracing = None;
    let running = Supervisor::run(command, |command| {
        tracing = Some(dir.trace(command)?);
        Ok(())
    });
    let tick = || {
        tracing.iter().for_each(trace::Tracing::tick);
        stop()
    };
    let note_survivors = || dir.with_tree(|tree| tree.log.note(Note::Survivors));
    let end = running.map(|running| running.wait(&tick, note_survivors));
    // The tracer's error comes first: it may have killed the program.
    tracing.map_or(Ok(()), trace::Tracing::end)?;
    Ok(end.map_err(cannot_start(name))??)
}
