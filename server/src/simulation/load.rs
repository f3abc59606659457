//! Clients that use up the resources. Their commands do not reach the user's state machine,
//! but the monitor still checks that each is applied once.

use std::sync::Arc;
use std::time::Duration;

use madsim::task::spawn;

use super::checked::SLOW_KEY;
use super::monitor::Seen;
use super::resources::{CROWD, SLOW_CALL, Slow};
use super::world::{World, now, pick, sleep_ms};

/// For how long finite disks are written to. They hold less than a second of this load, so no leader
/// could keep the log for a member that receives a snapshot meanwhile.
const FILL_TIME: Duration = Duration::from_secs(4);

fn command(name: &str, time: Duration, bytes: usize) -> String {
    format!("work {} {name} {}", time.as_micros(), "#".repeat(bytes))
}

pub async fn write(world: Arc<World>, number: u64) {
    let mut client = world.patient_client();
    let is_done = || world.is_calm() || (world.resources.disk_bytes.is_some() && now() > FILL_TIME);
    for count in (0..).take_while(|_| !is_done()) {
        let bytes = pick(world.resources.command_bytes);
        let command = command(&format!("{number}.{count}"), Duration::ZERO, bytes);
        if client.propose(command).await.is_ok() && bytes > 16 << 10 {
            world.monitor.count(Seen::LargeCommand);
        }
        sleep_ms(0..20).await;
    }
}

/// Makes the calls that keep the state machine busy, once.
pub async fn slow_down(world: Arc<World>) {
    sleep_ms(400..2800).await;
    let (calls, seen) = match world.resources.slow {
        Some(Slow::Backlog) => (CROWD, Seen::Backlog),
        Some(Slow::Apply) => (1, Seen::SlowApply),
        Some(Slow::Query) => (1, Seen::SlowQuery),
        Some(Slow::Snapshot | Slow::Restore) | None => return,
    };
    for number in 0..calls {
        let world = world.clone();
        spawn(async move {
            let mut client = world.client_with(world.founders + 1, 2 * SLOW_CALL, 2 * SLOW_CALL);
            let result = if seen == Seen::SlowQuery {
                client.read(SLOW_KEY).await
            } else {
                client
                    .propose(command(&format!("slow.{number}"), SLOW_CALL / calls, 0))
                    .await
            };
            if result.is_ok() {
                world.monitor.count(seen);
            }
        });
    }
}
