//! While a call of the state machine has not returned, the servers still answer and elect.

use std::sync::Arc;
use std::time::Duration;

use afterimage_server::{Index, NodeId, Server, SnapshotSource, StateMachine};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::cluster::{Chain, Cluster, PATIENCE};

const IDS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Holds up each thread that makes one kind of call, until it is dropped.
struct Gate(Arc<Counts>);

struct Counts {
    call: &'static str,
    arrived: Semaphore,
    /// It has no permits, and is closed to let the threads go.
    shut: Semaphore,
}

impl Gate {
    fn new(call: &'static str) -> Self {
        let (arrived, shut) = (Semaphore::new(0), Semaphore::new(0));
        Gate(Arc::new(Counts {
            call,
            arrived,
            shut,
        }))
    }

    fn machine(&self) -> Gated {
        Gated(Chain::default(), self.0.clone())
    }

    async fn holds(&self, threads: u32) {
        let arrived = timeout(PATIENCE, self.0.arrived.acquire_many(threads)).await;
        arrived.expect("the call is made").unwrap().forget();
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.0.shut.close();
    }
}

struct Gated(Chain, Arc<Counts>);

impl Counts {
    fn pass(self: &Arc<Self>, call: &str) {
        let counts = self.clone();
        if call == counts.call {
            counts.arrived.add_permits(1);
            let wait = async move { counts.shut.acquire().await.is_err() };
            assert!(afterimage_server::engine::Job::new(wait).run());
        }
    }
}

impl StateMachine for Gated {
    fn apply(&mut self, index: Index, command: &[u8]) -> Vec<u8> {
        self.1.pass("apply");
        self.0.apply(index, command)
    }
    fn query(&self, query: &[u8]) -> Vec<u8> {
        self.1.pass("query");
        self.0.query(query)
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        // A server that compares states copies the initial one as it starts.
        if self.0.query(&[]) == Chain::default().query(&[]) {
            return self.0.snapshot();
        }
        self.1.pass("snapshot");
        Box::new(GatedView(self.0.snapshot(), self.1.clone()))
    }
    fn reset(&mut self) {
        self.0.reset();
    }
    fn restore(&mut self, piece: &[u8]) {
        self.1.pass("restore");
        self.0.restore(piece);
    }
    fn restored(&mut self) -> Result<(), String> {
        self.0.restored()
    }
}

struct GatedView(Box<dyn SnapshotSource>, Arc<Counts>);

impl SnapshotSource for GatedView {
    fn read(&mut self, out: &mut Vec<u8>, max: usize) -> bool {
        self.1.pass("read");
        self.0.read(out, max)
    }
}

/// Each server must report its status, and win an election.
async fn pass_the_leadership_around(cluster: &Cluster) {
    let mut client = cluster.client();
    for _ in IDS {
        let leader = loop {
            if let Some(leader) = client.status(IDS[0]).await.unwrap().leader {
                break leader;
            }
        };
        let next = NodeId(leader.0 % 3 + 1);
        // A handover to whoever leads by then is confirmed by a read, so its answer may wait.
        let mut operator = cluster.client();
        let leads = async { while client.status(IDS[0]).await.unwrap().leader != Some(next) {} };
        let transfer = async {
            operator.transfer_leadership(next).await.unwrap();
        };
        tokio::select! {
            biased;
            () = leads => {}
            () = transfer => {}
        }
    }
    for id in IDS {
        assert_eq!(client.status(id).await.unwrap().id, id);
    }
}

/// A transfer would wait for a server that is held up a little behind its leader. A removal can't.
async fn remove_two_leaders(cluster: &Cluster) {
    let mut client = cluster.client();
    for voters in (1..=IDS.len()).rev() {
        for id in IDS.into_iter().cycle() {
            let status = client.status(id).await.unwrap();
            if status.leader == Some(id)
                && status.membership.voters.len() == voters
                && status.membership.voters.contains(&id)
            {
                if voters > 1 {
                    // A repeated removal is confirmed by a read, so its answer may wait.
                    let mut operator = cluster.client();
                    tokio::spawn(async move { operator.remove(id).await });
                }
                break;
            }
        }
    }
    for id in IDS {
        assert_eq!(client.status(id).await.unwrap().id, id);
    }
}

#[tokio::test]
async fn elections_and_status_wait_for_no_apply_query_or_snapshot() {
    for (call, threads) in [("apply", 3), ("query", 1), ("snapshot", 3)] {
        let (mut cluster, gate) = (Cluster::stopped(3), Gate::new(call));
        for id in IDS {
            let mut config = cluster.config(id);
            // Or the server that is held up would pass its leadership on before the test has seen it.
            config.machine_timeout = Some(PATIENCE);
            cluster.start_with(config, gate.machine()).await;
        }
        let mut client = cluster.client();
        let work = async move {
            for _ in 0..30 {
                client.propose("x").await.unwrap();
            }
            client.read("all").await.unwrap()
        };
        let meanwhile = async {
            gate.holds(threads).await;
            remove_two_leaders(&cluster).await;
            drop(gate);
        };
        let (state, ()) = tokio::join!(work, meanwhile);
        assert_eq!(state, [b'x'; 30], "{call}");
    }
}

#[tokio::test]
async fn servers_elect_a_leader_while_they_restore() {
    let mut cluster = Cluster::started(3).await;
    let mut client = cluster.client();
    for _ in 0..30 {
        client.propose("x").await.unwrap();
    }
    for id in IDS {
        cluster
            .until(id, |status| status.snapshot_index > Index(0))
            .await;
    }
    for id in IDS {
        cluster.stop(id).await;
    }
    let gate = Gate::new("restore");
    let starts = IDS.map(|id| {
        let (listener, config) = (cluster.ports[&id].listen(), cluster.config(id));
        tokio::spawn(Server::start_on(listener, config, gate.machine()))
    });
    gate.holds(3).await;
    pass_the_leadership_around(&cluster).await;
    assert!(!starts.iter().any(|start| start.is_finished()));
    drop(gate);
    for (id, start) in IDS.into_iter().zip(starts) {
        cluster.servers.insert(id, start.await.unwrap().unwrap());
    }
    assert_eq!(client.read("all").await.unwrap(), [b'x'; 30]);
}

async fn with_one_gated(founders: u64, gate: &Gate) -> Cluster {
    let mut cluster = Cluster::stopped(founders);
    let config = cluster.config(IDS[0]);
    cluster.start_with(config, gate.machine()).await;
    for id in (2..=founders).map(NodeId) {
        cluster.start(cluster.config(id)).await;
    }
    cluster.client().transfer_leadership(IDS[0]).await.unwrap();
    cluster
}

#[tokio::test]
async fn a_leader_whose_machine_hangs_hands_over_and_says_why() {
    let gate = Gate::new("apply");
    let cluster = with_one_gated(3, &gate).await;
    assert_eq!(cluster.client().propose("x").await.unwrap(), b"1");
    cluster.until(IDS[0], |it| it.stuck.is_some()).await;
    let (_, printed) = crate::admin::admin(&[cluster.address(IDS[0])], "status").await;
    assert!(printed.contains("`apply` of entry"), "{printed}");
    drop(gate);
    cluster.until(IDS[0], |it| it.stuck.is_none()).await;
}

#[tokio::test]
async fn a_leader_that_hangs_without_a_successor_claims_no_leadership() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let gate = Gate::new("query");
    let cluster = with_one_gated(1, &gate).await;
    let shows = async |is_leader: bool| {
        let line = format!(
            "afterimage_is_leader{{cluster=\"test\",node=\"1\"}} {}",
            u8::from(is_leader)
        );
        let watch = cluster.servers[&IDS[0]].leadership();
        let is_shown =
            || watch.borrow().is_leader == is_leader && recorder.handle().render().contains(&line);
        cluster.until(IDS[0], |_| is_shown()).await;
    };
    shows(true).await;
    let meanwhile = async {
        shows(false).await;
        drop(gate);
    };
    let mut client = cluster.client();
    tokio::join!(client.read(""), meanwhile).0.unwrap();
    shows(true).await;
}

/// The gate comes last, so that a test that fails drops it first: a server waits for its threads.
async fn alone_with_a_command(call: &'static str) -> (Cluster, Gate) {
    let (mut cluster, gate) = (Cluster::stopped(1), Gate::new(call));
    let mut config = cluster.config(IDS[0]);
    config.machine_timeout = Some(Duration::from_millis(200));
    config.compare_every = Some(Duration::MAX);
    cluster.start_with(config, gate.machine()).await;
    cluster.client().propose("x").await.unwrap();
    (cluster, gate)
}

#[tokio::test]
async fn a_snapshot_that_hangs_fails_its_caller_and_shows_in_the_status() {
    for (call, cause) in [("snapshot", "`snapshot`"), ("read", "saving a snapshot")] {
        let (cluster, gate) = alone_with_a_command(call).await;
        let server = &cluster.servers[&IDS[0]];
        let error = timeout(PATIENCE, server.snapshot()).await.expect(call);
        let error = error.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        let names_it = |stuck: &String| stuck.contains(cause);
        cluster
            .until(IDS[0], |it| it.stuck.as_ref().is_some_and(names_it))
            .await;
        drop(gate);
        cluster
            .until(IDS[0], |it| {
                it.stuck.is_none() && it.snapshot_index > Index(0)
            })
            .await;
    }
}

#[tokio::test]
async fn a_digest_that_hangs_is_an_alarm_until_another_succeeds() {
    let (cluster, gate) = alone_with_a_command("read").await;
    let (status, printed) = crate::admin::admin(&[cluster.address(IDS[0])], "compare").await;
    assert!(
        status == 1 && printed.contains("does not return"),
        "{printed}"
    );
    drop(gate);
    // The first may begin before the hung read has returned.
    let is_cleared = async {
        while crate::admin::admin(&[cluster.address(IDS[0])], "compare")
            .await
            .0
            != 0
        {}
    };
    timeout(PATIENCE, is_cleared).await.unwrap();
    cluster.until(IDS[0], |it| it.state_alarm.is_none()).await;
}

#[tokio::test]
async fn a_comparison_waits_for_a_slow_freeze() {
    let (cluster, gate) = alone_with_a_command("snapshot").await;
    let servers = [cluster.address(IDS[0])];
    let (status, printed) = crate::admin::admin(&servers, "compare").await;
    assert!(
        status == 1 && printed.contains("gives no digest: the call does not return"),
        "{printed}"
    );
    drop(gate);
}
