//! Without `--cfg madsim`, the same service runs on tokio and the real disk.
#![cfg(not(madsim))]

mod service;

use afterimage_madsim::{blocking, fs};

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.unwrap().block_on(future)
}

#[test]
fn cargo_madsim_has_set_the_cfg() {
    assert!(
        std::env::var_os("AFTERIMAGE_EXPECT_MADSIM").is_none(),
        "no simulation test was built: RUSTFLAGS has replaced `--cfg madsim`; unset it"
    );
}

#[test]
fn the_service_runs_on_tokio() {
    let dir = tempfile::tempdir().unwrap();
    block_on(async {
        service::save(dir.path(), 7, None).await.unwrap();
        assert_eq!(service::load(dir.path()).await.unwrap(), 7);
        let file: tokio::fs::File = fs::File::open(dir.path().join("counter")).await.unwrap();
        let metadata: fs::Metadata = file.metadata().await.unwrap();
        assert_eq!(metadata.len(), 1600);
    });
}

#[test]
#[cfg(target_os = "linux")]
fn the_disk_is_the_real_one() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    block_on(async {
        let (disk, path) = (afterimage_madsim::disk().await, path.clone());
        blocking(move || disk.create_new(&path)).await.unwrap();
    });
    assert!(path.is_file());
}

#[test]
#[should_panic = "in the work"]
fn blocking_passes_a_panic_on() {
    block_on(blocking(|| panic!("in the work")));
}
