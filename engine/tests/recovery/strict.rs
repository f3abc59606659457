//! `Store::open_strict` refuses a last record that does not look torn. So its store must write in
//! such a way that every record which a power cut tears does look torn.

use std::path::Path;
use std::sync::Arc;

use afterimage_disk::disk::{CrashPoint, CrashTrigger, Fates, Pattern, SimFs};
use afterimage_disk::rng::Ratio;
use afterimage_engine::host::CountingEnv;
use afterimage_engine::store::{Options, Report, Store};
use afterimage_engine::{Error, Host, Step};
use afterimage_testing::{StoreExt, batch};

const SEEDS: u64 = 400;

fn open(disk: &SimFs) -> Result<(Store, Report), Error> {
    let host = Host {
        fs: disk.boot(),
        env: Arc::new(CountingEnv::after(1)),
    };
    let options = Options {
        segment_bytes: 1024,
        ..Options::default()
    };
    Store::open_strict(host, Path::new("/log"), options).run()
}

/// Cuts the power after each operation of an append that is larger than its segment, and opens the
/// store again. `short_io` is the share of the append's writes that are short.
fn assert_torn_appends_open(short_io: Ratio) {
    let mut torn_tails = 0;
    for seed in 0..SEEDS {
        for nth in 1.. {
            let disk = SimFs::new(seed);
            let (store, _) = open(&disk).unwrap();
            store.write(batch(1, 100));
            disk.short_io(short_io);
            disk.arm_crash(CrashTrigger {
                pattern: Pattern::any(),
                nth,
                point: CrashPoint::After,
            });
            store.submit(batch(2, 1200)).unwrap();
            let mut writer = store.writer();
            while writer.step().is_ok_and(|step| step != Step::Idle) {}
            if !disk.crash_fired() {
                break;
            }
            disk.power_cut(&Fates::Random(seed));
            disk.short_io(Ratio::NEVER);
            let (_, report) =
                open(&disk).unwrap_or_else(|error| panic!("seed {seed}, operation {nth}: {error}"));
            torn_tails += u32::from(report.torn_tail.is_some());
        }
    }
    assert!(torn_tails > 0);
}

/// Unless the space is allocated first, a file that grows may show stale bytes.
#[test]
fn a_torn_append_that_grows_the_segment_is_not_taken_for_damage() {
    assert_torn_appends_open(Ratio::NEVER);
}

/// Unless a partly written sector is completed and synced first, later sectors may survive alone.
#[test]
fn a_torn_append_with_short_writes_is_not_taken_for_damage() {
    assert_torn_appends_open(Ratio {
        numerator: 1,
        denominator: 2,
    });
}
