//! Looks up host names with the system's resolver. If its first DNS server is silent, each lookup takes
//! longer than a connection may. So a lookup outlasts its caller, and serves the next one.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::watch;

use super::{Found, lookup_failed, remember};
use crate::{lock, rt};

/// After this time, a caller uses the answer of the previous lookup.
const PATIENCE: Duration = Duration::from_millis(100);
const NAMES_MAX: usize = 1024;

/// One for the process, so that a client which is made for each call gets through too.
static NAMES: Names = Names::new(|name| name.to_socket_addrs().map(Vec::from_iter));

pub async fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    NAMES.resolve(name).await
}

pub fn is_unanswered(name: &str) -> bool {
    NAMES.is_unanswered(name)
}

type Resolver = fn(&str) -> io::Result<Vec<SocketAddr>>;
/// The newest answer. The channel is open while a lookup runs.
type Lookup = watch::Receiver<Option<Found>>;

struct Names {
    resolver: Resolver,
    lookups: Mutex<BTreeMap<String, Lookup>>,
}

impl Names {
    const fn new(resolver: Resolver) -> Self {
        Names {
            resolver,
            lookups: Mutex::new(BTreeMap::new()),
        }
    }

    async fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let mut lookup = self.begin(name)?;
        while rt::timeout(PATIENCE, lookup.changed()).await.is_err() && lookup.borrow().is_none() {}
        let answer = lookup.borrow().clone();
        let answer = answer.unwrap_or_else(|| Err("the resolver has panicked".to_owned()));
        answer.map_err(|why| lookup_failed(name, &why))
    }

    fn is_unanswered(&self, name: &str) -> bool {
        lock(&self.lookups)
            .get(name)
            .is_some_and(|it| it.borrow().is_none())
    }

    /// Begins a lookup, unless one is running.
    fn begin(&self, name: &str) -> io::Result<Lookup> {
        let mut lookups = lock(&self.lookups);
        let is_running = |lookup: &Lookup| matches!(lookup.has_changed(), Ok(false));
        let previous = match lookups.get(name) {
            Some(lookup) if is_running(lookup) => return Ok(lookup.clone()),
            lookup => lookup.and_then(|it| it.borrow().clone()),
        };
        if lookups.len() >= NAMES_MAX {
            lookups.retain(|_, lookup| is_running(lookup));
        }
        let (answer, lookup) = watch::channel(previous);
        let (resolver, owned) = (self.resolver, name.to_owned());
        rt::spawn_thread("raft-lookup", async move {
            let found = resolver(&owned).map_err(|error| error.to_string());
            answer.send_modify(|last| remember(last, found));
        })?;
        lookups.insert(name.to_owned(), lookup.clone());
        Ok(lookup)
    }
}

#[cfg(test)]
#[tokio::test]
async fn a_slow_lookup_serves_later_callers_and_a_new_address_replaces_the_old() {
    use std::sync::atomic::{AtomicU16, Ordering::SeqCst};

    use futures_util::FutureExt;

    static ANSWERS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(0);
    static PORT: AtomicU16 = AtomicU16::new(1);
    let names = Names::new(|_| {
        afterimage_engine::Job::new(ANSWERS.acquire())
            .run()
            .unwrap()
            .forget();
        Ok(vec![([127, 0, 0, 1], PORT.fetch_add(1, SeqCst)).into()])
    });
    let port = async || names.resolve("a:1").await.unwrap()[0].port();
    assert!(port().now_or_never().is_none() && names.is_unanswered("a:1"));
    ANSWERS.add_permits(1);
    assert_eq!([port().await, port().await], [1, 1]);
    ANSWERS.add_permits(1);
    while port().await != 2 {}
}

#[cfg(test)]
#[tokio::test]
async fn a_failed_lookup_leaves_the_last_good_answer() {
    use std::sync::atomic::{AtomicU16, Ordering::SeqCst};

    static LOOKUPS: AtomicU16 = AtomicU16::new(0);
    let names = Names::new(|_| match LOOKUPS.fetch_add(1, SeqCst) {
        1 => Ok(vec![([127, 0, 0, 1], 7).into()]),
        _ => Err(io::Error::other("no server")),
    });
    let error = names.resolve("a:1").await.unwrap_err();
    assert_eq!(error.to_string(), r#"can't look up "a:1": no server"#);
    while names.resolve("a:1").await.is_err() {}
    while LOOKUPS.load(SeqCst) < 5 {
        assert_eq!(names.resolve("a:1").await.unwrap()[0].port(), 7);
    }
}
