//! The example on redb, whose file suffers the same faults as the server's.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use afterimage_server::simulation::{Error, Fs, Simulation, Test};
use afterimage_server::{DiskMachine, Index};

use crate::command::Command;
use crate::kv::KEYS;
use crate::on_redb::KvOnRedb;
use crate::redb_file;

fn open(fs: Arc<dyn Fs>) -> io::Result<KvOnRedb> {
    redb_file::open(fs, Path::new(".")).map(KvOnRedb::new)
}

fn with_workload<M: 'static>(simulation: Simulation<M>) -> Simulation<M> {
    simulation
        .queries(|dice| dice.pick(&KEYS))
        .commands(|dice| {
            let (key, value) = (dice.pick(&KEYS), &format!("{},", dice.number()));
            match dice.draw(0..3) {
                0 => Command::Put { key, value }.encode(),
                _ => Command::Append { key, value }.encode(),
            }
        })
}

#[test]
fn campaign() {
    let report = with_workload(Simulation::durable(open))
        .with(Test::new().seeds(6))
        .run();
    assert!(report.stats.power_cuts > 0 || report.seeds < 6);
}

/// Makes each command durable at once, and does not report that its data is past its checkpoint.
struct Overeager(KvOnRedb);

impl DiskMachine for Overeager {
    fn applied(&mut self) -> io::Result<(Index, Vec<u8>)> {
        Ok((Index(0), self.0.applied()?.1))
    }
    fn apply(&mut self, index: Index, command: &[u8]) -> io::Result<Vec<u8>> {
        let (answer, (_, checkpoint)) = (self.0.apply(index, command)?, self.0.applied()?);
        self.0.commit(&checkpoint).map(|()| answer)
    }
    fn query(&self, request: &[u8]) -> io::Result<Vec<u8>> {
        self.0.query(request)
    }
    fn commit(&mut self, checkpoint: &[u8]) -> io::Result<()> {
        self.0.commit(checkpoint)
    }
    fn snapshot(&self) -> io::Result<Box<dyn Read + Send>> {
        self.0.snapshot()
    }
    fn reset(&mut self) -> io::Result<()> {
        self.0.reset()
    }
    fn restore(&mut self, piece: &[u8]) -> io::Result<()> {
        self.0.restore(piece)
    }
    fn restored(&mut self) -> io::Result<()> {
        self.0.restored()
    }
}

#[test]
fn data_that_is_ahead_of_its_checkpoint_is_found() {
    let simulation = with_workload(Simulation::durable(|fs| open(fs).map(Overeager)));
    let Err(Error::Failed(failure)) = simulation.with(Test::new().shrink_runs(0)).try_run() else {
        panic!("no seed finds it");
    };
    println!("seed {}", failure.seed);
    assert!(
        failure.message.contains("is not that of its checkpoint"),
        "{failure}"
    );
}
