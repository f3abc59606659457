//! Opens a TCP connection to `host:port`. An address of the host that is silent does not hold up the
//! others (RFC 8305).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::rt::{self, TcpStream};
use crate::wire::WireError;

/// The next address is tried after this time, while the earlier attempts go on.
const HEAD_START: Duration = Duration::from_millis(100);

pub async fn connect(address: &str) -> io::Result<TcpStream> {
    if let Ok(numeric) = address.parse::<SocketAddr>() {
        return TcpStream::connect(numeric).await;
    }
    #[cfg(not(madsim))]
    let found = super::names::NAMES.resolve(address).await?;
    #[cfg(madsim)]
    let found = Vec::from_iter(rt::lookup_host(address).await?);
    first_success(found.into_iter().map(TcpStream::connect)).await
}

/// Why no connection to this address has come about in time.
#[cfg_attr(madsim, allow(unused_variables))]
pub fn connect_timed_out(address: &str) -> WireError {
    #[cfg(not(madsim))]
    if super::names::NAMES.is_unanswered(address) {
        return WireError::TimedOut("while its host name is looked up");
    }
    WireError::TimedOut("while connecting")
}

async fn first_success<T>(
    mut attempts: impl Iterator<Item: Future<Output = io::Result<T>>>,
) -> io::Result<T> {
    let mut running = FuturesUnordered::new();
    let mut error = io::Error::other("its host name has no address");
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
    let connect = |kinds: [&'static str; 3]| first_success(kinds.into_iter().map(attempt));
    connect(["silent", "refused", "open"]).await.unwrap();
    assert_eq!(connect(["a", "b", "c"]).await.unwrap_err().to_string(), "c");
}
