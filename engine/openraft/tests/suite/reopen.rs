//! Runs each case of OpenRaft's storage suite, kills the process or cuts the power, and reopens the
//! stores. The log must hold exactly what was acknowledged, as tracked by its wrapper
//! `ModelledLog`.

use std::path::Path;
use std::sync::{Arc, Mutex};

use afterimage_engine::fs::Fs;
use afterimage_sim::disk::{Fates, SimFs};
use openraft::StorageError;
use openraft::alias::SnapshotMetaOf;
use openraft::storage::RaftStateMachine;
use openraft::testing::log::StoreBuilder;

use crate::modelled_log::{Expected, Model, ModelledLog};
use crate::{Machine, Types, cases, open_log, open_machine, run, to_storage};

const DIR: &str = "/";

/// One simulated disk for the log store and the state machine (`Machine`).
pub struct Rig {
    pub disk: SimFs,
    pub fs: Arc<dyn Fs>,
    pub expected: Arc<Mutex<Expected>>,
}

impl Rig {
    pub fn new() -> Self {
        let disk = SimFs::new(7);
        Rig {
            fs: disk.boot(),
            disk,
            expected: Arc::default(),
        }
    }

    pub fn open(&self) -> std::io::Result<(ModelledLog, Machine)> {
        let log = open_log(&self.fs, Path::new(DIR))?;
        let machine = open_machine(&self.fs, Path::new(DIR))?;
        Ok((ModelledLog::new(log, self.expected.clone()), machine))
    }

    /// Reopens both stores in a new process. Returns the log's contents and the current snapshot.
    pub async fn reopen(&self) -> (Model, Option<SnapshotMetaOf<Types>>) {
        let fs = self.disk.boot();
        let mut log = open_log(&fs, Path::new(DIR)).expect("the log opens again");
        let mut machine = open_machine(&fs, Path::new(DIR)).expect("the snapshots open again");
        let snapshot = machine.get_current_snapshot().await.unwrap();
        let meta = snapshot.map(|snapshot| snapshot.meta);
        let restored = machine.applied_state().await.unwrap().0;
        let stored = meta.as_ref().and_then(|meta| meta.last_log_id);
        assert_eq!(restored, stored, "the machine is where its snapshot was");
        (Model::read(&mut log).await.unwrap(), meta)
    }
}

impl StoreBuilder<Types, ModelledLog, Machine> for Rig {
    async fn build(&self) -> Result<((), ModelledLog, Machine), StorageError<Types>> {
        let (log, machine) = self.open().map_err(to_storage)?;
        Ok(((), log, machine))
    }
}

/// Runs each case to its end, crashes with `stop`, and checks the reopened log.
fn after_each_case(stop: impl Fn(&SimFs)) {
    let mut entries = 0;
    for case in cases::NAMES {
        run(async {
            let rig = Rig::new();
            let (log, machine) = rig.open().unwrap();
            cases::run(case, log, machine).await.expect(case);
            stop(&rig.disk);
            let (found, _) = rig.reopen().await;
            let expected = rig.expected.lock().unwrap();
            assert_eq!(found, expected.acknowledged, "{case}");
            assert!(expected.attempted.is_empty(), "{case}");
            entries += found.entries.len();
        });
    }
    assert!(entries > 200, "the cases leave entries behind: {entries}");
}

#[test]
fn what_was_acknowledged_is_there_after_a_restart() {
    after_each_case(SimFs::kill);
}

#[test]
fn what_was_acknowledged_is_there_after_a_power_cut() {
    after_each_case(|disk| {
        disk.power_cut(&Fates::Lose);
    });
}
