//! Frames of wire version 1 on a plain socket, without any of the server's code.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const MAGIC: &[u8] = b"aftrimge";

pub struct Socket(TcpStream);

impl Socket {
    pub async fn connect(address: &str) -> Self {
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Socket(stream)
    }

    /// Connects as a client of server `id`.
    pub async fn client(address: &str, id: u8) -> Self {
        let mut socket = Socket::connect(address).await;
        let hello = [MAGIC, &[1], &sized(b"golden"), &[id, 0]].concat();
        socket.send(&hello).await;
        assert_eq!(socket.receive().await, Some(vec![0]));
        socket
    }

    /// The next connection of version 1, and its first frame. Any other version is refused as the
    /// released server refuses it.
    pub async fn accept(listener: &TcpListener) -> (Self, Vec<u8>) {
        loop {
            let mut socket = Socket(listener.accept().await.unwrap().0);
            let hello = socket.receive().await.expect("a handshake");
            let version = hello.strip_prefix(MAGIC).expect("a handshake")[0];
            if version == 1 {
                return (socket, hello);
            }
            let why = format!("the wire format has version {version}, but this server speaks 1");
            socket
                .send(&[vec![1], sized(why.as_bytes())].concat())
                .await;
        }
    }

    pub async fn send(&mut self, frame: &[u8]) {
        let len = u32::try_from(frame.len()).unwrap().to_be_bytes();
        self.0.write_all(&[&len, frame].concat()).await.unwrap();
    }

    /// Sends signs of life, as a peer does on a server's link, until there is something to receive.
    pub async fn keep_alive(&mut self, period: Duration) {
        while timeout(period, self.0.peek(&mut [0])).await.is_err() {
            self.send(&[]).await;
        }
    }

    /// `None` once the server has closed the connection.
    pub async fn receive(&mut self) -> Option<Vec<u8>> {
        let mut frame = vec![0; self.0.read_u32().await.ok()? as usize];
        self.0.read_exact(&mut frame).await.unwrap();
        Some(frame)
    }
}

/// A short string or byte string, after its length.
pub fn sized(bytes: &[u8]) -> Vec<u8> {
    assert!(bytes.len() < 0x80, "the length takes one byte");
    [&[bytes.len() as u8], bytes].concat()
}
