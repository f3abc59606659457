//! A member may apply a command long after the others: when it was down, or replays its log. A run
//! lasts only seconds, and madsim has one clock for all nodes. So at the very end, one more replica
//! applies the log while that clock jumps.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use afterimage_madsim::{compute, disk, quietly};
use madsim::runtime::Handle;

use super::checked::Checked;
use super::resources::Resources;
use super::world::World;
use crate::DiskMachine;

/// Before each command, since a constant offset would not shorten a lease. It changes the day, the
/// hour, the minute and the second. Years would soon overflow a correct program's timestamps.
const JUMP: Duration = Duration::from_millis(((25 * 60 + 1) * 60 + 1) * 1000 + 1);
/// Under overload a run has few commands. The jumps are then longer, so that a lease of weeks still ends.
const JUMPS_MIN: u32 = 32;
const NAME: &str = "a replica whose clock gains at least a day before each command";

/// Nothing may wait for a timer after this: madsim would then notice that the time limit is over.
pub async fn check(world: Arc<World>) {
    for id in world.ids() {
        Handle::current().pause(world.machine(id));
    }
    let replica = world.add_client_machine().spawn(quietly(async move {
        let fs = disk().await;
        let open = || Checked::open(&world, NAME.to_owned(), Resources::default(), fs);
        compute(|| apply_all(&world, open()?)).await
    }));
    replica.await.unwrap().expect("its disk has no faults");
}

fn apply_all(world: &World, mut machine: Checked) -> io::Result<()> {
    if world.service.is_durable {
        machine.applied()?;
        machine.reset()?;
    }
    let commands = world.monitor.state().replicas.commands.clone();
    let jump = JUMP * JUMPS_MIN.div_ceil(commands.len().max(1) as u32);
    for (index, command) in commands {
        madsim::time::advance(jump);
        machine.execute(index, &command)?;
    }
    Ok(())
}
