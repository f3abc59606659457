use std::collections::BTreeMap;

use afterimage_history::{Isolation, Model};

use super::*;

/// Three requests are open at a time, and end in any order and in any way.
#[test]
fn no_value_is_overwritten_unread_or_after_a_restart_and_each_key_is_read_at_the_end() {
    for seed in 0..20 {
        let plan = Plan {
            seed,
            ..Plan::default()
        };
        let mut rng = SimRng::new(seed, "test");
        let operations = ["write", "read", "cas"];
        let mut requests = Requests::new(DataModel::Linear(Model::Register), &operations, &plan);
        // The time of each key's last acknowledgement, and when its last successful read began.
        let (mut acked, mut read) = (BTreeMap::new(), BTreeMap::new());
        let (mut open, mut tried, mut frozen) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        // What each key has. A write takes effect when it is sent, so a read shows it while it hangs.
        let (mut stored, mut shown) = (BTreeMap::new(), BTreeSet::new());
        let (mut values, mut overwrites, mut swaps) = (BTreeSet::new(), 0, 0);
        for time in 0..1000 {
            if rng.below(100) == 0 {
                requests.note_restart();
                frozen.clone_from(&tried);
            }
            let request = requests.next();
            let key = request.key.unwrap();
            if request.f != "read" {
                assert!(acked.get(&key) <= read.get(&key));
                // A key from before a restart takes a write only after a read has shown a hung one.
                assert!(shown.remove(&key) || !frozen.contains(&key));
                let value = request.value.get(1).unwrap_or(&request.value);
                assert!(values.insert(value.as_u64()));
                stored.insert(key, value.clone());
                overwrites += u32::from(acked.contains_key(&key));
                swaps += u32::from(request.f == "cas");
                tried.insert(key);
            }
            open.push((time, request));
            if open.len() == 3 {
                let (began, request) = open.swap_remove(rng.below(3) as usize);
                let done = *rng.pick(&[Done::Ok, Done::Ok, Done::Ok, Done::Fail, Done::Info]);
                let key = request.key.unwrap();
                let value = match request.f {
                    "read" => stored.get(&key).cloned().unwrap_or_default(),
                    _ => request.value.clone(),
                };
                match (done, request.f) {
                    (Done::Ok, "read") => {
                        _ = read.insert(key, began.max(*read.get(&key).unwrap_or(&0)));
                        if open
                            .iter()
                            .any(|(_, it)| it.f == "write" && it.value == value)
                        {
                            shown.insert(key);
                        }
                    }
                    (Done::Ok, _) => _ = acked.insert(key, time + 1),
                    _ => {}
                }
                requests.follow(&request, done, &value);
            }
        }
        let last = requests.last_reads().into_iter().map(|it| it.key.unwrap());
        assert_eq!(BTreeSet::from_iter(last), tried);
        assert!(overwrites > 20 && swaps > 10, "{overwrites}, {swaps}");
    }
}

/// A register with one write under way, which two other requests have overtaken.
fn with_hung_write(seed: u64) -> (Requests, Request) {
    with_hung(seed, Model::Register, "write", SELDOM)
}

const SELDOM: Ratio = crate::generate::ratio(1, 1_000_000);

fn with_hung(seed: u64, model: Model, f: &'static str, reads: Ratio) -> (Requests, Request) {
    let mut plan = Plan {
        seed,
        ..Plan::default()
    };
    (plan.workload.keys, plan.workload.reads) = (100, reads);
    let model = DataModel::Linear(model);
    let mut requests = Requests::new(model, &[f, model.operations().0[1]], &plan);
    // A `cas` needs a value to expect.
    (requests.live.iter_mut()).for_each(|key| key.value = Some(0));
    let write = requests.next();
    assert_eq!(write.f, f);
    for _ in 0..2 {
        requests.follow(&requests.read_of(Some(0)), Done::Ok, &Value::Null);
    }
    (requests, write)
}

#[test]
fn a_hung_write_is_read_and_is_overwritten_once_it_shows() {
    let mut reads = 0;
    for seed in 0..40 {
        let (mut requests, write) = with_hung_write(seed);
        let read = requests.next();
        if read.f == "read" {
            reads += 1;
            assert_eq!(read.key, write.key);
            requests.follow(&read, Done::Ok, &write.value);
            let next = requests.next();
            assert_eq!((next.f, next.key), ("write", write.key));
            assert_ne!(next.value, write.value);
        }
    }
    assert!((10..30).contains(&reads), "{reads}");
}

#[test]
fn a_plan_without_reads_does_not_watch_a_hung_write() {
    for seed in 0..20 {
        let (mut requests, _) = with_hung(seed, Model::Register, "write", Ratio::NEVER);
        assert_eq!(requests.next().f, "write");
    }
}

/// An overwrite would hide a repeated `append`, and make a repeated `cas` fail.
#[test]
fn a_shown_cas_or_append_is_left_to_the_final_reads() {
    for (model, f, value, is_shown) in [
        (Model::Register, "cas", json!(1), true),
        (Model::Register, "cas", json!(0), false),
        (Model::Kv, "append", json!("7;1;8;"), true),
        (Model::Kv, "append", json!("7;11;"), false),
    ] {
        let (mut requests, write) = with_hung(1, model, f, SELDOM);
        requests.follow(&requests.read_of(write.key), Done::Ok, &value);
        let reads = requests.last_reads_of_each();
        assert_eq!(reads.iter().any(|it| it.key == write.key), is_shown);
        let next = requests.next();
        assert!(next.written.is_empty() || next.key != write.key, "{next:?}");
    }
}

#[test]
fn a_restart_leaves_a_shown_write_to_the_final_reads() {
    let (mut requests, write) = with_hung_write(1);
    requests.follow(&requests.read_of(write.key), Done::Ok, &write.value);
    requests.note_restart();
    assert!((0..20).all(|_| requests.next().key != write.key));
    assert_eq!(requests.last_reads_of_each()[0].key, write.key);
}

#[test]
fn each_adapter_reads_a_write_of_unknown_outcome_at_the_end() {
    for (done, is_read) in [(Done::Info, true), (Done::Fail, false)] {
        let (mut requests, write) = with_hung_write(1);
        requests.follow(&write, done, &write.value);
        let reads = requests.last_reads_of_each();
        assert_eq!(reads.iter().any(|read| read.key == write.key), is_read);
    }
}

#[test]
fn only_a_transaction_that_hangs_is_read_together_with_later_appends() {
    let model = DataModel::ListAppend(Isolation::SnapshotIsolation);
    for hangs in [true, false] {
        let mut requests = Requests::new(model, &["txn"], &Plan::default());
        let mut drawn = std::iter::repeat_with(|| requests.next());
        let writer = drawn.find(|it| !it.written.is_empty()).unwrap();
        assert!(!requests.is_urgent());
        if !hangs {
            requests.follow(&writer, Done::Ok, &writer.value);
        }
        for _ in 0..2 {
            requests.follow(&requests.read_of(None), Done::Ok, &Value::Null);
        }
        let mut probes = Vec::new();
        while requests.is_urgent() {
            probes.push(requests.next());
            assert!(probes.len() < 100, "the load must go on");
        }
        assert_eq!(!probes.is_empty(), hangs);
        let appended = BTreeSet::from_iter(probes.iter().flat_map(|it| it.written.clone()));
        assert_eq!(appended.len(), usize::from(hangs));
        for other in appended {
            assert!(requests.live.iter().all(|key| key.number != other));
            let both = json!([["r", writer.written[0], null], ["r", other, null]]);
            assert!(probes.iter().any(|it| it.value == both));
            assert!(requests.touched.contains(&other));
        }
    }
}
