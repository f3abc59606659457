//! A client of etcd's gRPC API. Its three calls are encoded by hand, which needs no `protoc`.

use std::net::SocketAddr;

use bytes::Bytes;
use h2::client::SendRequest;
use tokio::net::TcpStream;

use crate::Result;

/// Protobuf's wire types.
const VARINT: u64 = 0;
const BYTES: u64 = 2;
/// A gRPC message follows a compression flag and a 32-bit length.
const PREFIX_BYTES: usize = 5;

/// Clones share one HTTP/2 connection.
#[derive(Clone)]
pub struct Client(SendRequest<Bytes>);

impl Client {
    pub async fn connect(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        // Under overload, so many small answers arrive at once that the default takes them for a flood.
        let mut settings = h2::client::Builder::new();
        let handshake = settings.data_frame_budget(1 << 30).handshake(stream);
        let (requests, connection) = handshake.await?;
        // If the connection fails, so do the calls on it.
        tokio::spawn(connection);
        Ok(Client(requests))
    }

    pub async fn put(&mut self, key: &str, value: &str) -> Result {
        let mut request = Vec::new();
        push_bytes(&mut request, 1, key.as_bytes());
        push_bytes(&mut request, 2, value.as_bytes());
        self.call("http://etcd/etcdserverpb.KV/Put", &request)
            .await
            .map(drop)
    }

    /// A linearizable read. Returns the length of the value.
    pub async fn get(&mut self, key: &str) -> Result<Option<usize>> {
        let mut request = Vec::new();
        push_bytes(&mut request, 1, key.as_bytes());
        let range = self
            .call("http://etcd/etcdserverpb.KV/Range", &request)
            .await?;
        Ok(field(&range, 2)
            .and_then(|pair| field(pair, 5))
            .map(<[u8]>::len))
    }

    async fn status(&mut self) -> Result<Vec<u8>> {
        self.call("http://etcd/etcdserverpb.Maintenance/Status", &[])
            .await
    }

    pub async fn term(&mut self) -> Result<u64> {
        let status = self.status().await?;
        let term = field(&status, 6).and_then(|mut bytes| take_varint(&mut bytes));
        Ok(term.ok_or("a status without a term")?)
    }

    pub async fn is_leader(&mut self) -> Result<bool> {
        let status = self.status().await?;
        let header = field(&status, 1).ok_or("a status without a header")?;
        let member_id = field(header, 2).ok_or("a header without a member")?;
        Ok(field(&status, 4) == Some(member_id))
    }

    async fn call(&mut self, uri: &'static str, message: &[u8]) -> Result<Vec<u8>> {
        let request = http::Request::post(http::Uri::from_static(uri))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        let length = u32::try_from(message.len())?.to_be_bytes();
        std::future::poll_fn(|cx| self.0.poll_ready(cx)).await?;
        let (response, mut stream) = self.0.send_request(request, false)?;
        stream.send_data([&[0], &length[..], message].concat().into(), true)?;

        let (head, mut body) = response.await?.into_parts();
        let mut reply = Vec::new();
        while let Some(data) = body.data().await.transpose()? {
            body.flow_control().release_capacity(data.len())?;
            reply.extend_from_slice(&data);
        }
        // A call that fails at once has its status in the headers.
        let trailers = body.trailers().await?.unwrap_or(head.headers);
        let is_ok = trailers.get("grpc-status").is_some_and(|code| code == "0");
        if !is_ok || reply.len() < PREFIX_BYTES {
            return Err(format!("{uri}: {trailers:?}").into());
        }
        Ok(reply.split_off(PREFIX_BYTES))
    }
}

fn push_varint(message: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        message.push(value as u8 | 0x80);
        value >>= 7;
    }
    message.push(value as u8);
}

fn push_bytes(message: &mut Vec<u8>, number: u64, bytes: &[u8]) {
    push_varint(message, number << 3 | BYTES);
    push_varint(message, bytes.len() as u64);
    message.extend_from_slice(bytes);
}

fn take_varint(message: &mut &[u8]) -> Option<u64> {
    let length = message.iter().position(|byte| byte & 0x80 == 0)? + 1;
    let groups = message.split_off(..length)?.iter().rev();
    Some(groups.fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}

/// The bytes of a field: its content, or for an integer its encoding.
fn field(mut message: &[u8], number: u64) -> Option<&[u8]> {
    loop {
        let tag = take_varint(&mut message)?;
        let length = match tag & 7 {
            VARINT => message.iter().position(|byte| byte & 0x80 == 0)? + 1,
            BYTES => usize::try_from(take_varint(&mut message)?).ok()?,
            _ => return None,
        };
        let bytes = message.split_off(..length)?;
        if tag >> 3 == number {
            return Some(bytes);
        }
    }
}
