//! What a machine's `/proc` shows. Each file is written when a program is about to use its path.

mod processes;

use std::io;
use std::path::Path;

use super::Kernel;
use crate::memory::SECOND_NS;
use crate::objects::ObjectId;

/// The unit of the times in `/proc`.
const TICK_NS: u64 = SECOND_NS / 100;

type Content = fn(&Kernel) -> String;

/// The files that describe the whole machine.
const FILES: [(&str, Content); 13] = [
    ("cpuinfo", |kernel| {
        let describe = |cpu| format!("processor\t: {cpu}\ncpu MHz\t\t: 2000.000\n\n");
        (0..kernel.hardware.setup.cpus).map(describe).collect()
    }),
    ("loadavg", |_| "0.00 0.00 0.00 1/1 2\n".to_owned()),
    ("meminfo", |_| MEMORY.to_owned()),
    ("mounts", mounts),
    ("net/tcp", |kernel| kernel.hardware.objects.list_tcp()),
    ("net/udp", |kernel| kernel.hardware.objects.list_udp()),
    ("net/unix", |kernel| kernel.hardware.objects.list_unix()),
    ("stat", |kernel| {
        let boot_s = (kernel.wall_ns() - kernel.uptime_ns()) / SECOND_NS;
        format!("cpu  0 0 0 0 0 0 0 0 0 0\ncpu0 0 0 0 0 0 0 0 0 0 0\nbtime {boot_s}\n")
    }),
    ("sys/kernel/pid_max", |_| "4194304\n".to_owned()),
    ("sys/kernel/random/boot_id", |kernel| {
        kernel.hardware.boot.uuid() + "\n"
    }),
    ("sys/net/core/somaxconn", |_| "4096\n".to_owned()),
    ("sys/vm/overcommit_memory", |_| "1\n".to_owned()),
    ("uptime", |kernel| {
        let ticks = kernel.uptime_ns() / TICK_NS;
        format!("{0}.{1:02} {0}.{1:02}\n", ticks / 100, ticks % 100)
    }),
];

const MEMORY: &str = "MemTotal: 8388608 kB\nMemFree: 4194304 kB\nMemAvailable: 4194304 kB\n\
                      Buffers: 0 kB\nCached: 0 kB\nSwapTotal: 0 kB\nSwapFree: 0 kB\n";

fn mounts(kernel: &Kernel) -> String {
    let data_dir = kernel.system.sandbox.data_dir.to_string_lossy();
    format!(
        "/dev/root / ext4 ro 0 0\nproc /proc proc ro 0 0\ntmpfs /tmp tmpfs rw 0 0\n\
         tmpfs /dev/shm tmpfs rw 0 0\n/dev/data {} ext4 rw 0 0\n",
        data_dir.replace(' ', "\\040")
    )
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

    /// The socket, pipe or the like that a path such as `/proc/self/fd/1` leads to.
    pub(super) fn object_at(&self, path: &Path) -> Option<ObjectId> {
        let [process, "fd", descriptor] = below_proc(path)?[..] else {
            return None;
        };
        let thread = self.thread_with_id(self.process_named(process)?)?;
        let objects = &self.system.processes[&thread.process].objects;
        objects.get(&descriptor.parse().ok()?).copied()
    }
}
