//! What a machine's `/proc` shows. Each file is written when a program is about to use its path.

mod processes;

use std::io;
use std::path::Path;

use self::processes::INIT;
use super::Kernel;
use crate::memory::SECOND_NS;
use crate::objects::ObjectId;
use crate::sandbox::CGROUP_DIR;

/// The unit of the times in `/proc`.
const TICK_NS: u64 = SECOND_NS / 100;

type Content = fn(&Kernel) -> String;

/// The files that describe the whole machine.
const FILES: [(&str, Content); 23] = [
    ("cgroups", |_| CONTROLLERS.to_owned()),
    ("cpuinfo", |kernel| {
        let describe = |cpu| format!("processor\t: {cpu}\ncpu MHz\t\t: 2000.000\n\n");
        (0..kernel.hardware.setup.cpus).map(describe).collect()
    }),
    ("filesystems", |_| {
        "\text4\nnodev\tcgroup2\nnodev\tproc\nnodev\ttmpfs\n".to_owned()
    }),
    ("loadavg", |_| "0.00 0.00 0.00 1/1 2\n".to_owned()),
    ("meminfo", |_| MEMORY.to_owned()),
    ("mounts", mounts),
    ("net/if_inet6", |_| {
        format!("{:032x} 01 80 10 80       lo\n", 1)
    }),
    ("net/tcp", |kernel| kernel.hardware.objects.list_tcp(false)),
    ("net/tcp6", |kernel| kernel.hardware.objects.list_tcp(true)),
    ("net/udp", |kernel| kernel.hardware.objects.list_udp(false)),
    ("net/udp6", |kernel| kernel.hardware.objects.list_udp(true)),
    ("net/unix", |kernel| kernel.hardware.objects.list_unix()),
    ("stat", |kernel| {
        let boot_s = (kernel.wall_ns() - kernel.uptime_ns()) / SECOND_NS;
        format!("cpu  0 0 0 0 0 0 0 0 0 0\ncpu0 0 0 0 0 0 0 0 0 0 0\nbtime {boot_s}\n")
    }),
    ("sys/fs/file-max", |_| format!("{}\n", i64::MAX)),
    ("sys/fs/nr_open", |_| "1048576\n".to_owned()),
    ("sys/kernel/hostname", |kernel| {
        format!("{}\n", kernel.hardware.setup.host_name)
    }),
    ("sys/kernel/pid_max", |_| "4194304\n".to_owned()),
    ("sys/kernel/random/boot_id", |kernel| {
        kernel.hardware.boot.uuid() + "\n"
    }),
    ("sys/kernel/random/uuid", |kernel| {
        // The digest changes with each call.
        kernel.hardware.boot.derived_uuid(kernel.hardware.digest) + "\n"
    }),
    ("sys/net/core/somaxconn", |_| "4096\n".to_owned()),
    ("sys/vm/max_map_count", |_| "1048576\n".to_owned()),
    ("sys/vm/overcommit_memory", |_| "1\n".to_owned()),
    ("uptime", |kernel| {
        let ticks = kernel.uptime_ns() / TICK_NS;
        format!("{0}.{1:02} {0}.{1:02}\n", ticks / 100, ticks % 100)
    }),
];

const MEMORY: &str = "MemTotal: 8388608 kB\nMemFree: 4194304 kB\nMemAvailable: 4194304 kB\n\
                      Buffers: 0 kB\nCached: 0 kB\nSwapTotal: 0 kB\nSwapFree: 0 kB\n";

/// With cgroup v2, each controller is in the hierarchy 0.
const CONTROLLERS: &str = "#subsys_name\thierarchy\tnum_cgroups\tenabled\ncpuset\t0\t1\t1\n\
                           cpu\t0\t1\t1\ncpuacct\t0\t1\t1\nmemory\t0\t1\t1\npids\t0\t1\t1\n";

/// The source, the path, the type and the options of each mount.
fn all_mounts(kernel: &Kernel) -> Vec<[String; 4]> {
    let sandbox = &kernel.system.sandbox;
    let mut all = match sandbox.container {
        Some(_) => vec![["overlay", "/", "overlay", "rw"]],
        None => vec![
            ["/dev/root", "/", "ext4", "ro"],
            ["tmpfs", "/tmp", "tmpfs", "rw"],
        ],
    };
    all.extend([
        ["proc", "/proc", "proc", "ro"],
        ["cgroup", CGROUP_DIR, "cgroup2", "ro"],
        ["tmpfs", "/dev/shm", "tmpfs", "rw"],
    ]);
    let volumes = sandbox.container.iter().flat_map(|it| &it.volumes);
    let paths = [&sandbox.data_dir]
        .into_iter()
        .chain(volumes.map(|(path, _)| path));
    let paths = Vec::from_iter(paths.map(|path| path.to_string_lossy().replace(' ', "\\040")));
    all.extend(paths.iter().map(|path| ["/dev/data", path, "ext4", "rw"]));
    all.iter().map(|mount| mount.map(str::to_owned)).collect()
}

fn mounts(kernel: &Kernel) -> String {
    let line = |mount: &[String; 4]| mount.join(" ") + " 0 0\n";
    all_mounts(kernel).iter().map(line).collect()
}

fn mount_info(kernel: &Kernel) -> String {
    let line = |(id, [source, path, kind, options]): (u32, [String; 4])| {
        format!("{id} 1 0:{id} / {path} {options} - {kind} {source} {options}\n")
    };
    (1..).zip(all_mounts(kernel)).map(line).collect()
}

/// The names that follow `/proc` in an absolute path, or `None` if the path leads elsewhere.
fn below_proc(path: &Path) -> Option<Vec<&str>> {
    let (first, rest): (&[&str], _) = match path.strip_prefix("/proc") {
        Ok(rest) => (&[], rest),
        Err(_) => (&["self", "fd"], path.strip_prefix("/dev/fd").ok()?),
    };
    let names = rest.iter().map(|name| name.to_str().unwrap_or("?"));
    Some(first.iter().copied().chain(names).collect())
}

impl Kernel<'_> {
    /// Brings what an absolute path names up to date, if it is in `/proc`.
    pub(super) fn prepare_path(&self, path: &Path) -> io::Result<()> {
        let Some(names) = below_proc(path) else {
            return Ok(());
        };
        match names[..] {
            [] => self.show_all_processes()?,
            [name, ..] if let Some(id) = self.process_named(name) => {
                return self.show_process(name, id, &names[1..]);
            }
            _ => {}
        }
        let dir = self.system.sandbox.proc_dir();
        let wanted = names.join("/");
        for (name, content) in FILES {
            if Path::new(name).starts_with(&wanted) {
                dir.file(Path::new(name), content(self).as_bytes())?;
            }
        }
        Ok(())
    }

    /// For a prepared path: the file of `/proc` that it needs and that is not simulated. A process that
    /// has ended or a closed descriptor is missing on Linux too.
    pub(super) fn missing_proc_file(&self, path: &Path) -> Option<String> {
        let names = below_proc(path).filter(|names| !names.contains(&".."))?;
        let dir = self.system.sandbox.proc_dir();
        let lacks = |names: &[&str]| !dir.has(Path::new(&names.join("/")));
        let shown = match (self.process_named(names.first()?), &names[1..]) {
            (None, _) => lacks(&names).then(|| names.join("/")),
            (Some(_), ["net", name]) => lacks(&names[1..]).then(|| format!("net/{name}")),
            (Some(id), [name, ..]) if !lacks(&names[..1]) && lacks(&names[..2]) => {
                Some(format!("{}/{name}", if id == INIT { "1" } else { "PID" }))
            }
            (Some(_), _) => None,
        };
        Some(format!("/proc/{}", shown?))
    }

    /// The socket, pipe or the like that a path such as `/proc/self/fd/1` leads to.
    pub(super) fn object_at(&self, path: &Path) -> Option<ObjectId> {
        let [process, "fd", descriptor] = below_proc(path)?[..] else {
            return None;
        };
        let processes = &self.system.processes;
        let process = match (self.process_named(process)?, descriptor) {
            // In a container, the output of process 1 is the log.
            (INIT, "1" | "2") => {
                (processes.values()).find(|it| it.parent.is_none() && it.job.is_none())?
            }
            (id, _) => &processes[&self.thread_with_id(id)?.process],
        };
        process.objects.get(&descriptor.parse().ok()?).copied()
    }
}
