mod driver;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use afterimage_madsim::step;
use driver::{Fault, HOSTS};
use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::time::{Duration, Instant, sleep};

async fn run() {
    let (handle, net, began) = (Handle::current(), NetSim::current(), Instant::now());
    let node_at = |host: &str| handle.create_node().ip(host.parse().unwrap());
    let serve = || async {
        panic!(
            "a node has ended: {:?}",
            settings::run(".".as_ref(), HOSTS).await
        )
    };
    let nodes = HOSTS.map(|host| node_at(host).init(serve).build().id());
    let (seed, is_done) = (handle.seed(), Arc::new(AtomicBool::new(false)));
    let shared = is_done.clone();
    let client = async move { driver::client(seed, &shared).await };
    let client = node_at("10.0.1.1").build().spawn(client);
    for (wait, fault, node, length) in driver::faults(seed) {
        sleep(wait).await;
        if !step("fault", format!("{fault:?} at node {node}")) {
            sleep(length).await;
            continue;
        }
        let (node, others) = (nodes[node], [1, 2].map(|next| nodes[(node + next) % 3]));
        let links = others.map(|other| [(node, other), (other, node)]).concat();
        match fault {
            Fault::Crash => handle.kill(node),
            Fault::Isolate => links.iter().for_each(|(a, b)| net.clog_link(*a, *b)),
        }
        sleep(length).await;
        match fault {
            Fault::Crash => handle.restart(node),
            Fault::Isolate => links.iter().for_each(|(a, b)| net.unclog_link(*a, *b)),
        }
    }
    sleep(Duration::from_secs(1)).await;
    is_done.store(true, Ordering::Relaxed);
    client.await.unwrap();
    println!("{:.0} simulated s", began.elapsed().as_secs_f64());
}

#[test]
fn settings_survive() {
    afterimage_madsim::Test::new().run(run);
}
