//! The directories of processes and threads in `/proc`. They have no ID, time or size of the host.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::{TICK_NS, mount_info, mounts};
use crate::identity::{IdKind, Identity};
use crate::kernel::{Kernel, State, Thread};
use crate::sandbox::numbers_in;
use crate::tracee::{InnerIds, Tracee};

/// The process that adopts orphans. On the host it is a copy of the simulator, so all that is shown
/// of it is made up.
pub(super) const INIT: u64 = 1;
/// The entries that a listing of a process's directory shows. The others cost more to prepare.
const LISTED: [&str; 5] = ["cmdline", "comm", "stat", "statm", "status"];

/// What `stat` and `status` say of a thread.
struct Summary {
    id: u64,
    name: String,
    state: &'static str,
    process: u64,
    parent: u64,
    group: u64,
    session: u64,
    threads: usize,
    started_ticks: u64,
    identity: Identity,
    /// The masks of the blocked, the ignored and the caught signals.
    signals: [u64; 3],
}

impl Summary {
    fn of_init() -> Summary {
        Summary {
            id: INIT,
            signals: [0; 3],
            name: "init".to_owned(),
            state: "S (sleeping)",
            process: INIT,
            parent: 0,
            group: INIT,
            session: INIT,
            threads: 1,
            started_ticks: 0,
            identity: Identity::default(),
        }
    }

    fn stat(&self) -> String {
        let Summary {
            id,
            name,
            parent,
            group,
            session,
            threads,
            started_ticks,
            ..
        } = self;
        format!(
            "{id} ({name}) {} {parent} {group} {session} 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads} 0 \
             {started_ticks} 67108864 4096 0 0 0 0 0 0 0 0 0 0 0 0 0 17 0 0 0 0 0 0 0 0 0 0 0 0 0 0\n",
            &self.state[..1]
        )
    }

    fn status(&self) -> String {
        let Summary {
            id,
            name,
            state,
            process,
            parent,
            threads,
            signals: [blocked, ignored, caught],
            ..
        } = self;
        let [user, group] = [IdKind::User, IdKind::Group].map(|kind| {
            let [real, effective, saved] = self.identity.ids(kind);
            format!("\t{real}\t{effective}\t{saved}\t{effective}")
        });
        format!(
            "Name:\t{name}\nState:\t{state}\nTgid:\t{process}\nPid:\t{id}\nPPid:\t{parent}\n\
             TracerPid:\t0\nUid:{user}\nGid:{group}\nVmSize:\t65536 kB\nVmRSS:\t16384 kB\n\
             Threads:\t{threads}\nSigBlk:\t{blocked:016x}\nSigIgn:\t{ignored:016x}\n\
             SigCgt:\t{caught:016x}\n"
        )
    }
}

impl Kernel<'_> {
    pub(super) fn thread_with_id(&self, id: u64) -> Option<&Thread> {
        self.system.threads.iter().find(|thread| thread.id == id)
    }

    fn id_of(&self, tracee: Tracee) -> Option<u64> {
        let mut threads = self.system.threads.iter();
        Some(threads.find(|thread| thread.tracee == tracee)?.id)
    }

    /// The ID that an entry of `/proc` stands for. It need not be in use.
    pub(super) fn process_named(&self, name: &str) -> Option<u64> {
        let current = &self.system.threads[self.system.current];
        match name {
            "self" => self.id_of(current.process),
            "thread-self" => Some(current.id),
            _ => name.parse().ok().filter(|id: &u64| id.to_string() == name),
        }
    }

    fn process_numbers(&self) -> BTreeSet<u64> {
        let threads = self.system.threads.iter();
        let firsts = threads.filter(|thread| thread.tracee == thread.process);
        firsts.map(|thread| thread.id).chain([INIT]).collect()
    }

    pub(super) fn show_all_processes(&self) -> io::Result<()> {
        self.show_numbered_dirs(Path::new(""), &self.process_numbers())
    }

    fn show_numbered_dirs(&self, parent: &Path, ids: &BTreeSet<u64>) -> io::Result<()> {
        let dir = self.system.sandbox.proc_dir();
        dir.prune(parent, ids)?;
        ids.iter()
            .try_for_each(|id| dir.dir(&parent.join(id.to_string())))
    }

    /// Prepares the path `/proc/NAME/REST`, in which the name stands for `id`.
    pub(super) fn show_process(&self, name: &str, id: u64, rest: &[&str]) -> io::Result<()> {
        let dir = self.system.sandbox.proc_dir();
        let mut at = PathBuf::from(id.to_string());
        let thread = self.thread_with_id(id);
        if thread.is_none() && id != INIT {
            return dir.remove(&at);
        }
        // The files of processes that have ended would fill the directory.
        dir.prune(
            Path::new(""),
            &(&self.process_numbers() | &BTreeSet::from([id])),
        )?;
        if name == "thread-self"
            && let Some(process) = self.process_named("self")
        {
            at = format!("{process}/task/{id}").into();
        }
        if matches!(name, "self" | "thread-self") {
            dir.link(Path::new(name), &at)?;
        }
        self.show_thread(&at, thread, rest)
    }

    /// Prepares the path `rest` in the directory `at` of a thread. Process 1 has no `thread`.
    fn show_thread(&self, at: &Path, thread: Option<&Thread>, rest: &[&str]) -> io::Result<()> {
        let dir = self.system.sandbox.proc_dir();
        dir.dir(at)?;
        let Some((&name, rest)) = rest.split_first() else {
            return LISTED
                .iter()
                .try_for_each(|name| self.show_thread(at, thread, &[name]));
        };
        let path = at.join(name);
        let content = match (name, thread) {
            ("task", _) => return self.show_tasks(&path, thread, rest),
            ("stat", _) => self.summary(thread)?.stat().into(),
            ("status", _) => self.summary(thread)?.status().into(),
            ("comm", _) => (self.summary(thread)?.name + "\n").into(),
            ("statm", _) => b"16384 4096 0 0 0 0 0\n".into(),
            ("cgroup", _) => b"0::/\n".into(),
            ("mounts", _) => mounts(self).into(),
            ("mountinfo", _) => mount_info(self).into(),
            ("oom_score_adj", _) => b"0\n".into(),
            ("root", _) => return dir.link(&path, Path::new("/")),
            ("net", _) => {
                self.prepare_path(Path::new("/proc/net"))?;
                return dir.link(&path, Path::new("/proc/net"));
            }
            ("cmdline", None) => b"init\0".into(),
            ("cmdline" | "environ" | "limits", Some(thread)) => fs::read(on_host(thread, name))?,
            ("exe" | "cwd", Some(thread)) => {
                return dir.link(&path, &fs::read_link(on_host(thread, name))?);
            }
            ("auxv", Some(thread)) => {
                bytemuck::cast_slice(&self.system.processes[&thread.process].auxv).to_vec()
            }
            ("maps", Some(thread)) => {
                let maps = fs::read(on_host(thread, name))?;
                String::from_iter(String::from_utf8_lossy(&maps).lines().map(without_inode)).into()
            }
            ("fd", Some(thread)) => return self.show_descriptors(&path, thread, rest),
            _ => return Ok(()),
        };
        dir.file(&path, &content)
    }

    fn show_tasks(&self, at: &Path, of: Option<&Thread>, rest: &[&str]) -> io::Result<()> {
        let ids = match of {
            Some(thread) => self
                .threads_of(thread.process)
                .map(|thread| thread.id)
                .collect(),
            None => BTreeSet::from([INIT]),
        };
        self.show_numbered_dirs(at, &ids)?;
        match rest.first().and_then(|name| name.parse().ok()) {
            Some(id) if ids.contains(&id) => self.show_thread(
                &at.join(id.to_string()),
                self.thread_with_id(id),
                &rest[1..],
            ),
            _ => Ok(()),
        }
    }

    fn threads_of(&self, process: Tracee) -> impl Iterator<Item = &Thread> {
        let threads = self.system.threads.iter();
        threads.filter(move |thread| thread.process == process)
    }

    /// The directory is changed in place, because a program may have it open.
    fn show_descriptors(&self, at: &Path, thread: &Thread, rest: &[&str]) -> io::Result<()> {
        let dir = self.system.sandbox.proc_dir();
        let real = on_host(thread, "fd");
        let mut shown = numbers_in(&real)?;
        dir.prune(at, &shown)?;
        if let Some(name) = rest.first() {
            shown.retain(|number| name.parse() == Ok(*number));
        }
        let objects = &self.system.processes[&thread.process].objects;
        for number in shown {
            let target = match objects.get(&(number as i32)) {
                Some(object) => self.hardware.objects.link_text(*object).into(),
                None => fs::read_link(real.join(number.to_string()))?,
            };
            dir.link(&at.join(number.to_string()), &target)?;
        }
        Ok(())
    }

    fn summary(&self, thread: Option<&Thread>) -> io::Result<Summary> {
        let Some(thread) = thread else {
            return Ok(Summary::of_init());
        };
        let InnerIds {
            process,
            group,
            session,
            ..
        } = thread.tracee.inner_ids()?;
        let status = thread.tracee.status()?;
        let parent = self.system.processes[&thread.process].parent;
        Ok(Summary {
            id: thread.id,
            signals: [status.sigblk, status.sigign, status.sigcgt],
            name: thread.tracee.name()?,
            state: match thread.state {
                State::Waits(_) => "S (sleeping)",
                State::Lends(_) => "D (disk sleep)",
                State::Parked => "Z (zombie)",
                _ => "R (running)",
            },
            identity: self.system.processes[&thread.process].identity,
            process,
            parent: parent.and_then(|parent| self.id_of(parent)).unwrap_or(INIT),
            group,
            session,
            threads: self.threads_of(thread.process).count(),
            started_ticks: (thread.started_ns - self.hardware.boot.at_ns) / TICK_NS,
        })
    }
}

fn on_host(thread: &Thread, name: &str) -> PathBuf {
    format!("/proc/{}/{name}", thread.tracee.0).into()
}

/// A line of `maps` is `START-END MODE OFFSET DEVICE INODE PATH`.
fn without_inode(line: &str) -> String {
    let mut words = line.splitn(6, ' ');
    let place = Vec::from_iter(words.by_ref().take(3)).join(" ");
    format!(
        "{place} 00:00 0 {}\n",
        words.nth(2).unwrap_or("").trim_start()
    )
}
