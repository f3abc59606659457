//! A cluster of the last release is upgraded node by node, under load from released and new
//! clients. The released code runs in processes (`build-released`), and today's in this one.
#![allow(clippy::disallowed_methods, reason = "these tests change real files")]

mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use afterimage_prerequisites::{program, require};
use afterimage_server::{Client, NodeId, Server, Status};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::service::{Journal, Site, append};
use crate::cluster::{PATIENCE, Port};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SPARE: NodeId = NodeId(4);
const SECOND_SPARE: NodeId = NodeId(5);

fn released_program() -> Result<PathBuf, &'static str> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/released/program-0.1.5");
    (path.exists().then_some(path)).ok_or("run server/tests/upgrade/build-released")
}

async fn patiently<T>(what: &str, future: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(PATIENCE, future).await;
    result.unwrap_or_else(|_| panic!("waited in vain for {what}"))
}

/// A process of the released program.
struct Released(Child, Lines<BufReader<ChildStdout>>);

impl Released {
    fn spawn(site: &Site, args: &[&str]) -> Self {
        let mut command = crate::processes::command(released_program().unwrap());
        command.arg(&site.dir).arg(site.addresses.join(","));
        command.args(args);
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = spawned.unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Released(child, lines)
    }

    async fn line(&mut self) -> String {
        let line = patiently("the released program", self.1.next_line()).await;
        line.unwrap().expect("the released program has ended")
    }

    async fn ask(&mut self, line: &str) -> String {
        let input = self.0.stdin.as_mut().unwrap();
        input
            .write_all(format!("{line}\n").as_bytes())
            .await
            .unwrap();
        self.line().await
    }
}

/// What the writers were told.
#[derive(Default)]
struct History {
    /// Each token, by where it ends.
    tokens: BTreeMap<usize, String>,
    counts: [usize; 2],
    is_over: bool,
}

async fn write(mut old: Option<Released>, mut new: Client, history: watch::Sender<History>) {
    let writer = usize::from(old.is_some());
    for n in (0..).take_while(|_| !history.borrow().is_over) {
        // The padding fills segments, so that the log is purged and snapshots are sent.
        let token = format!("{writer}.{n:_<100};");
        let end = match &mut old {
            Some(old) => old.ask(&format!("append {token}")).await.parse().unwrap(),
            None => append(&mut new, &token).await,
        };
        history.send_modify(|history| {
            assert_eq!(history.tokens.insert(end, token), None);
            history.counts[writer] += 1;
        });
    }
}

struct Mixed {
    site: Site,
    _ports: [Port; 5],
    old: BTreeMap<NodeId, Released>,
    new: BTreeMap<NodeId, Server>,
    /// The running servers that have started on an emptied directory.
    wiped: BTreeSet<NodeId>,
    history: watch::Sender<History>,
    writers: JoinSet<()>,
}

impl Mixed {
    /// Three old servers, an old writer and a new one.
    async fn start(dir: &Path) -> Self {
        let ports = [(); 5].map(|()| Port::new());
        let mut cluster = Mixed {
            site: Site {
                dir: dir.to_owned(),
                addresses: ports.iter().map(Port::address).collect(),
            },
            _ports: ports,
            old: BTreeMap::new(),
            new: BTreeMap::new(),
            wiped: BTreeSet::new(),
            history: watch::Sender::default(),
            writers: JoinSet::new(),
        };
        for id in NODES {
            assert_eq!(cluster.start_old(id).await, "started");
        }
        for old in [None, Some(cluster.old_client())] {
            let writer = write(old, cluster.site.client(), cluster.history.clone());
            cluster.writers.spawn(writer);
        }
        cluster
    }

    fn old_client(&self) -> Released {
        Released::spawn(&self.site, &["client"])
    }

    async fn start_old(&mut self, id: NodeId) -> String {
        let mut node = Released::spawn(&self.site, &["node", &id.to_string()]);
        let line = node.line().await;
        self.old.insert(id, node);
        line
    }

    async fn start_new(&mut self, id: NodeId) {
        let server = Server::start(self.site.config(id), Journal::default()).await;
        self.new.insert(id, server.unwrap());
    }

    async fn start_as(&mut self, id: NodeId, as_new: bool) {
        if as_new {
            self.start_new(id).await;
        } else {
            assert_eq!(self.start_old(id).await, "started");
        }
    }

    /// Only a member that was wiped may have been in doubt, and only once.
    async fn check_doubts(&self, id: NodeId) {
        let status = self.until(id, |_| true).await;
        let expected = u64::from(self.wiped.contains(&id));
        assert_eq!(status.metrics.repairs_begun, expected, "node {id}");
    }

    async fn stop(&mut self, id: NodeId) {
        if NODES.contains(&id) {
            self.check_doubts(id).await;
        }
        self.wiped.remove(&id);
        match self.old.remove(&id) {
            Some(mut old) => old.0.kill().await.unwrap(),
            None => self.new.remove(&id).unwrap().shutdown().await.unwrap(),
        }
    }

    /// Waits until both writers have got this many more answers.
    async fn progress(&self, more: usize) {
        let before = self.history.borrow().counts;
        let mut changes = self.history.subscribe();
        let reached = changes.wait_for(|now| (0..2).all(|n| now.counts[n] >= before[n] + more));
        patiently("acknowledgements", reached).await.unwrap();
    }

    async fn until(&self, id: NodeId, is_wanted: impl Fn(&Status) -> bool) -> Status {
        let mut client = self.site.client();
        let poll = async {
            loop {
                match client.status(id).await {
                    Ok(status) if is_wanted(&status) => return status,
                    _ => tokio::time::sleep(Duration::from_millis(20)).await,
                }
            }
        };
        patiently("a status", poll).await
    }

    async fn lead(&self, id: NodeId) {
        self.site.client().transfer_leadership(id).await.unwrap();
        self.progress(5).await;
    }

    /// Stops `id` until it needs a snapshot of `leader`, and starts it in the old or new version.
    async fn restart(&mut self, id: NodeId, leader: NodeId, as_new: bool) {
        self.lead(leader).await;
        self.stop(id).await;
        self.progress(50).await;
        self.start_as(id, as_new).await;
        (self.until(id, |status| status.metrics.snapshots_installed > 0)).await;
        self.lead(id).await;
    }

    /// Starts `id` again on an empty directory, and waits until `leader` has repaired it.
    async fn wipe(&mut self, id: NodeId, leader: NodeId) {
        self.lead(leader).await;
        let was_new = self.new.contains_key(&id);
        self.stop(id).await;
        let dir = self.site.config(id).dir;
        std::fs::remove_dir_all(dir).unwrap();
        self.start_as(id, was_new).await;
        self.wiped.insert(id);
        (self.until(id, |status| status.metrics.repairs_done > 0)).await;
        self.lead(id).await;
    }

    /// Has `leader` add `id` as a voter, lets `id` lead, and has `leader` remove it again.
    async fn add_and_remove(&mut self, id: NodeId, leader: NodeId, as_new: bool) {
        self.lead(leader).await;
        self.start_as(id, as_new).await;
        let mut client = self.site.client();
        let address = &self.site.addresses[id.0 as usize - 1];
        client.add_learner(id, address).await.unwrap();
        client.promote(id).await.unwrap();
        self.until_voters_are(&[&NODES[..], &[id]].concat()).await;
        self.lead(id).await;
        self.lead(leader).await;
        client.remove(id).await.unwrap();
        self.until_voters_are(&NODES).await;
        self.stop(id).await;
    }

    async fn until_voters_are(&self, voters: &[NodeId]) {
        for id in NODES {
            (self.until(id, |status| status.membership.voters == voters)).await;
        }
    }

    /// Ends the load. Each member must have each acknowledged write once.
    async fn finish(mut self) {
        let mut operator = self.old_client();
        assert_eq!(operator.ask("transfer 2").await, "Ok(())");
        assert_eq!(operator.ask("status 3").await, "Ok(3)");
        self.progress(5).await;
        self.history.send_modify(|history| history.is_over = true);
        let writers = std::mem::take(&mut self.writers);
        patiently("the last answers", writers.join_all()).await;

        let tokens = self.history.send_replace(History::default()).tokens;
        let mut expected = String::new();
        for (end, token) in tokens {
            expected += &token;
            assert_eq!(expected.len(), end, "a write took effect twice, or never");
        }
        let mut client = self.site.client();
        for id in NODES {
            while client.leader() != Some(id) {
                client.transfer_leadership(id).await.unwrap();
                assert!(client.read("").await.unwrap() == expected.as_bytes());
            }
        }
        for id in NODES {
            self.check_doubts(id).await;
        }
    }
}

async fn upgrade(dir: &Path) {
    let mut cluster = Mixed::start(dir).await;
    let [one, two, three] = NODES;
    for id in NODES {
        cluster.until(id, |status| status.has_sessions).await;
    }
    cluster.restart(one, two, true).await;
    // A new member among old ones, and then an old member among new ones.
    cluster.wipe(one, two).await;
    cluster.add_and_remove(SPARE, two, true).await;
    cluster.restart(two, one, true).await;
    cluster.wipe(three, one).await;
    cluster.add_and_remove(SECOND_SPARE, one, false).await;
    cluster.restart(three, two, true).await;
    // What the first open in the new version has stored must cause no doubt either.
    cluster.restart(two, three, true).await;
    cluster.finish().await;
}

#[tokio::test]
async fn a_released_cluster_is_upgraded_under_load() {
    require!(released_program());
    upgrade(tempfile::tempdir().unwrap().path()).await;
}

#[tokio::test]
async fn a_released_cluster_with_tls_is_upgraded_under_load() {
    require!(released_program());
    require!(program("openssl"));
    let dir = tempfile::tempdir().unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("certificates.sh");
    let mut command = Command::new(script);
    command
        .args(["test", "1", "2", "3", "4", "5"])
        .current_dir(&dir);
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    upgrade(dir.path()).await;
}
