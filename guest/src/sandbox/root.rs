//! Plans the filesystem that a machine sees: the host's files, read-only, and a few of its own.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use rustix::process::{getegid, geteuid};

use super::child::{Step, text};
use crate::interface::{ASSERTIONS_PATH, GuestError, Program, Setup};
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

/// Returns the steps, and the data directory without symbolic links.
pub fn steps(setup: &Setup, program: &Program) -> Result<(Vec<Step>, PathBuf), GuestError> {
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
    let mut plan = RootPlan(Vec::new());
    plan.build(setup, &data_dir, &visible)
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
    fn build(
        &mut self,
        setup: &Setup,
        data_dir: &Path,
        visible: &BTreeSet<PathBuf>,
    ) -> io::Result<()> {
        let map = |id: u32| format!("{} {id} 1", super::NOBODY);
        self.0.extend([
            Step::Detach(setup.host_name.clone()),
            Step::MapIds(c"/proc/self/setgroups".into(), "deny".to_owned()),
            Step::MapIds(c"/proc/self/uid_map".into(), map(geteuid().as_raw())),
            Step::MapIds(c"/proc/self/gid_map".into(), map(getegid().as_raw())),
            Step::Tmpfs(c"/tmp".into(), SMALL),
            Step::Enter(c"/tmp".into()),
        ]);
        self.0
            .extend([c"host", c"machine", c"proc", c"etc"].map(|dir| Step::Dir(dir.into())));
        self.0
            .extend([Step::Pivot(c"host"), Step::Tmpfs(inside("/")?, SMALL)]);

        let files = files_in_etc(setup);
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
        self.dirs(data_dir)?;
        let (temporary, others): (Vec<&PathBuf>, Vec<&PathBuf>) = visible
            .iter()
            .partition(|it| it.starts_with("/tmp") || it.starts_with("/dev/shm"));
        self.reveal(others.into_iter().filter(|it| it.starts_with("/run")))?;
        self.read_only("/", false)?;

        for device in DEVICES {
            self.bind(below("/host", device)?, device)?;
            self.read_only(device, true)?;
        }
        self.0.push(Step::File(c"/clock".into(), String::new()));
        self.bind(c"/clock".into(), vdso::PATH)?;
        self.0.extend([
            Step::Tmpfs(inside("/tmp")?, TEMPORARY),
            Step::Tmpfs(inside("/dev/shm")?, TEMPORARY),
        ]);
        self.reveal(temporary.into_iter())?;
        self.dirs(data_dir)?;
        self.0.extend([
            Step::Tmpfs(inside(data_dir)?, c"mode=700,size=4g"),
            Step::Hold(c"/proc".into()),
            Step::Enter(inside("/")?),
            Step::Pivot(c"."),
            Step::DropOldRoot,
        ]);
        Ok(())
    }

    fn add_system_dirs(&mut self, setup: &Setup) -> io::Result<()> {
        for dir in PRIVATE.into_iter().chain(["/dev/shm"]) {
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
            self.file(&path, &format!("0-{}\n", setup.cpus - 1))?;
        }
        self.bind(c"/proc".into(), "/proc")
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

    /// Shows paths that are in private directories. They must be sorted.
    fn reveal<'a>(&mut self, paths: impl Iterator<Item = &'a PathBuf>) -> io::Result<()> {
        let mut last: Option<&Path> = None;
        for path in paths {
            let is_inner = path.parent().is_some_and(is_private) && path != Path::new("/dev/shm");
            let is_plain = path.components().all(|it| it != Component::ParentDir);
            if is_inner && is_plain && path.exists() && !last.is_some_and(|it| path.starts_with(it))
            {
                self.show(path)?;
                last = Some(path);
            }
        }
        Ok(())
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

fn files_in_etc(setup: &Setup) -> [(&'static str, String); 3] {
    let hosts = setup
        .hosts
        .iter()
        .map(|(name, address)| format!("{address} {name}\n"));
    [
        (
            "/etc/hosts",
            format!("127.0.0.1 localhost\n{}", String::from_iter(hosts)),
        ),
        ("/etc/hostname", format!("{}\n", setup.host_name)),
        (
            "/etc/nsswitch.conf",
            "passwd: files\ngroup: files\nhosts: files\n".to_owned(),
        ),
    ]
}
