//! Tests `Explore` as its users meet it: on small stores, correct ones and ones with a seeded bug.

mod log;

use afterimage_disk::explore::{Acks, Explore, Explored, Level};

use log::{Log, Variant};

fn explore(explore: Explore, variant: Variant) -> Explored {
    explore.run(
        |_, acks| {
            let mut log = Log::open(variant)?;
            for key in [1, 2] {
                log.put(key)?;
                acks.ack(key);
            }
            Ok(())
        },
        |_, acked| {
            let mut log = Log::open(variant)?;
            log.put(9)?;
            let keys = Log::open(variant)?.keys;
            let is_all_there = acked.iter().chain(&[9]).all(|key| keys.contains(key));
            if is_all_there && !keys.contains(&0) {
                Ok(())
            } else {
                Err(format!("acknowledged {acked:?}, found {keys:?}").into())
            }
        },
    )
}

#[test]
fn a_repair_without_a_directory_sync_is_found() {
    let explored = explore(
        Explore::new().level(Level::All),
        Variant::RepairWithoutDirSync,
    );
    assert!(explored.failure.is_some(), "{explored}");
}

#[test]
fn an_ignored_sync_error_is_found() {
    let explored = explore(Explore::new(), Variant::IgnoresSyncError);
    assert!(explored.failure.is_some(), "{explored}");
}

#[test]
fn a_store_that_is_not_on_the_simulated_disk_is_vacuous() {
    let workload = |_, acks: &Acks<u8>| {
        acks.ack(1);
        Ok(())
    };
    let explored = Explore::new().run(workload, |_, _| Ok(()));
    assert!(explored.failure.is_some(), "{explored}");
}

#[test]
fn a_record_without_a_checksum_is_told_to_get_one() {
    let failure = explore(Explore::new(), Variant::NoChecksum)
        .failure
        .unwrap();
    assert!(failure.explanation.contains("checksum"), "{failure}");
}

#[test]
fn explanation_and_trace_are_of_one_crash() {
    for variant in [Variant::NoSync, Variant::NoDirSync, Variant::NoChecksum] {
        let failure = explore(Explore::new(), variant).failure.unwrap();
        let words: Vec<_> = failure.explanation.split_whitespace().collect();
        let first = words.join(" ");
        let first = first.split("----").next().unwrap();
        assert!(first.contains(&failure.what), "{failure}");
    }
}
