//! A long link. madsim has one latency for all links, so a distant server listens behind a relay on
//! its own machine, which delays what the server receives.

use std::time::Duration;

use madsim::net::{TcpListener, TcpStream};
use madsim::task::spawn;
use madsim::time::{TimeHandle, sleep_until};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::sync::mpsc::unbounded_channel;

pub async fn run(public: String, private: String, delay: Duration) {
    let listener = TcpListener::bind(public).await.unwrap();
    loop {
        let (outer, _) = listener.accept().await.unwrap();
        let private = private.clone();
        spawn(async move {
            let Ok(inner) = TcpStream::connect(private).await else {
                return;
            };
            let ((from_outer, to_outer), (from_inner, to_inner)) = (split(outer), split(inner));
            tokio::select! {
                biased;
                _ = forward(from_outer, to_inner, delay) => {}
                _ = forward(from_inner, to_outer, Duration::ZERO) => {}
            }
        });
    }
}

/// Returns when either end is closed.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: Duration,
) {
    let (sender, mut on_the_way) = unbounded_channel();
    let receive = async move {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let arrival = TimeHandle::current().now_instant() + delay;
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
