//! Notices code under test that bypasses the simulated disk.

use std::io::Read;

/// The `read` and `write` system calls of a thread. The simulated disk makes none.
#[derive(Clone, Copy, Default)]
pub struct RealIo {
    pub reads: u64,
    pub writes: u64,
}

impl RealIo {
    /// `None` where the kernel does not count them. This makes exactly one read itself.
    #[allow(clippy::disallowed_methods, reason = "it looks for real I/O")]
    fn of_this_thread() -> Option<Self> {
        let mut bytes = [0; 512];
        let mut file = std::fs::File::open("/proc/thread-self/io").ok()?;
        let len = file.read(&mut bytes).ok()?;
        let text = str::from_utf8(&bytes[..len]).ok()?;
        let field = |name| {
            let mut lines = text.lines();
            lines.find_map(|line| line.strip_prefix(name)?.parse().ok())
        };
        Some(RealIo {
            reads: field("syscr: ")?,
            writes: field("syscw: ")?,
        })
    }
}

/// Runs `work`, and counts its real I/O on this thread. A mount refuses writes to real files itself,
/// so nothing counts under one: what is left goes to eventfds, pipes and allowed files.
pub fn watch_real_io<T>(work: impl FnOnce() -> T) -> (T, RealIo) {
    if crate::interposer::INTERPOSER.get().is_some() {
        return (work(), RealIo::default());
    }
    let before = RealIo::of_this_thread();
    let result = work();
    let counts = before.zip(RealIo::of_this_thread());
    let real_io = counts.map(|(before, after)| RealIo {
        reads: after.reads.saturating_sub(before.reads + 1),
        writes: after.writes.saturating_sub(before.writes),
    });
    (result, real_io.unwrap_or_default())
}
