//! A member that takes time and randomness from std. The simulator must make both deterministic.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::time::{Duration, Instant, SystemTime};

use afterimage_sim::Campaign;
use afterimage_sim::member::*;
use afterimage_sim::verdict::{Invariant, Verdict};

#[derive(Debug, Clone)]
struct Seen(#[allow(dead_code)] (SystemTime, Duration, u64));
impl Wire for Seen {}

struct Careless {
    host: Host,
    opened: Instant,
}

impl Member for Careless {
    const NAME: &'static str = "careless";
    type Message = Seen;

    #[allow(clippy::disallowed_methods)]
    async fn open(start: Start) -> Result<Self, Error> {
        Ok(Careless {
            host: start.host,
            opened: Instant::now(),
        })
    }

    #[allow(clippy::disallowed_methods)]
    fn handle(&mut self, input: Input<Seen>, out: &mut Out<Seen>) -> Result<(), Error> {
        if !matches!(input, Input::Tick) {
            return Ok(());
        }
        let now = SystemTime::now();
        let now_ms = now.duration_since(SystemTime::UNIX_EPOCH)?.as_millis();
        if now_ms as i64 != self.host.env.now_ms() {
            return Err("std and the host tell different times".into());
        }
        let order = RandomState::new().hash_one("a key");
        out.send(NodeId(1), Seen((now, self.opened.elapsed(), order)));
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
fn time_and_randomness_of_std_are_those_of_the_run() {
    // The member answers no client, so `Converges` is the expected failure. Real time or real
    // randomness would cause another verdict.
    let failure = Campaign::new().seeds(1).run::<Careless>().failure.unwrap();
    let verdict = Verdict::Fail(Invariant::Converges);
    assert_eq!(failure.verdict, verdict, "{failure}");
}
