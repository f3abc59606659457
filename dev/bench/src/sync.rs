//! The benchmarks W1 to W3 of `dev/bench/README.md`: each writer appends entries of 256 B, and
//! waits until they are durable. Our engine is compared with other logs and bare loops (`raw_*`).

use std::path::Path;

use crate::log::{Log, Payloads, Result, subdir};
use crate::ours::Ours;
use crate::peers::{OkayWal, RaftEngine};
use crate::raw::{RawGroup, RawZero};
use crate::raw_direct::RawDirect;
use crate::rounds::{interleave, print, timed};
use crate::settings::Settings;

const ENTRY_BYTES: usize = 256;
/// The bytes that our format adds to each entry. One bare loop adds as many, to show their cost.
const FRAME: usize = 48;
/// Not measured: at first no segment is preallocated, and the caches and the allocator are cold.
const WARM_UP_ROUNDS: usize = 3;

struct Workload {
    title: &'static str,
    writers: usize,
    /// Entries that become durable together.
    batch: usize,
    /// Appends of each writer in a round.
    times: usize,
}

pub fn run(name: &str, settings: &Settings) -> Result<()> {
    let workload = match name {
        "w1" => Workload {
            title: "W1: one 256 B entry a sync",
            writers: 1,
            batch: 1,
            times: 400,
        },
        "w2" => Workload {
            title: "W2: batches of 64 entries",
            writers: 1,
            batch: 64,
            times: 150,
        },
        "w3" => Workload {
            title: "W3: 16 writers, each waiting for each of its entries",
            writers: 16,
            batch: 1,
            times: 100,
        },
        other => unreachable!("{other} is not a workload of this module"),
    };
    compare(&workload, settings)
}

fn compare(workload: &Workload, settings: &Settings) -> Result<()> {
    let dir = tempfile::tempdir_in(&settings.dir)?;
    type Make<'a> = &'a dyn Fn(&Path) -> Result<Box<dyn Log>>;
    // The baseline is a bare loop. `raw_zero` writes into a file of zeros, here with 0 bytes added
    // to each entry. `raw_gc` is the simplest group commit.
    let baseline: (&str, Make) = match workload.writers {
        1 => ("raw_zero", &|path| Ok(Box::new(RawZero::new(path, 0)?))),
        _ => ("raw_gc", &|path| Ok(Box::new(RawGroup::new(path)?))),
    };
    let mut makers: Vec<(&str, Make)> = vec![
        baseline,
        ("ours", &|path| Ok(Box::new(Ours::open(path)?))),
        ("ours, buffered", &|path| {
            Ok(Box::new(Ours::buffered(path)?))
        }),
        ("ours, log thread woken", &|path| {
            Ok(Box::new(Ours::waking(path)?))
        }),
        ("raft-engine, prefilled", &|path| {
            Ok(Box::new(RaftEngine::open(path)?.past_the_first_file()?))
        }),
        ("okaywal, entries kept", &|path| {
            Ok(Box::new(OkayWal::open(path)?))
        }),
    ];
    if workload.writers == 1 {
        makers.push(("raw_zero, our frames", &|path| {
            Ok(Box::new(RawZero::new(path, FRAME)?))
        }));
        makers.push(("raw_direct", &|path| Ok(Box::new(RawDirect::new(path)?))));
    }
    makers.retain(|(name, _)| *name == baseline.0 || settings.wants(name));
    let mut logs = Vec::new();
    for (name, make) in makers {
        logs.push((name, make(&subdir(&dir, name)?)?));
    }
    let names: Vec<_> = logs.iter().map(|(name, _)| *name).collect();
    let payloads = Payloads::new(ENTRY_BYTES);
    let rows = interleave(&names, WARM_UP_ROUNDS, settings.rounds, |contestant| {
        round(workload, &payloads, &*logs[contestant].1)
    })?;
    let entries = workload.writers * workload.batch * workload.times;
    print(workload.title, "entries/s", entries as f64, &rows);
    Ok(())
}

fn round(workload: &Workload, payloads: &Payloads, log: &dyn Log) -> Result<std::time::Duration> {
    // Make the batches before the clock starts, so that only the log is measured.
    let batches: Vec<_> = (0..workload.times as u64)
        .map(|n| payloads.batch(n, workload.batch))
        .collect();
    let write = |writer: usize| -> Result<()> {
        batches
            .iter()
            .try_for_each(|batch| log.append_durable(writer, batch))
    };
    timed(|| {
        if workload.writers == 1 {
            return write(0);
        }
        std::thread::scope(|scope| {
            let writers: Vec<_> = (0..workload.writers)
                .map(|writer| scope.spawn(move || write(writer)))
                .collect();
            writers
                .into_iter()
                .try_for_each(|writer| writer.join().map_err(|_| "a writer panicked")?)
        })
    })
}
