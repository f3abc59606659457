//! Starts the jobs of a search, keeps them apart, and says where that falls short.
//!
//! A *job* runs one check at a time, under its own `Supervisor` and in its own `Sandbox`. Where the
//! system allows it, the job has namespaces, in which a directory of its own, the *view*, hides the program's `Place`.

#![allow(clippy::disallowed_methods)] // This module works on real files.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::place::Place;
use crate::lock;
use crate::recording::{Node, Op, Recording};
use crate::sandbox::{Sandbox, SandboxOptions};
use crate::scratch::remove_tree;
use crate::supervisor::{Namespaces, Supervisor};
use crate::tmpdir;

/// How the notes begin that every run in a container has. Only a verbose report shows them.
pub const WITHOUT_NAMESPACES: &str = "checks run without";

/// If this variable is set, checks get no namespaces.
const OPT_OUT: &str = "AFTERIMAGE_NO_NAMESPACES";

/// How checks are isolated, beyond what is always done.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Isolation {
    /// Each check gets a network of its own, with only a loopback interface.
    pub private_network: bool,
    /// The files of a state are the home directory of its check.
    pub(crate) has_home: bool,
}

/// The namespaces that jobs get.
#[derive(Clone)]
enum Level {
    /// The first job will find out.
    Untried,
    All,
    /// A container may hide parts of `/proc`, and then no new one can be mounted.
    NoPids(String),
    /// With the reason.
    None(String),
}

/// Makes the jobs of a search.
pub(super) struct Jobs {
    scratch: PathBuf,
    wants_network: bool,
    is_in_process: bool,
    may_add_user: bool,
    has_tmpdir: bool,
    has_home: bool,
    /// Whether a symbolic link of the recording leads into its directory by an absolute path.
    has_absolute_links: bool,
    /// `None` if the recording has no path, or jobs get no namespaces.
    place: Option<io::Result<Arc<Place>>>,
    level: Mutex<Level>,
    made: AtomicU64,
    sandbox: SandboxOptions,
}

pub(super) struct Job {
    /// `$AFTERIMAGE_JOB`.
    pub number: u64,
    /// `None` for a check in this process.
    pub supervisor: Option<Arc<Supervisor>>,
    /// `None` if the user has turned it off.
    pub sandbox: Option<Arc<Sandbox>>,
    pub view: Option<View>,
    /// A `$TMPDIR` on the mount of the states, if the program has needed one.
    pub tmpdir: Option<PathBuf>,
    /// Whether the files of a state are the home directory.
    pub has_home: bool,
}

/// The back end that records the commands of a job, if one does.
#[derive(Clone, Copy, Default)]
pub(crate) struct JobRecorder<'a> {
    /// The back end's temporary directory.
    pub dir: Option<&'a Path>,
    pub is_tracer: bool,
}

pub(super) struct View {
    pub place: Arc<Place>,
    /// Where the place is for this process.
    pub path: PathBuf,
}

impl Jobs {
    pub fn new(
        is_in_process: bool,
        isolation: Isolation,
        sandbox: SandboxOptions,
        recording: &Recording,
        scratch: &Path,
    ) -> Self {
        let level = if is_in_process {
            Level::None("a closure runs in the test's process, unlike `check_command`".into())
        } else if std::env::var_os(OPT_OUT).is_some_and(|value| !value.is_empty()) {
            Level::None(format!("{OPT_OUT} is set"))
        } else {
            Level::Untried
        };
        let path = recording.directory();
        let place = path.as_deref().filter(|_| matches!(level, Level::Untried));
        Jobs {
            sandbox: SandboxOptions {
                is_in_process,
                ..sandbox
            },
            scratch: scratch.to_owned(),
            wants_network: isolation.private_network,
            is_in_process,
            has_tmpdir: tmpdir::is_recorded(recording),
            has_home: isolation.has_home,
            // In a user namespace, root would lose its rights to the files of other users.
            may_add_user: !rustix::process::geteuid().is_root() || recording.owners.is_empty(),
            has_absolute_links: path.as_ref().is_some_and(|dir| links_into(recording, dir)),
            place: place.map(|path| {
                let named = |error| io::Error::other(format!("{}: {error}", path.display()));
                Place::hold(path).map(Arc::new).map_err(named)
            }),
            level: Mutex::new(level),
            made: AtomicU64::new(0),
        }
    }

    pub fn start(&self, recorder: JobRecorder<'_>) -> io::Result<Job> {
        let number = self.made.fetch_add(1, Ordering::Relaxed);
        let mut level = lock(&self.level);
        if let Level::Untried = *level {
            let without_pids = |error: io::Error| {
                let job = self.in_namespaces(number, /* has_pids */ false, recorder)?;
                Ok((Level::NoPids(error.to_string()), job))
            };
            let job = self.in_namespaces(number, /* has_pids */ true, recorder);
            let started: io::Result<_> = job.map(|job| (Level::All, job)).or_else(without_pids);
            match started {
                Ok((possible, job)) => {
                    *level = possible;
                    return Ok(job);
                }
                Err(error) => *level = Level::None(format!("the system refuses them: {error}")),
            }
        }
        if let Level::None(_) = *level {
            let sandbox = self.sandbox(None, recorder)?;
            let start = || Supervisor::start(None, sandbox.as_ref(), recorder.is_tracer);
            let supervisor = (!self.is_in_process).then(start).transpose()?;
            return Ok(Job {
                number,
                supervisor,
                sandbox,
                view: None,
                tmpdir: self.tmpdir(&self.scratch, &self.scratch)?,
                has_home: self.has_home,
            });
        }
        self.in_namespaces(number, matches!(*level, Level::All), recorder)
    }

    fn in_namespaces(
        &self,
        number: u64,
        has_pids: bool,
        recorder: JobRecorder<'_>,
    ) -> io::Result<Job> {
        let mut namespaces = Namespaces::new();
        namespaces.has_pids = has_pids;
        namespaces.has_network = self.wants_network;
        namespaces.may_add_user = self.may_add_user;
        let (mut view, mut tmpdir) = (None, self.tmpdir(&self.scratch, &self.scratch)?);
        if let Some(Ok(place)) = &self.place {
            let dir = self.scratch.join(format!("{number}.view"));
            create_dir(&dir)?;
            namespaces.show(&dir, &place.base, &place.path)?;
            tmpdir = self.tmpdir(&dir, &place.base)?;
            let below = place.path.strip_prefix(&place.base);
            view = Some(View {
                place: place.clone(),
                path: dir.join(below.expect("the base is above the place")),
            });
        }
        let sandbox = self.sandbox(view.as_ref(), recorder)?;
        let supervisor =
            Supervisor::start(Some(&namespaces), sandbox.as_ref(), recorder.is_tracer)?;
        Ok(Job {
            number,
            supervisor: Some(supervisor),
            sandbox,
            view,
            tmpdir,
            has_home: self.has_home,
        })
    }

    /// Makes a [`Job::tmpdir`] in a directory that checks see at `seen`.
    fn tmpdir(&self, dir: &Path, seen: &Path) -> io::Result<Option<PathBuf>> {
        let made = self.has_tmpdir.then(|| create_dir(&dir.join("tmp")));
        Ok(made.transpose()?.map(|()| seen.join("tmp")))
    }

    fn sandbox(
        &self,
        view: Option<&View>,
        recorder: JobRecorder<'_>,
    ) -> io::Result<Option<Arc<Sandbox>>> {
        let base = view.map(|view| &*view.place.base);
        let own = [Some(&*self.scratch), base, recorder.dir];
        let own = Vec::from_iter(own.into_iter().flatten());
        let options = SandboxOptions {
            // A checkpoint stands for the program as it was recorded, also in its next runs.
            ignores_lookups: recorder.dir.is_some(),
            ..self.sandbox.clone()
        };
        options.sandbox(&own).map_err(io::Error::other)
    }

    pub fn has_namespaces(&self) -> bool {
        !matches!(*lock(&self.level), Level::None(_))
    }

    pub fn wants_network(&self) -> bool {
        self.wants_network
    }

    /// Later jobs get no namespaces, and count from 0 again. The earlier ones must have ended.
    pub fn give_up_namespaces(&self, why: &str) {
        *lock(&self.level) = Level::None(why.to_owned());
        self.made.store(0, Ordering::Relaxed);
    }

    /// Whether `path` leads to something else in each job.
    pub fn is_private(&self, path: &Path) -> bool {
        let is_in_view = matches!(&self.place, Some(Ok(place)) if path.starts_with(&place.base));
        is_in_view && self.has_namespaces()
    }

    /// What the checks lack, for the report.
    pub fn note(&self) -> Option<String> {
        const MOVED: &str = "DIR is not the path at which the program saw its files, so absolute \
                             paths and symbolic links to them do not work";
        match (&*lock(&self.level), &self.place) {
            (Level::None(why), _) if self.is_in_process => (self.has_absolute_links
                || self.wants_network)
                .then(|| format!("{WITHOUT_NAMESPACES} namespaces ({why}). {MOVED}")),
            (Level::None(why), _) => Some(format!(
                "{WITHOUT_NAMESPACES} namespaces ({why}). {MOVED}. A subreaper kills what a check \
                 leaves running, and parallel checks can choose ports by $AFTERIMAGE_JOB"
            )),
            (_, Some(Err(error))) => Some(format!("{MOVED} ({error})")),
            (Level::NoPids(why), _) => Some(format!(
                "{WITHOUT_NAMESPACES} a PID namespace ({why}). A subreaper kills what a check leaves \
                 running"
            )),
            (Level::All | Level::Untried, _) => None,
        }
    }

    /// The note, if it may be the reason why the check rejects files that are in order.
    pub fn note_on_links(&self) -> Option<String> {
        let is_in_place = matches!(self.place, Some(Ok(_))) && self.has_namespaces();
        self.note()
            .filter(|_| self.has_absolute_links && !is_in_place)
    }
}

impl View {
    /// Removes all that the previous check has left at the place and beside it.
    fn clear(&self) -> io::Result<()> {
        let files = self.path.parent().expect("it is in the view");
        if remove_tree(files).is_err_and(|error| error.kind() != io::ErrorKind::NotFound) {
            // Something in it belongs to another user. This is tried again at the end of the search.
            let aside = tempfile::tempdir_in(files.with_file_name(""))?;
            fs::rename(files, aside.keep())?;
        }
        create_dir(files)
    }

    /// Puts a symbolic link to `dir` at the place.
    pub fn link(&self, dir: &Path) -> io::Result<()> {
        self.clear()?;
        symlink(dir, &self.path)
    }

    /// Calls `check` while `dir` is at the place. It is moved there, which is faster than a mount.
    /// If it can't be, `check` gets it as the directory to mount.
    pub fn with<T>(
        &self,
        dir: &Path,
        check: impl FnOnce(Option<&Path>) -> io::Result<T>,
    ) -> io::Result<T> {
        self.clear()?;
        if fs::rename(dir, &self.path).is_err() {
            create_dir(&self.path)?;
            return check(Some(dir));
        }
        let result = check(None);
        // The check may have removed it. Then there are no files to reuse.
        let _ = fs::rename(&self.path, dir);
        result
    }
}

/// Whatever the umask, a check may pass through it as another user.
fn create_dir(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    fs::set_permissions(dir, Permissions::from_mode(0o755))
}

fn links_into(recording: &Recording, dir: &Path) -> bool {
    let is_inside = |target: &str| Path::new(target).starts_with(dir);
    let mut before = recording.before.iter().map(|existing| &existing.node);
    let mut ops = recording.events.iter().map(|event| &event.op);
    before.any(|node| matches!(node, Node::Symlink { target } if is_inside(target)))
        || ops.any(|op| matches!(op, Op::Symlink { target, .. } if is_inside(target)))
}
