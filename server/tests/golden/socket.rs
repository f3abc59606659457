//! Frames on a plain socket, without any of the server's code.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::versions::WORKING;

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
        let hello = [MAGIC, &[6], &sized(b"golden"), &[id, 0]].concat();
        socket.send(&hello).await;
        assert_eq!(socket.receive().await, Some(vec![2, 6]));
        socket
    }

    pub async fn send(&mut self, frame: &[u8]) {
        let len = u32::try_from(frame.len()).unwrap().to_be_bytes();
        self.0.write_all(&[&len, frame].concat()).await.unwrap();
    }

    /// `None` once the server has closed the connection.
    pub async fn receive(&mut self) -> Option<Vec<u8>> {
        loop {
            let mut frame = vec![0; self.0.read_u32().await.ok()? as usize];
            self.0.read_exact(&mut frame).await.unwrap();
            if frame != [WORKING] {
                return Some(frame);
            }
        }
    }
}

/// A short string or byte string, after its length.
pub fn sized(bytes: &[u8]) -> Vec<u8> {
    assert!(bytes.len() < 0x80, "the length takes one byte");
    [&[bytes.len() as u8], bytes].concat()
}
