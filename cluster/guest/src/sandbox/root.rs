//! Plans the filesystem that a machine sees: the host's files, read-only, or those of an image, and a
//! few of its own.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use rustix::process::{getegid, geteuid};

use super::child::{Step, text};
use super::system_files::{self, CGROUP_DIR};
use crate::interface::{ASSERTIONS_PATH, Container, GuestError, Layer, LayerEntry, Program, Setup};
use crate::vdso;

/// The host's directories that a machine does not see.
const PRIVATE: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/tmp"];
const DEVICES: [&str; 5] = [
    "/dev/null",
    "/dev/zero",
    "/dev/full",
    "/dev/random",
    "/dev/urandom",
];
const LINKS: [(&str, &str); 4] = [
    ("/dev/fd", "/proc/self/fd"),
    ("/dev/stdin", "/proc/self/fd/0"),
    ("/dev/stdout", "/proc/self/fd/1"),
    ("/dev/stderr", "/proc/self/fd/2"),
];
const TEMPORARY: &CStr = c"mode=1777,size=1g";
const SMALL: &CStr = c"mode=755,size=16m";
/// For the files that lie over an image, and for those that its programs write.
const LAYER: &CStr = c"mode=755,size=1g";
/// With `xino`, a directory keeps its inode number when the kernel drops it from a cache.
const OVERLAY: &CStr =
    c"lowerdir=/machine:/image,upperdir=/changes/upper,workdir=/changes/work,userxattr,xino=on";

/// Returns the steps, and the data directory without symbolic links.
pub fn steps(
    setup: &Setup,
    program: &Program,
    changes: &Layer,
) -> Result<(Vec<Step>, PathBuf), GuestError> {
    if let Some(container) = &program.container {
        let mut plan = RootPlan::new(setup);
        plan.build_container(setup, container, changes)?;
        return Ok((plan.0, setup.data_dir.clone()));
    }
    let data_dir = without_links(&setup.data_dir);
    let needed = [&program.executable, &program.working_dir];
    let is_hidden = |path: &Path| without_links(path).starts_with(&data_dir);
    if let Some(hidden) = needed
        .map(PathBuf::as_path)
        .into_iter()
        .chain(PRIVATE.map(Path::new))
        .find(|it| is_hidden(it))
    {
        let (dir, hidden) = (data_dir.display(), hidden.display());
        return Err(GuestError::Unsupported(format!(
            "the data directory {dir} would hide {hidden}"
        )));
    }
    let is_plain = data_dir.components().all(|it| it != Component::ParentDir);
    if !data_dir.is_absolute() || !is_plain || data_dir.starts_with("/proc") {
        return Err(GuestError::Unsupported(format!(
            "{} can't be a data directory",
            data_dir.display()
        )));
    }
    if PRIVATE.map(Path::new).contains(&&*program.working_dir) {
        return Err(GuestError::Unsupported(format!(
            "each machine has its own {}, so move the files into a directory below it",
            program.working_dir.display()
        )));
    }
    let named = setup.visible.iter().chain(needed);
    let visible = named
        .flat_map(|path| [path.clone(), without_links(path)])
        .collect();
    let mut plan = RootPlan::new(setup);
    plan.build(setup, &data_dir, &visible, changes)
        .map_err(|cause| GuestError::Start {
            step: "list the host's directories".to_owned(),
            cause,
        })?;
    Ok((plan.0, data_dir))
}

fn without_links(path: &Path) -> PathBuf {
    let resolved = |start: &Path| {
        Some(
            start
                .canonicalize()
                .ok()?
                .join(path.strip_prefix(start).ok()?),
        )
    };
    let whole = path.ancestors().find_map(resolved);
    whole.as_deref().unwrap_or(path).components().collect()
}

fn is_private(path: &Path) -> bool {
    PRIVATE.iter().any(|dir| path.starts_with(dir))
}

/// While the steps run, the host's root is at `/host`, and the machine's root at `/machine`.
fn below(root: &str, path: impl AsRef<Path>) -> io::Result<CString> {
    let path = path.as_ref();
    text(Path::new(root).join(path.strip_prefix("/").unwrap_or(path)))
}

fn inside(path: impl AsRef<Path>) -> io::Result<CString> {
    below("/machine", path)
}

struct RootPlan(Vec<Step>);

impl RootPlan {
    fn new(setup: &Setup) -> Self {
        let map = |id: u32| format!("{} {id} 1", super::NOBODY);
        let mut steps = Vec::from([
            Step::Detach(setup.host_name.clone()),
            Step::MapIds(c"/proc/self/setgroups".into(), "deny".to_owned()),
            Step::MapIds(c"/proc/self/uid_map".into(), map(geteuid().as_raw())),
            Step::MapIds(c"/proc/self/gid_map".into(), map(getegid().as_raw())),
            Step::Tmpfs(c"/tmp".into(), SMALL),
            Step::Enter(c"/tmp".into()),
        ]);
        steps.extend([c"host", c"machine", c"proc", c"etc"].map(|dir| Step::Dir(dir.into())));
        steps.extend([Step::Pivot(c"host"), Step::Hold(c"/proc".into())]);
        RootPlan(steps)
    }

    /// The machine's own files are a layer over the image, so the uppermost layer has only what programs
    /// write.
    fn build_container(
        &mut self,
        setup: &Setup,
        container: &Container,
        changes: &Layer,
    ) -> io::Result<()> {
        self.0.push(Step::Tmpfs(inside("/")?, LAYER));
        let files = system_files::in_etc(setup);
        let is_free =
            |(path, _): &(&PathBuf, _)| files.iter().all(|(own, _)| *path != Path::new(own));
        self.layer("/machine", container.files.iter().filter(is_free))?;
        for (path, content) in &files {
            self.file(Path::new(path), content)?;
        }
        self.add_system_dirs(setup)?;
        let volumes = container.volumes.iter().map(|(path, _)| path);
        for dir in volumes.chain([&setup.data_dir]) {
            self.dirs(dir)?;
        }
        self.0.extend([
            Step::Dir(c"/image".into()),
            Step::Bind {
                from: below("/host", &container.root)?,
                to: c"/image".into(),
            },
            Step::Dir(c"/changes".into()),
            Step::Tmpfs(c"/changes".into(), LAYER),
            Step::Dir(c"/changes/work".into()),
            Step::Dir(c"/changes/upper".into()),
            Step::Hold(c"/changes/upper".into()),
        ]);
        self.layer("/changes/upper", changes.iter())?;
        self.0.push(Step::Overlay(inside("/")?, OVERLAY));
        self.mount_system_dirs(setup)?;
        self.finish(&setup.data_dir)
    }

    /// Each directory must precede its entries.
    fn layer<'a>(
        &mut self,
        root: &str,
        entries: impl Iterator<Item = (&'a PathBuf, &'a LayerEntry)>,
    ) -> io::Result<()> {
        for (path, entry) in entries {
            let at = below(root, path)?;
            self.0.push(match entry {
                LayerEntry::Link(target) => Step::Symlink {
                    target: text(target)?,
                    at,
                },
                LayerEntry::HardLink(target) => Step::HardLink {
                    target: below(root, target)?,
                    at,
                },
                _ => Step::Entry(at, entry.clone()),
            });
        }
        Ok(())
    }

    fn build(
        &mut self,
        setup: &Setup,
        data_dir: &Path,
        visible: &BTreeSet<PathBuf>,
        kept: &Layer,
    ) -> io::Result<()> {
        self.0.push(Step::Tmpfs(inside("/")?, SMALL));
        let files = system_files::in_etc(setup);
        let is_file = |path: &&Path| path.symlink_metadata().is_ok_and(|it| it.is_file());
        let missing_files = Vec::from_iter(
            files
                .iter()
                .map(|it| Path::new(it.0))
                .filter(|it| !is_file(it)),
        );
        let mut missing = [&missing_files[..], &PRIVATE.map(Path::new)].concat();
        missing.extend(Some(data_dir).filter(|dir| !dir.is_dir()));
        self.show_entries(Path::new("/"), &missing)?;
        for path in missing_files {
            self.file(path, "")?;
        }
        for (path, content) in files {
            self.0.push(Step::File(text(path)?, content));
            self.bind(text(path)?, path)?;
        }
        self.add_system_dirs(setup)?;
        self.dirs(Path::new("/tmp"))?;
        self.dirs(data_dir)?;
        let (temporary, others): (Vec<&PathBuf>, Vec<&PathBuf>) = visible
            .iter()
            .partition(|it| it.starts_with("/tmp") || it.starts_with("/dev/shm"));
        self.reveal(others.into_iter().filter(|it| it.starts_with("/run")))?;
        self.read_only("/", false)?;
        self.mount_system_dirs(setup)?;
        self.0.push(Step::Tmpfs(inside("/tmp")?, TEMPORARY));
        let mut mounts = self.reveal(temporary.into_iter())?;
        self.dirs(data_dir)?;
        self.finish(data_dir)?;
        // The kept files come once the host is out of reach, so that no step follows a program's link there.
        mounts.push(data_dir);
        let is_free = |(path, _): &(&PathBuf, _)| {
            !(mounts.iter()).any(|mount| path.starts_with(mount) || mount.starts_with(path))
        };
        self.layer("/", kept.iter().filter(is_free))
    }

    fn mount_system_dirs(&mut self, setup: &Setup) -> io::Result<()> {
        self.bind(c"/proc".into(), "/proc")?;
        self.read_only("/proc", false)?;
        self.0.push(Step::Tmpfs(inside(CGROUP_DIR)?, SMALL));
        for (name, content) in system_files::in_cgroup(setup) {
            let path = inside(Path::new(CGROUP_DIR).join(name))?;
            self.0.push(Step::File(path, content));
        }
        self.read_only(CGROUP_DIR, false)?;
        for device in DEVICES {
            self.bind(below("/host", device)?, device)?;
            self.read_only(device, true)?;
        }
        self.0.push(Step::File(c"/clock".into(), String::new()));
        self.bind(c"/clock".into(), vdso::PATH)?;
        self.0.push(Step::Tmpfs(inside("/dev/shm")?, TEMPORARY));
        Ok(())
    }

    fn finish(&mut self, data_dir: &Path) -> io::Result<()> {
        self.0.extend([
            Step::Tmpfs(inside(data_dir)?, c"mode=700,size=4g"),
            Step::Enter(inside("/")?),
            Step::Pivot(c"."),
            Step::DropOldRoot,
        ]);
        Ok(())
    }

    fn add_system_dirs(&mut self, setup: &Setup) -> io::Result<()> {
        for dir in ["/proc", "/dev/shm", CGROUP_DIR] {
            self.dirs(Path::new(dir))?;
        }
        for path in DEVICES.into_iter().chain([vdso::PATH]) {
            self.file(Path::new(path), "")?;
        }
        self.file(Path::new(ASSERTIONS_PATH), "")?;
        for (path, content) in &setup.files {
            self.file(path, content)?;
        }
        for (at, target) in LINKS {
            self.0.push(Step::Symlink {
                target: text(target)?,
                at: inside(at)?,
            });
        }
        for name in ["online", "possible", "present"] {
            let path = Path::new("/sys/devices/system/cpu").join(name);
            self.file(&path, &system_files::cpu_list(setup))?;
        }
        Ok(())
    }

    /// Shows what the host has in `dir`. Nothing can be created in a directory of the host, so those
    /// that lead to a `missing` path are rebuilt, entry by entry.
    fn show_entries(&mut self, dir: &Path, missing: &[&Path]) -> io::Result<()> {
        let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path()));
        for path in paths.collect::<io::Result<BTreeSet<PathBuf>>>()? {
            if missing.contains(&&*path) {
                continue;
            }
            if missing.iter().any(|it| it.starts_with(&path)) {
                self.dirs(&path)?;
                self.show_entries(&path, missing)?;
            } else if let Ok(target) = fs::read_link(&path) {
                self.0.push(Step::Symlink {
                    target: text(target)?,
                    at: inside(&path)?,
                });
            } else if path.is_dir() || path.is_file() {
                self.show(&path)?;
            }
        }
        Ok(())
    }

    /// Shows paths that are in private directories. They must be sorted. Returns those that it has mounted.
    fn reveal<'a>(
        &mut self,
        paths: impl Iterator<Item = &'a PathBuf>,
    ) -> io::Result<Vec<&'a Path>> {
        let mut shown: Vec<&Path> = Vec::new();
        for path in paths {
            let is_inner = path.parent().is_some_and(is_private) && path != Path::new("/dev/shm");
            let is_plain = path.components().all(|it| it != Component::ParentDir);
            if is_inner
                && is_plain
                && path.exists()
                && !shown.last().is_some_and(|it| path.starts_with(it))
            {
                self.show(path)?;
                shown.push(path);
            }
        }
        Ok(shown)
    }

    fn show(&mut self, path: &Path) -> io::Result<()> {
        if path.is_dir() {
            self.dirs(path)?;
        } else {
            self.file(path, "")?;
        }
        self.bind(below("/host", path.canonicalize()?)?, path)?;
        // At once, so that no later step can create a file of the host.
        self.read_only(path, false)
    }

    fn dirs(&mut self, path: &Path) -> io::Result<()> {
        if let Some(parent) = path.parent() {
            self.dirs(parent)?;
            self.0.push(Step::Dir(inside(path)?));
        }
        Ok(())
    }

    fn file(&mut self, path: &Path, content: &str) -> io::Result<()> {
        self.dirs(path.parent().unwrap_or(path))?;
        self.0.push(Step::File(inside(path)?, content.to_owned()));
        Ok(())
    }

    fn bind(&mut self, from: CString, to: impl AsRef<Path>) -> io::Result<()> {
        self.0.push(Step::Bind {
            from,
            to: inside(to)?,
        });
        Ok(())
    }

    fn read_only(&mut self, path: impl AsRef<Path>, has_devices: bool) -> io::Result<()> {
        self.0.push(Step::ReadOnly {
            path: inside(path)?,
            has_devices,
        });
        Ok(())
    }
}
