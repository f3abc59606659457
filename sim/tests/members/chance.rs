//! A member that sends a global counter, so that two runs with the same seed differ.

use std::sync::atomic::{AtomicU64, Ordering};

use afterimage_sim::Campaign;
use afterimage_sim::member::*;
use afterimage_sim::verdict::Verdict;

static TICKS: AtomicU64 = AtomicU64::new(0);

#[derive(Debug, Clone)]
struct Ticks(#[allow(dead_code)] u64);
impl Wire for Ticks {}

struct Clock;

impl Member for Clock {
    const NAME: &'static str = "clock";
    type Message = Ticks;
    async fn open(_: Start) -> Result<Self, Error> {
        Ok(Clock)
    }
    fn handle(&mut self, input: Input<Ticks>, out: &mut Out<Ticks>) -> Result<(), Error> {
        if let Input::Tick = input {
            out.send(NodeId(1), Ticks(TICKS.fetch_add(1, Ordering::Relaxed)));
        }
        Ok(())
    }
    fn status(&self) -> Status {
        Status::default()
    }
    fn digest(&self) -> u64 {
        0
    }
}

#[test]
fn nondeterminism_is_reported_with_the_message_that_differs() {
    let failure = Campaign::new().seeds(1).run::<Clock>().failure.unwrap();
    assert_eq!(failure.verdict, Verdict::Nondeterministic, "{failure}");
    assert!(failure.trace.contains("Ticks("), "{failure}");
}
