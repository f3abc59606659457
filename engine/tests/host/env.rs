//! The user's `Env` (clock, randomness, observer) may look at the store. So the store must not call
//! it while it holds its own lock.

use std::sync::{Arc, OnceLock};

use afterimage_engine::host::CountingEnv;
use afterimage_engine::store::Store;
use afterimage_engine::{Env, Event, Host};
use afterimage_testing::{Memory, StoreExt, batch, meta, wait_until};

#[derive(Default)]
struct ReadsStatus {
    store: OnceLock<Store>,
    inner: CountingEnv,
}

impl ReadsStatus {
    /// Takes the store's lock for a moment, and returns the environment that does the real work.
    fn after_reading(&self) -> &CountingEnv {
        self.store.get().map(Store::status);
        &self.inner
    }
}

impl Env for ReadsStatus {
    fn now_ms(&self) -> i64 {
        self.after_reading().now_ms()
    }
    fn random(&self) -> u64 {
        self.after_reading().random()
    }
    fn observe(&self, event: Event) {
        self.after_reading().observe(event);
    }
    fn wants_entries(&self) -> bool {
        self.after_reading().wants_entries()
    }
}

#[test]
fn the_env_may_read_the_status_of_its_store() {
    let work = || {
        let env = Arc::new(ReadsStatus::default());
        let host = Host {
            fs: Arc::new(Memory::default()),
            env: env.clone(),
        };
        let store = env
            .store
            .get_or_init(|| crate::host::open(host, "/log".as_ref()));
        store.prepare();
        // The second entry 3 replaces the first.
        for index in [1, 2, 3, 3] {
            store.write(batch(index, 20_000));
        }
        store.save(meta(1, 3), vec![1]);
        store.clean();
    };
    let worker = std::thread::Builder::new().spawn(work).unwrap();
    wait_until("the work ends without a deadlock", || worker.is_finished());
    worker.join().unwrap();
}
