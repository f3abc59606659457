//! A failed sync *poisons* a store: it refuses all changes until it is opened again.
//! A `Rig` is a store in a temporary directory, with the events that it has reported (`seen`).

use afterimage_testing::{Op, Switch, failing};

use super::*;

#[test]
fn a_poisoned_store_refuses_everything() {
    let fails = Switch::default();
    let rig = Rig::on(Arc::new(failing(Op::Sync, &fails)), options());
    rig.store.write(entries(2, 1..=10));
    // These tasks exist before the failure, and must stop too.
    let mut preallocator = rig.store.preallocator();
    let mut writer = rig.store.writer();
    let mut install = rig.store.receive(meta(9, 20), vec![1; 10]);
    fails.set(true);
    rig.store.submit(entries(2, 11..=11)).unwrap();
    let error = loop {
        match writer.step() {
            Ok(step) => assert_eq!(step, Step::Ran),
            Err(e) => break e,
        }
    };
    assert!(matches!(error, Error::Io { .. }));
    // The disk works again, but the store must stay poisoned.
    fails.set(false);

    let is_poisoned = |result: Result<(), Error>| matches!(result, Err(Error::Poisoned));
    assert!(rig.store.is_poisoned());
    assert!(is_poisoned(rig.store.submit(entries(2, 12..=12)).map(drop)));
    assert!(is_poisoned(rig.store.truncate_suffix(Index(11)).map(drop)));
    assert!(is_poisoned(writer.step().map(drop)));
    assert!(is_poisoned(install.step().map(drop)));
    let save = rig.store.save_snapshot(meta(2, 9), source(vec![8; 10]));
    assert!(is_poisoned(save.run().map(drop)));
    assert!(!preallocator.has_work() && !rig.store.cleaner().has_work());
    preallocator.begin();
    assert!(!preallocator.has_work());
    assert_eq!(rig.store.durable_index(), Index(10));
    let poisoned = |e: &&Event| matches!(e, Event::Poisoned);
    assert_eq!(rig.seen.lock().unwrap().iter().filter(poisoned).count(), 1);
}
