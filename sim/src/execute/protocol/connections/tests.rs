//! A member that checks what `Member::ORDERED` promises, and panics when its disk fails.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use afterimage_disk::std_fs as fs;

use crate::Fault;
use crate::execute::Runner;
use crate::execute::protocol::UserProtocol;
use crate::generate::generate_with;
use crate::model::kv::Operation;
use crate::model::member::*;
use crate::model::run::RunOptions;

static BREAKS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// Shared by all members: a run must answer its last client, and replication is not the subject.
    static VALUES: RefCell<BTreeMap<u32, u64>> = RefCell::default();
}

/// The number of a message in its connection. `None`: sent without one.
#[derive(Debug, Clone)]
struct Numbered(Option<u64>);

impl Wire for Numbered {}

#[derive(Default)]
struct Counts {
    sent: u64,
    received: u64,
}

struct Counter<const ORDERED: bool, const RESTARTS: bool> {
    start: Start,
    connections: BTreeMap<NodeId, Counts>,
    ticks: u64,
    has_met_error: bool,
}

impl<const ORDERED: bool, const RESTARTS: bool> Member for Counter<ORDERED, RESTARTS> {
    const NAME: &'static str = "counter";
    const HAS_LEADER: bool = false;
    const DEDUPLICATES: bool = false;
    const ORDERED: bool = ORDERED;
    const PANICS_ON_IO_ERROR: bool = RESTARTS;
    const MUTANTS: &'static [MutantInfo] = &[MutantInfo::of_member(
        "late",
        "panics in the call after an error",
    )];
    type Message = Numbered;

    async fn open(start: Start) -> Result<Self, Error> {
        fs::write("file", "open").expect("the disk failed");
        let always = start
            .members
            .iter()
            .filter(|id| !ORDERED || **id == start.id);
        Ok(Counter {
            connections: always.map(|id| (*id, Counts::default())).collect(),
            start,
            ticks: 0,
            has_met_error: false,
        })
    }

    fn connection(
        &mut self,
        peer: NodeId,
        change: Connection,
        _: &mut Out<Numbered>,
    ) -> Result<(), Error> {
        if change == Connection::Opened {
            let earlier = self.connections.insert(peer, Counts::default());
            assert!(earlier.is_none(), "opened twice");
        } else {
            self.connections.remove(&peer).expect("broken twice");
            BREAKS.fetch_add(1, Relaxed);
        }
        Ok(())
    }

    fn handle(&mut self, input: Input<Numbered>, out: &mut Out<Numbered>) -> Result<(), Error> {
        assert!(!self.has_met_error, "a later panic");
        match input {
            Input::Tick => {
                self.ticks += 1;
                if self.ticks.is_multiple_of(4) {
                    let synced = fs::File::open("file").and_then(|file| file.sync_all());
                    self.has_met_error = synced.is_err();
                    assert!(synced.is_ok() || self.start.has("late"), "the disk failed");
                }
                for peer in self.start.members.repeat(2) {
                    let number = self.connections.get_mut(&peer).map(|counts| {
                        counts.sent += 1;
                        counts.sent
                    });
                    out.send(peer, Numbered(number));
                }
            }
            Input::Message { from, message } => {
                let counts = self.connections.get_mut(&from).expect("no connection");
                counts.received += 1;
                assert_eq!(message.0, Some(counts.received), "out of order");
            }
            Input::Request(request) => match Operation::of(&request).unwrap() {
                Operation::Put { key, value } => {
                    VALUES.with_borrow_mut(|values| values.insert(key, value));
                    out.reply_put(&request);
                }
                Operation::Get { key } => out.reply_get(
                    &request,
                    VALUES.with_borrow(|values| values.get(&key).copied()),
                ),
            },
        }
        Ok(())
    }

    fn converged(members: &Members<'_, Self>) -> Result<(), String> {
        let hears = |member: &Self, peer| {
            member
                .connections
                .get(peer)
                .is_some_and(|it| it.received > 0)
        };
        let all = members
            .values()
            .all(|member| members.keys().all(|peer| hears(member, peer)));
        all.then_some(()).ok_or("not connected".into())
    }
}

/// The first failure of generated plans.
fn failure<M: Member>(faults: &[Fault], mutant: Option<&'static MutantInfo>) -> Option<String> {
    (1..=30).find_map(|seed| {
        let mut plan = generate_with(M::NAME, M::HAS_LEADER, 3, seed, faults);
        (plan.workload.clients, plan.workload.readers) = (0, 0);
        VALUES.take();
        let report = Runner::new(Arc::new(UserProtocol::of::<M>()), None)
            .run_here(&plan, &RunOptions::with_mutant(mutant));
        report.violation.map(|violation| violation.detail)
    })
}

#[test]
fn each_connection_delivers_a_prefix_between_its_two_notices() {
    let faults = Fault::DEFAULT.to_vec();
    assert_eq!(failure::<Counter<true, true>>(&faults, None), None);
    assert!(BREAKS.load(Relaxed) > 100);
    let unordered = failure::<Counter<false, true>>(&[Fault::SlowDisk], None);
    assert!(unordered.unwrap().contains("out of order"));
}

#[test]
fn only_a_declared_panic_in_the_call_that_met_the_error_is_a_restart() {
    type Declared = Counter<true, true>;
    let faults = [Fault::IoError];
    let undeclared = failure::<Counter<true, false>>(&faults, None);
    assert!(undeclared.unwrap().contains("the disk failed"));
    let late = failure::<Declared>(&faults, Declared::MUTANTS.first());
    assert!(late.unwrap().contains("a later panic"));
}
