//! Compiles `calls.rs` twice, with `tokio::fs` and with ours, and compares what the calls return.

#![allow(clippy::duplicate_mod, reason = "one file is compiled twice")]

use std::path::Path;
use std::sync::Mutex;

use afterimage_madsim::Test;

#[path = "."]
mod real {
    use tokio::fs;
    pub mod calls;
}

#[path = "."]
mod simulated {
    use afterimage_madsim::fs;
    pub mod calls;
}

#[test]
fn the_same_calls_give_the_same_results() {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.unwrap();
    let mut all = Vec::new();
    for seed in 0..12 {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let real = runtime.block_on(real::calls::run(&root, seed));
        let simulated = Mutex::new(Vec::new());
        Test::new().allow_unfired_faults().seeds(1).run(|| async {
            let root = Path::new("/tmp/test");
            afterimage_madsim::fs::create_dir_all(root).await.unwrap();
            // Spawned, which also shows that the futures are `Send`.
            let lines = madsim::task::spawn(simulated::calls::run(root, seed)).await;
            *simulated.lock().unwrap() = lines.unwrap();
        });
        let simulated = simulated.into_inner().unwrap();
        for (index, (real, simulated)) in real.iter().zip(&simulated).enumerate() {
            assert_eq!(real, simulated, "call {index} of seed {seed}");
        }
        assert_eq!(real.len(), simulated.len());
        all.extend(real);
    }
    // Every call was compared at least once when it succeeded.
    for call in real::calls::ON_PATHS.iter().chain(&real::calls::ON_FILES) {
        let succeeded =
            |line: &String| line.starts_with(&format!("{call} ")) && line.contains("Ok(");
        assert!(all.iter().any(succeeded), "{call}");
    }
    let is_late_error = |line: &String| line.starts_with("flush ") && line.contains("Err(");
    assert!(all.iter().any(is_late_error));
}
