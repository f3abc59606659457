//! After each boot, the simulator reads a member's log with `Member::contents`. A panic there must
//! be reported as a failure of the run. The member below does nothing else.

use afterimage_sim::Campaign;
use afterimage_sim::member::*;

struct Unreadable;

impl Member for Unreadable {
    const NAME: &'static str = "unreadable";
    type Message = afterimage_engine::raft::Message;

    async fn open(_: Start) -> Result<Self, Error> {
        Ok(Unreadable)
    }
    fn handle(&mut self, _: Input<Self::Message>, _: &mut Out<Self::Message>) -> Result<(), Error> {
        Ok(())
    }
    fn status(&self) -> Status {
        Status::default()
    }
    fn digest(&self) -> u64 {
        0
    }
    fn contents(&self) -> Result<Option<Contents>, Error> {
        panic!("no log")
    }
}

#[test]
fn a_panic_while_the_log_is_read_back_fails_the_run() {
    let plan = "plan 1\nscenario unreadable-1\ncluster nodes=1 duration_ms=50 heal=nobody";
    let failure = Campaign::new().replay::<Unreadable>(plan).failure;
    assert_eq!(failure.expect("it fails").what, "n1 panicked: no log");
}
