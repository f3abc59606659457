//! A client of `engine/openraft/examples/kv`, whose requests and replies are lines of JSON.

use std::net::SocketAddr;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::Result;

pub struct Client(BufReader<TcpStream>);

impl Client {
    pub async fn connect(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Client(BufReader::new(stream)))
    }

    /// Makes the nodes a cluster.
    pub async fn initialize(&mut self) -> Result {
        self.command(json!("Initialize")).await
    }

    pub async fn put(&mut self, key: &str, value: &str) -> Result {
        self.command(json!({"Put": {"key": key, "value": value}}))
            .await
    }

    pub async fn leader(&mut self) -> Result<Option<u64>> {
        Ok(self.call(json!("Status")).await?["Status"]["leader"].as_u64())
    }

    async fn command(&mut self, request: Value) -> Result {
        match self.call(request).await? {
            reply if reply == "Done" => Ok(()),
            reply => Err(reply.to_string().into()),
        }
    }

    async fn call(&mut self, request: Value) -> Result<Value> {
        let mut line = serde_json::to_vec(&request)?;
        line.push(b'\n');
        self.0.write_all(&line).await?;
        line.clear();
        self.0.read_until(b'\n', &mut line).await?;
        Ok(serde_json::from_slice(&line)?)
    }
}
