//! The engine's Raft `Node` on a node's disk, hosted with nothing but `disk` and `blocking`.

use std::io::Cursor;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use afterimage_engine::host::CountingEnv;
use afterimage_engine::node::{
    Input, Node, NodeBuilder, Output, Reply, Request, RequestKind, StateMachine, Task,
};
use afterimage_engine::store::{Options, SnapshotSource};
use afterimage_engine::{Error, Host, Index, Result, raft};
use afterimage_madsim::{DiskConfig, Test, blocking, disk, stop_faults};
use madsim::runtime::Handle;
use madsim::time::sleep;

/// Answers each command with the number of commands so far.
#[derive(Default)]
struct Counter(Vec<u8>);

impl StateMachine for Counter {
    fn apply(&mut self, _: Index, _: &[u8]) -> Vec<u8> {
        self.0.push(1);
        self.query(&[])
    }
    fn query(&self, _: &[u8]) -> Vec<u8> {
        (self.0.len() as u64).to_le_bytes().into()
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Cursor::new(self.0.clone()))
    }
    fn reset(&mut self) {
        self.0.clear();
    }
    fn restore(&mut self, piece: &[u8]) {
        self.0.extend(piece);
    }
    fn restored(&mut self) -> Result<(), String> {
        Ok(())
    }
}

async fn open(may_found: bool) -> Result<Node<Counter>> {
    let env = Arc::new(CountingEnv::after(madsim::rand::random::<u32>().into()));
    let fs = disk().await;
    let builder = NodeBuilder::new(raft::Config::default())
        .store(Options {
            segment_bytes: 4096,
            ..Options::default()
        })
        .snapshot_every(10)
        .may_found(may_found);
    let open = builder.open(Host { fs, env }, Path::new("raft"), Counter::default());
    Ok(blocking(|| open.run()).await?.0)
}

/// Proposes one command after the other. Each must take effect once, whatever fails.
async fn serve(acknowledged: Arc<AtomicU64>) -> Result<()> {
    let mut node = open(acknowledged.load(SeqCst) == 0).await?;
    let mut is_waiting = false;
    loop {
        node.handle(Input::Tick)?;
        if !is_waiting {
            is_waiting = true;
            node.handle(Input::Request(Request {
                client: 1,
                sequence: acknowledged.load(SeqCst) + 1,
                kind: RequestKind::Command,
                body: vec![0; 300],
            }))?;
        }
        for task in Task::ALL {
            if node.has_work(task) {
                node = blocking(move || node.step(task).map(|_| node)).await?;
            }
        }
        for output in node.outputs() {
            let Output::Reply { reply, .. } = output else {
                panic!("a member alone sends nothing");
            };
            is_waiting = false;
            if let Reply::Done(count) = reply {
                let expected = acknowledged.fetch_add(1, SeqCst) + 1;
                assert_eq!(count, expected.to_le_bytes());
            }
        }
        sleep(Duration::from_millis(1)).await;
    }
}

#[test]
fn the_engine_loses_no_acknowledged_command() {
    let disks = DiskConfig::faulty().power_cuts(0.01).io_errors(0.002);
    let report = Test::new().seeds(10).disks(disks).run(|| async {
        let acknowledged = Arc::new(AtomicU64::new(0));
        let shared = acknowledged.clone();
        let init = move || {
            let acknowledged = shared.clone();
            async move {
                // An error is fatal for a `Node`, which is then opened again.
                loop {
                    let error = serve(acknowledged.clone()).await.unwrap_err();
                    assert!(!matches!(error, Error::Corrupt { .. }), "{error}");
                    sleep(Duration::from_millis(10)).await;
                }
            }
        };
        Handle::current().create_node().init(init).build();
        sleep(Duration::from_secs(2)).await;
        stop_faults();
        let before = acknowledged.load(SeqCst);
        sleep(Duration::from_millis(500)).await;
        assert!(before > 0 && acknowledged.load(SeqCst) > before);
    });
    assert!(report.stats.lost_changes > 0, "{report}");
}
