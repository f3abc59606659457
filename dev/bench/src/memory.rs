//! Measures the benchmark's memory use, as the kernel reports it in `/proc/self`.

use crate::log::Result;

/// The largest resident set so far, in KiB.
pub fn peak_kib() -> Result<u64> {
    field("VmHWM:")
}

/// Runs `work`. Returns its result, and the peak growth of the resident set in KiB.
pub fn peak_growth<T>(work: impl FnOnce() -> Result<T>) -> Result<(T, u64)> {
    // Writing "5" resets the peak.
    std::fs::write("/proc/self/clear_refs", "5")?;
    let before = field("VmRSS:")?;
    let value = work()?;
    Ok((value, peak_kib()?.saturating_sub(before)))
}

fn field(name: &str) -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let number = line.and_then(|line| line.split_whitespace().next());
    Ok(number.ok_or("the kernel does not say")?.parse()?)
}

/// Allocates, touches and frees this much memory, to warm it up before a measurement. A virtual
/// machine may return idle memory to its host after a second or two (free page reporting). Faulting
/// it back in is slow: 3 s for 2 GiB of page cache.
pub fn touch(mib: u64) -> Result<()> {
    let bytes = usize::try_from(mib << 20)?;
    let mut touched: Vec<u8> = Vec::new();
    touched.try_reserve_exact(bytes)?;
    touched.resize(bytes, 1);
    drop(std::hint::black_box(touched));
    Ok(())
}
