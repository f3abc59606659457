use std::collections::BTreeMap;

use super::*;
use crate::linear::Model;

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
        let (mut values, mut overwrites, mut swaps) = (BTreeSet::new(), 0, 0);
        for time in 0..1000 {
            if rng.below(100) == 0 {
                requests.note_restart();
                frozen.clone_from(&tried);
            }
            let request = requests.next();
            let key = request.key.unwrap();
            if request.f != "read" {
                assert!(acked.get(&key) <= read.get(&key) && !frozen.contains(&key));
                assert!(values.insert(request.value.get(1).unwrap_or(&request.value).as_u64()));
                overwrites += u32::from(acked.contains_key(&key));
                swaps += u32::from(request.f == "cas");
                tried.insert(key);
            }
            open.push((time, request));
            if open.len() == 3 {
                let (began, request) = open.swap_remove(rng.below(3) as usize);
                let done = *rng.pick(&[Done::Ok, Done::Ok, Done::Ok, Done::Fail, Done::Info]);
                let key = request.key.unwrap();
                match (done, request.f) {
                    (Done::Ok, "read") => {
                        _ = read.insert(key, began.max(*read.get(&key).unwrap_or(&0)));
                    }
                    (Done::Ok, _) => _ = acked.insert(key, time + 1),
                    _ => {}
                }
                requests.follow(&request, done, &json!(1));
            }
        }
        let last = requests.last_reads().into_iter().map(|it| it.key.unwrap());
        assert_eq!(BTreeSet::from_iter(last), tried);
        assert!(overwrites > 20 && swaps > 10, "{overwrites}, {swaps}");
    }
}
