//! Answers any HTTP request with the metrics. A service that has an HTTP server would add a route.

use std::net::SocketAddr;
use std::time::Duration;

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{interval, timeout};

use crate::Result;

const PERIOD: Duration = Duration::from_secs(5);

pub async fn serve(address: SocketAddr) -> Result {
    let listener = TcpListener::bind(address)
        .await
        .map_err(|error| format!("listen on {address}: {error}"))?;
    // From 100 µs to 52 s.
    let buckets = Vec::from_iter((0..20).map(|power| f64::from(1 << power) / 1e4));
    let metrics = PrometheusBuilder::new()
        .set_buckets(&buckets)?
        .install_recorder()?;
    tokio::spawn(async move {
        let mut upkeep = interval(PERIOD);
        loop {
            tokio::select! {
                // Without a scrape, the samples of the histograms would pile up.
                _ = upkeep.tick() => metrics.run_upkeep(),
                Ok((stream, _)) = listener.accept() => {
                    tokio::spawn(timeout(PERIOD, answer(stream, metrics.clone())));
                }
            }
        }
    });
    Ok(())
}

async fn answer(mut stream: TcpStream, metrics: PrometheusHandle) -> std::io::Result<()> {
    let mut request = BufReader::new((&mut stream).take(16 << 10)).lines();
    while request
        .next_line()
        .await?
        .is_some_and(|line| !line.is_empty())
    {}
    let body = metrics.render();
    let response = format!(
        "HTTP/1.0 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes()).await
}
