use std::{fs, thread};

use afterimage_disk::explore::Explore;
use journal::Journal;

#[test]
fn commits_survive() {
    let mount = afterimage_libc::mount("/sim");
    let explored = mount.schedule_threads(Explore::new()).run(
        |_, acks| {
            let journal = Journal::create("/sim".as_ref())?;
            let commit = |byte: u8| journal.commit(byte).map(|()| acks.ack(byte));
            thread::scope(|scope| {
                let other = scope.spawn(|| commit(2));
                commit(1).and(other.join().unwrap())
            })?;
            Ok(())
        },
        |_, acked| {
            let found = fs::read("/sim/journal").unwrap_or_default();
            match acked.iter().find(|byte| !found.contains(byte)) {
                Some(byte) => Err(format!("{byte} is lost").into()),
                None => Ok(()),
            }
        },
    );
    explored.assert();
}
