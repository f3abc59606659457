mod driver;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use driver::{Fault, HOSTS};

fn run(seed: u64) {
    let mut builder = turmoil::Builder::new();
    (builder.rng_seed(seed).simulation_duration(Duration::MAX))
        .max_message_latency(Duration::from_millis(2));
    let latency = builder.fs().io_latency();
    (latency.min_latency(Duration::from_micros(100))).max_latency(Duration::from_millis(2));
    let mut sim = builder.build();
    let hosts = HOSTS.map(|host| host.parse::<IpAddr>().unwrap());
    for host in hosts {
        sim.host(host, || async {
            panic!(
                "a node has ended: {:?}",
                settings::run("/".as_ref(), HOSTS).await
            )
        });
    }
    let is_done = Arc::new(AtomicBool::new(false));
    let shared = is_done.clone();
    sim.client("client", async move {
        driver::client(seed, &shared).await;
        Ok(())
    });
    let pass = |sim: &mut turmoil::Sim, time: Duration| {
        for _ in 0..time.as_millis() {
            sim.step().unwrap();
        }
    };
    for (wait, fault, node, length) in driver::faults(seed) {
        let (host, others) = (hosts[node], [1, 2].map(|next| hosts[(node + next) % 3]));
        pass(&mut sim, wait);
        match fault {
            Fault::Crash => sim.crash(host),
            Fault::Isolate => others.iter().for_each(|other| sim.partition(host, *other)),
        }
        pass(&mut sim, length);
        match fault {
            Fault::Crash => sim.bounce(host),
            Fault::Isolate => others.iter().for_each(|other| sim.repair(host, *other)),
        }
    }
    pass(&mut sim, Duration::from_secs(1));
    is_done.store(true, Ordering::Relaxed);
    sim.run().unwrap();
    println!("{:.0} simulated s", sim.elapsed().as_secs_f64());
}

/// As many seeds as `afterimage-service` runs.
#[test]
fn settings_survive() {
    (0..24).for_each(run);
}
