//! The simulator reads a member's log after each boot (`contents`), and before some boots on a copy
//! of the disk (`recover`). A panic in either must fail the run, with its trace.

use afterimage_sim::Campaign;
use afterimage_sim::member::*;

/// Panics in `recover`. Unless `IN_RECOVER_ONLY`, it panics in `contents`, too.
struct Unreadable<const IN_RECOVER_ONLY: bool>;

impl<const IN_RECOVER_ONLY: bool> Member for Unreadable<IN_RECOVER_ONLY> {
    const NAME: &'static str = "unreadable";
    type Message = afterimage_engine::raft::Message;

    async fn open(_: Start) -> Result<Self, Error> {
        Ok(Unreadable)
    }
    async fn recover(_: Start) -> Result<Contents, Error> {
        panic!("a torn record")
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
        assert!(IN_RECOVER_ONLY, "no log");
        Ok(None)
    }
}

#[track_caller]
fn assert_panic_here(what: &str, line: u32, message: &str) {
    assert_eq!(
        what,
        format!("n1 panicked at {}:{line}:9: {message}", file!())
    );
}

#[test]
fn a_panic_while_the_log_is_read_back_fails_the_run() {
    let plan = "plan 1\nscenario unreadable-1\ncluster nodes=1 duration_ms=50 heal=nobody";
    let failure = Campaign::new().replay::<Unreadable<false>>(plan).failure;
    assert_panic_here(&failure.expect("it fails").what, 30, "no log");
}

#[test]
fn a_panic_in_the_recovery_of_a_copy_fails_the_run_with_its_trace() {
    let mut plan = "plan 1\nscenario unreadable-1\ncluster nodes=1 heal=nobody".to_owned();
    // Only some restarts are preceded by such a recovery.
    for step in 1..=20 {
        plan += &format!("\ns{step} @{} kill n1 down=10", 50 * step);
    }
    let failure = Campaign::new().replay::<Unreadable<true>>(&plan).failure;
    let failure = failure.expect("it fails");
    assert_panic_here(&failure.what, 18, "a torn record");
    assert!(failure.trace.contains("kill"), "{failure}");
}
