//! A long or thin link. madsim has one latency for all links and no bandwidth, so a distant server
//! listens behind a relay on its own machine, which delays what the server receives.

use std::net::IpAddr;
use std::time::Duration;

use madsim::net::{TcpListener, TcpStream};
use madsim::task::spawn;
use madsim::time::{TimeHandle, sleep_until};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::sync::mpsc::unbounded_channel;

/// How a relay slows its connections.
#[derive(Debug, Clone, Copy, Default)]
pub struct Link {
    /// What it adds to a round trip.
    pub delay: Duration,
    /// Only for other servers: what they send waits in a queue without a limit.
    pub per_byte: Duration,
}

/// Passes each connection to the `public` address on to the `private` one.
pub async fn run(public: String, private: String, link: Link) {
    let listener = TcpListener::bind(public).await.unwrap();
    loop {
        let (outer, from) = listener.accept().await.unwrap();
        let mut link = link;
        if !matches!(from.ip(), IpAddr::V4(ip) if ip.octets()[2] == 0) {
            link.per_byte = Duration::ZERO;
        }
        let private = private.clone();
        spawn(async move {
            let Ok(inner) = TcpStream::connect(private).await else {
                return;
            };
            let ((from_outer, to_outer), (from_inner, to_inner)) = (split(outer), split(inner));
            tokio::select! {
                biased;
                _ = forward(from_outer, to_inner, link) => {}
                _ = forward(from_inner, to_outer, Link::default()) => {}
            }
        });
    }
}

/// Returns when either end is closed.
async fn forward(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, link: Link) {
    let (sender, mut on_the_way) = unbounded_channel();
    let receive = async move {
        let mut buffer = vec![0; 16 << 10];
        let mut busy_until = TimeHandle::current().now_instant();
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let now = TimeHandle::current().now_instant();
            busy_until = busy_until.max(now) + count as u32 * link.per_byte;
            let arrival = busy_until + link.delay;
            sender.send((arrival, buffer[..count].to_vec())).unwrap();
        }
        drop(sender);
        std::future::pending::<()>().await;
    };
    let deliver = async {
        while let Some((arrival, bytes)) = on_the_way.recv().await {
            if arrival > TimeHandle::current().now_instant() {
                sleep_until(arrival).await;
            }
            if to.write_all(&bytes).await.is_err() || to.flush().await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = receive => {}
        () = deliver => {}
    }
}
