//! Opens a TCP connection to `host:port`. An address of the host that is silent does not hold up the
//! others (RFC 8305).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use afterimage_engine::rule::Rule;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::names;
use crate::rt::{self, TcpStream};
use crate::wire::WireError;

/// The next address is tried after this time, while the earlier attempts go on.
const HEAD_START: Duration = Duration::from_millis(100);

/// Where to connect.
#[derive(Debug, Clone)]
pub struct Target {
    /// `host:port`
    pub address: String,
    /// How often this target has failed. Each failure moves on to the host's next address.
    pub failures: usize,
}

impl Target {
    pub async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        if let Ok(numeric) = self.address.parse() {
            return Ok(vec![numeric]);
        }
        let mut found = names::resolve(&self.address).await?;
        if Rule::AddressesAreTriedInTurn.is_kept() {
            let first = self.failures.checked_rem(found.len());
            found.rotate_left(first.unwrap_or(0));
        }
        Ok(found)
    }
}

pub async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    first_success(addresses.iter().copied().map(TcpStream::connect).collect()).await
}

/// Why no connection to this address has come about in time.
pub fn connect_timed_out(address: &str) -> WireError {
    if names::is_unanswered(address) {
        return WireError::TimedOut("while its host name is looked up");
    }
    WireError::TimedOut("while connecting")
}

pub async fn first_success<T, E: From<io::Error>>(
    attempts: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<T, E> {
    let mut attempts = attempts.into_iter();
    if attempts.len() == 1 {
        return attempts.next().expect("counted").await;
    }
    let mut running = FuturesUnordered::new();
    let mut error = io::Error::other("its host name has no address").into();
    loop {
        running.extend(attempts.next());
        match rt::timeout(HEAD_START, running.next()).await {
            Ok(Some(Ok(connected))) => return Ok(connected),
            Ok(Some(Err(failure))) => error = failure,
            Ok(None) => return Err(error),
            Err(_) => {}
        }
    }
}

#[cfg(all(test, not(madsim)))]
#[tokio::test]
async fn a_silent_or_refusing_address_is_passed_over() {
    let attempt = |kind| async move {
        match kind {
            "silent" => std::future::pending().await,
            "open" => Ok(()),
            why => Err(io::Error::other(why)),
        }
    };
    let connect = |kinds: [&'static str; 3]| first_success(kinds.map(attempt).into());
    connect(["silent", "refused", "open"]).await.unwrap();
    assert_eq!(connect(["a", "b", "c"]).await.unwrap_err().to_string(), "c");
}
