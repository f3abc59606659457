//! What the crate is without `--cfg madsim`: tokio and the real disk.

/// `tokio::fs`, and the two types of `std::fs` that a simulation replaces.
pub mod fs {
    pub use std::fs::{FileType, Metadata};

    pub use tokio::fs::*;
}

/// The real filesystem. With `--cfg madsim`, the simulated disk of the current node.
#[cfg(target_os = "linux")]
pub async fn disk() -> std::sync::Arc<dyn crate::Fs> {
    std::sync::Arc::new(afterimage_fs::OsFs)
}

/// Runs synchronous disk work on tokio's blocking threads. With `--cfg madsim`, it takes simulated
/// time instead. Once polled, the work is carried out even if the future is dropped.
///
/// # Panics
///
/// If `work` panics, or if the runtime shuts down before it starts.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(value) => value,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(error) => panic!("the runtime is shutting down: {error}"),
        },
    }
}
