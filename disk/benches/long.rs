//! Benchmarks `SimFs` with thousands of files, up to 100,000 operations, and a fork (copy) of the
//! disk before each, as in a crash search: `cargo bench -p afterimage-disk --bench long`.

#![allow(clippy::disallowed_methods)] // A benchmark reads the clock.

use std::hint::black_box;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use afterimage_disk::disk::{Fates, Process, Profile, SimFs};
use afterimage_disk::fs::{File, Fs, SyncMode};
use afterimage_disk::rng::SimRng;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const FILES: u64 = 5_000;
const DIRS: u64 = 50;
const OPERATIONS: u32 = 100_000;

fn path(file: u64) -> PathBuf {
    format!("d{}/{file}", file % DIRS).into()
}

/// The workload: a simulated program that changes random files.
struct Program {
    disk: SimFs,
    process: Process,
    rng: SimRng,
    syncs: bool,
    operations: u32,
    fork_time: Duration,
}

impl Program {
    fn start(profile: Profile, syncs: bool) -> io::Result<Self> {
        let disk = SimFs::with_profile(1, profile);
        let process = disk.process();
        for dir in 0..DIRS {
            process.create_dir(Path::new(&format!("d{dir}")))?;
        }
        for file in 0..FILES {
            let created = process.create_file(&path(file))?;
            created.write_at(&[1; 4096], 0)?;
        }
        disk.sync_all();
        Ok(Program {
            disk,
            process,
            rng: SimRng::new(1, "program"),
            syncs,
            operations: 0,
            fork_time: Duration::ZERO,
        })
    }

    /// Called before each operation: counts it, and times a fork of the disk.
    fn crash_point(&mut self) {
        let start = Instant::now();
        drop(black_box(self.disk.fork()));
        self.fork_time += start.elapsed();
        self.operations += 1;
    }

    fn sync(&mut self, file: &dyn File) -> io::Result<()> {
        if self.syncs {
            self.crash_point();
            file.sync(SyncMode::Data)?;
        }
        Ok(())
    }

    /// Overwrites a sector of one file, and replaces another by a write and a rename.
    fn work(&mut self) -> io::Result<()> {
        let file = self.process.open_file(&path(self.rng.below(FILES)))?;
        let at = self.rng.below(8) * 512;
        self.crash_point();
        file.write_at(&[2; 512], at)?;
        self.sync(&file)?;

        let to = path(self.rng.below(FILES));
        let new = to.with_extension("new");
        self.crash_point();
        let file = self.process.create_file(&new)?;
        self.crash_point();
        file.write_at(&[3; 2000], 0)?;
        self.sync(&file)?;
        self.crash_point();
        self.process.rename(&new, &to)?;
        if self.syncs {
            self.crash_point();
            self.process
                .sync_dir(to.parent().unwrap_or(Path::new("")))?;
        }
        Ok(())
    }
}

fn main() -> io::Result<()> {
    for (profile, syncs, operations) in [
        (Profile::EXT4_ORDERED, true, OPERATIONS),
        (Profile::POSIX_WORST, true, OPERATIONS),
        (Profile::POSIX_WORST, false, OPERATIONS / 10),
    ] {
        let mut program = Program::start(profile, syncs)?;
        let start = Instant::now();
        while program.operations < operations {
            program.work()?;
        }
        let total = start.elapsed();
        let us_per_op = |time: Duration| time.as_secs_f64() * 1e6 / f64::from(program.operations);
        println!(
            "{profile}, {}: {} operations in {:.2} s: {:.2} us each, and {:.2} us the fork",
            if syncs { "synced" } else { "not synced" },
            program.operations,
            total.as_secs_f64(),
            us_per_op(total - program.fork_time),
            us_per_op(program.fork_time),
        );
        let start = Instant::now();
        let predictor = program.disk.predictor();
        let prepared = start.elapsed();
        let start = Instant::now();
        program.disk.fork().power_cut_unreported(&Fates::KeepAll);
        println!(
            "    a power cut with {} units pending: {:.0} us to prepare, {:.0} us to carry out",
            predictor.units().len(),
            prepared.as_secs_f64() * 1e6,
            start.elapsed().as_secs_f64() * 1e6,
        );
    }
    Ok(())
}
