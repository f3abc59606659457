//! A cluster is backed up under load, and loses its majority. A new one is made from the backup or
//! from a survivor, while that machine crashes. An old member then comes back.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_madsim::{Crash, CrashPoint, FaultKind, NodeDisk};
use afterimage_server::engine::rule::Rule;
use afterimage_server::{
    Backup, Client, Config, Error, Freshness, InMemory, NodeId, Server, Survivor,
};
use madsim::net::NetSim;
use madsim::runtime::{Handle, NodeHandle};
use madsim::time::sleep;

use crate::kv::Kv;
use crate::small::{self, ELECTION_TIMEOUT, Met, address, draw, pick, sleep_ms};

pub fn client(servers: &[u64]) -> Client {
    small::client(servers, Duration::from_secs(10), 2 * ELECTION_TIMEOUT)
}

#[derive(Clone, Copy)]
pub struct Machine(pub u64, madsim::task::NodeId);

impl Machine {
    pub fn new(id: u64) -> Self {
        Machine(
            id,
            Handle::current()
                .create_node()
                .ip([10, 0, 0, id as u8].into())
                .build()
                .id(),
        )
    }

    pub fn node(self) -> NodeHandle {
        Handle::current().get_node(self.1).unwrap()
    }

    pub fn disk(self) -> NodeDisk {
        NodeDisk::of(self.1)
    }

    pub fn reboot(self, crash: Crash) {
        self.disk().kill(crash);
        afterimage_madsim::stop_faults();
        Handle::current().restart(self.1);
    }

    /// With founders, it founds the cluster in the directory `old`.
    pub fn serve(self, dir: &str, founders: &[u64]) {
        let mut config = small::config(self.0, &[founders, &[self.0]].concat());
        config.dir = dir.into();
        config.store.chunk_bytes = pick(&[16, 4096]);
        self.launch(config, dir == "old" && !founders.is_empty());
    }

    pub fn serve_with(self, config: Config) {
        self.launch(config, /* is_founder */ false);
    }

    fn launch(self, config: Config, is_founder: bool) {
        self.node().spawn(async move {
            if is_founder {
                small::found_if_empty(&config).await;
            }
            let server = Server::start(config, InMemory::<Kv>::default()).await;
            server.expect("it does not start").stopped().await.unwrap();
        });
    }

    /// A founder gets entries, and loses power before it can store the cluster's ID.
    async fn catch_up_and_crash(self, founders: &[u64]) {
        let link = NetSim::current();
        link.clog_node(self.1);
        self.serve("old", founders);
        sleep(ELECTION_TIMEOUT).await;
        for nth in 1..=draw(1..8) {
            self.disk()
                .fail_nth(FaultKind::Eio, "create:*identity.tmp", nth);
        }
        link.unclog_node(self.1);
        sleep(3 * ELECTION_TIMEOUT).await;
        self.reboot(Crash::PowerCut);
    }

    /// Joins, and loses power at one of its next operations.
    async fn join_and_crash(self, dir: &str, servers: &[u64]) {
        self.serve(dir, &[]);
        sleep(ELECTION_TIMEOUT).await;
        // Often before it can store the cluster's ID.
        self.disk().fail(FaultKind::Eio, "create:*identity.tmp");
        self.disk()
            .crash_at_nth(pick(&CrashPoint::ALL), "sync", draw(1..12));
        client(servers)
            .add_learner(NodeId(self.0), address(self.0))
            .await
            .unwrap();
        sleep(2 * ELECTION_TIMEOUT).await;
        self.reboot(Crash::PowerCut);
    }

    /// An old member comes back, and the operator tries to add it.
    async fn come_back(self, heir: Machine, met: &mut Met) {
        self.serve("old", &[]);
        sleep(3 * ELECTION_TIMEOUT).await;
        let status = client(&[self.0]).status(NodeId(self.0)).await.unwrap();
        if status.last_index.0 > 0 {
            met.extend(
                status
                    .cluster_id
                    .is_none()
                    .then_some("an old member without the ID"),
            );
            let rejoined = client(&[heir.0])
                .add_learner(NodeId(self.0), address(self.0))
                .await;
            assert!(
                matches!(rejoined, Err(Error::Refused(_))),
                "an old member has joined"
            );
        }
        self.reboot(Crash::PowerCut);
    }

    pub fn has(self, prefix: &str) -> bool {
        self.disk()
            .files()
            .keys()
            .any(|path| path.split('/').next() == Some(prefix))
    }

    /// Repeats the work until `result` exists, with a fault at ever later operations.
    async fn persist<F>(self, result: &str, met: &mut Met, work: impl Fn() -> F)
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let (mut nth, stride) = (0, pick(&[1, 4, 100]));
        while !self.has(result) {
            nth += draw(1..stride + 1);
            let errors = |disk: NodeDisk| disk.stats().io_errors + disk.stats().sync_errors;
            let before = errors(self.disk());
            match draw(0..4) {
                0 => self.disk().fail_nth(FaultKind::Eio, "*", 2 * nth),
                _ => self.disk().crash_at_nth(pick(&CrashPoint::ALL), "*", nth),
            }
            let outcome = self.node().spawn(work()).await;
            self.reboot(pick(&[Crash::PowerCut, Crash::PowerCut, Crash::Process]));
            met.push(match outcome {
                Ok(Ok(())) if self.has(result) => "a run to the end",
                Ok(Err(_)) if errors(self.disk()) > before => "an I/O error",
                Err(_) if self.has(result) => "a crash after the rename",
                Err(_) => "a crash before the rename",
                other => panic!("{result}: {other:?}"),
            });
            // A name that only the page cache has may still go.
            if self.has(result) {
                self.reboot(Crash::PowerCut);
            }
        }
    }
}

pub async fn read(id: u64, freshness: Freshness) -> String {
    String::from_utf8(client(&[id]).read_any("a", freshness).await.unwrap()).unwrap()
}

pub async fn add(servers: &[u64], id: u64) -> Result<(), Error> {
    client(servers).add_learner(NodeId(id), address(id)).await?;
    client(servers).promote(NodeId(id)).await
}

async fn scenario() -> Met {
    let (machines, mut met) = ([1, 2, 3, 4, 5, 6].map(Machine::new), Met::new());
    let [one, two, joined, spare, vault, late] = machines;
    one.serve("old", &[1, 2, 6]);
    two.serve("old", &[1, 2, 6]);
    joined.serve("old", &[]);
    add(&[1, 2], 3).await.unwrap();
    late.catch_up_and_crash(&[1, 2, 6]).await;
    // What was acknowledged.
    let text = Arc::new(Mutex::new(String::new()));
    let written = text.clone();
    let load = madsim::task::spawn(async move {
        let mut client = client(&[1, 2, 3]);
        for number in 0..u64::MAX {
            client.propose(format!("append a {number},")).await.unwrap();
            *written.lock().unwrap() += &format!("{number},");
        }
    });
    sleep_ms(200..1500).await;
    let (heir, least) = if pick(&[true, false]) {
        met.push("a restore");
        let least = text.lock().unwrap().clone();
        let back_up = || async { client(&[draw(1..4)]).backup("backup").await.map(drop) };
        vault.persist("backup", &mut met, back_up).await;
        (vault, least)
    } else {
        met.push("a recovery");
        let survivor = pick(&[one, two]);
        (survivor, read(survivor.0, Freshness::Linearizable).await)
    };
    sleep_ms(0..50).await;
    load.abort();
    for machine in machines {
        machine.reboot(Crash::PowerCut);
    }
    let found = || async move {
        if heir.0 == vault.0 {
            Backup::verify("backup")
                .await?
                .restore(NodeId(heir.0), "new")
                .await
        } else {
            Survivor::examine("old")
                .await?
                .recover_accepting_loss("new")
                .await
        }
    };
    let source = heir.disk().files();
    heir.persist("new", &mut met, found).await;
    let files = heir.disk().files();
    assert!(
        source.iter().all(|(path, bytes)| files[path] == *bytes),
        "the source has changed"
    );

    heir.serve("new", &[heir.0]);
    sleep(ELECTION_TIMEOUT).await;
    let status = client(&[heir.0]).status(NodeId(heir.0)).await.unwrap();
    assert_eq!(status.waiting, None, "it does not start as a member");
    let kept = read(heir.0, Freshness::Linearizable).await;
    let sent: String = (0..=text.lock().unwrap().matches(',').count())
        .map(|number| format!("{number},"))
        .collect();
    assert!(
        kept.starts_with(&least) && sent.starts_with(&kept),
        "{kept} after {least}"
    );

    joined.come_back(heir, &mut met).await;
    late.come_back(heir, &mut met).await;
    spare.join_and_crash("new", &[heir.0]).await;
    spare.serve("new", &[]);
    add(&[heir.0], spare.0).await.unwrap();
    client(&[heir.0]).propose("append a new").await.unwrap();
    assert_eq!(read(spare.0, Freshness::Linearizable).await, kept + "new");
    met
}

async fn run() -> Met {
    small::client_machine(1).spawn(scenario()).await.unwrap()
}

#[test]
fn campaign() {
    let required = [
        "a restore",
        "a recovery",
        "an old member without the ID",
        "a run to the end",
        "an I/O error",
        "a crash before the rename",
        "a crash after the rename",
    ];
    small::campaign(20, &required, run);
}

#[test]
fn seeded_bugs_are_detected() {
    small::detect(
        Rule::RestoredClustersAreNew,
        0,
        "an old member has joined",
        run,
    );
    small::detect(Rule::RestoresAreAtomic, 1, "it does not start", run);
    small::detect(Rule::BackupsAreSynced, 11, "Backup {", run);
}

#[test]
fn a_survivor_that_can_not_finish_its_repair_says_what_is_lost() {
    async fn scenario() {
        let machines = [1, 2].map(Machine::new);
        for machine in machines {
            machine.serve("old", &[1, 2]);
        }
        // Too few for a snapshot, and more than a segment.
        let mut writer = client(&[1, 2]);
        for letter in ["a", "b", "c", "d"] {
            writer
                .propose(format!("put a {}", letter.repeat(5000)))
                .await
                .unwrap();
        }
        sleep(4 * ELECTION_TIMEOUT).await;
        let [heir, lost] = machines;
        lost.reboot(Crash::PowerCut);
        let is_last = |bytes: &Vec<u8>| bytes.windows(9).any(|it| it == b"ddddddddd");
        let (path, _) = heir
            .disk()
            .files()
            .into_iter()
            .find(|(_, bytes)| is_last(bytes))
            .unwrap();
        heir.disk().delete(&path);
        heir.reboot(Crash::PowerCut);
        heir.serve("old", &[1, 2]);
        sleep(4 * ELECTION_TIMEOUT).await;
        heir.reboot(Crash::PowerCut);
        let recover = heir.node().spawn(async {
            let survivor = Survivor::examine("old").await?;
            let shown = survivor.to_string();
            assert!(
                shown.contains("\nlost: at least") && shown.contains("repair was not finished"),
                "{shown}"
            );
            survivor.recover_accepting_loss("new").await
        });
        recover.await.unwrap().unwrap();
        heir.serve("new", &[1]);
        assert!(
            read(1, Freshness::Linearizable)
                .await
                .starts_with(['b', 'c'])
        );
    }
    crate::seeds(0..3).run(|| async { small::client_machine(1).spawn(scenario()).await.unwrap() });
}

#[test]
fn a_member_of_a_restored_cluster_takes_no_entry_before_it_has_stored_the_id() {
    async fn scenario() {
        let [heir, new] = [1, 2].map(Machine::new);
        heir.serve("old", &[1]);
        client(&[1]).propose("put a kept").await.unwrap();
        heir.reboot(Crash::PowerCut);
        let recover = heir.node().spawn(async {
            let survivor = Survivor::examine("old").await?;
            survivor.recover_accepting_loss("new").await
        });
        recover.await.unwrap().unwrap();
        heir.serve("new", &[1]);
        new.serve("new", &[]);
        sleep(ELECTION_TIMEOUT).await;

        for nth in 1..=20 {
            new.disk()
                .fail_nth(FaultKind::Eio, "create:*identity.tmp", nth);
        }
        client(&[1])
            .add_learner(NodeId(2), address(2))
            .await
            .unwrap();
        sleep(4 * ELECTION_TIMEOUT).await;
        let status = client(&[2]).status(NodeId(2)).await.unwrap();
        assert!(new.disk().stats().io_errors > 0);
        assert_eq!(status.last_index.0, 0, "it has entries and no stored ID");

        new.reboot(Crash::PowerCut);
        new.serve("new", &[]);
        add(&[1], 2).await.unwrap();
        assert_eq!(read(2, Freshness::Linearizable).await, "kept");
    }
    crate::seeds(0..3).run(|| async { small::client_machine(1).spawn(scenario()).await.unwrap() });
}
