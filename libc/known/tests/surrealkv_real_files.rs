//! The loss of `surrealkv_memtable`, on real files and without the simulator. A child process commits,
//! and exits without closing the store once the first memtable is flushed.

use std::process::{Command, exit};
use std::{env, fs, path::PathBuf};

use surrealkv::{Durability, TreeBuilder};

#[test]
fn commits_survive_an_exit() -> Result<(), Box<dyn std::error::Error>> {
    let open = |dir| TreeBuilder::new().with_path(dir).with_max_memtable_size(8192).build();
    tokio::runtime::Runtime::new()?.block_on(async {
        if let Some(dir) = env::var_os("WRITER_DIR").map(PathBuf::from) {
            let tree = open(dir.clone())?;
            let first_log = fs::read_dir(dir.join("wal"))?.next().ok_or("no log")??.path();
            for key in 0..12_u8 {
                let mut transaction = tree.begin()?;
                transaction.set_durability(Durability::Immediate);
                transaction.set(&[key], &[key; 1000])?;
                transaction.commit().await?;
            }
            while first_log.exists() {
                std::thread::yield_now();
            }
            exit(0);
        }
        let dir = tempfile::tempdir()?;
        assert!(
            Command::new(env::current_exe()?).env("WRITER_DIR", dir.path()).status()?.success()
        );
        let tree = open(dir.path().into())?;
        for key in 0..12 {
            assert!(tree.begin()?.get(&[key])?.is_some(), "{key} is lost");
        }
        Ok(())
    })
}
