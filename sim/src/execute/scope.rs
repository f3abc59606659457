//! Makes a process's disk the current one while a user's member runs, for `std_fs` and for
//! `afterimage-libc`.

use std::future::poll_fn;
use std::sync::Arc;

use afterimage_disk::fs::Fs;
#[cfg(unix)]
use afterimage_disk::std_fs::{Disk, on};

#[cfg(not(unix))]
type Disk = Arc<dyn Fs>;

#[cfg(not(unix))]
fn on<T>(_: Disk, work: impl FnOnce() -> T) -> T {
    work()
}

/// The default has no disk: the engine needs none.
#[derive(Default)]
pub struct DiskScope(Option<Disk>);

impl DiskScope {
    pub fn of(fs: &Arc<dyn Fs>) -> Self {
        DiskScope(Some(fs.clone().into()))
    }

    #[inline]
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        match &self.0 {
            Some(disk) => on(disk.clone(), work),
            None => work(),
        }
    }

    /// Polls and drops `work` in this scope.
    pub async fn around<F: Future>(self, work: F) -> F::Output {
        struct Scoped<T>(DiskScope, Option<T>);
        impl<T> Drop for Scoped<T> {
            fn drop(&mut self) {
                self.0.enter(|| self.1 = None);
            }
        }
        let Scoped(scope, work) = &mut Scoped(self, Some(Box::pin(work)));
        let work = work.as_mut().expect("it is not dropped yet");
        poll_fn(|context| scope.enter(|| work.as_mut().poll(context))).await
    }
}
