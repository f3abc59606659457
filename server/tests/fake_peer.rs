//! Lets a test speak to node 1 as one of its peers. A node takes a message only after the handshake
//! of the two incarnations. The bytes are those of the wire format.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{interval, timeout};

use crate::cluster::PATIENCE;
use crate::refusing::{ORIGIN, frame, peer_hello};

/// The nonce of the peer's only incarnation.
const NONCE: u64 = 7;
const ATTACHMENT: u8 = 8;
const HISTORY: u8 = 30;
/// No terms, no last entry, no commit, and nothing set aside: this contradicts no log.
const NO_HISTORY: [u64; 4] = [0; 4];
/// Its term 0 is outdated, so even a leader answers it.
const OUTDATED_PRE_VOTE: &[u8] = &[0, 0, 0, 0];
const PRE_VOTE_REPLY: u8 = 1;
/// Where the handshake of a peer's connection has the peer's ID.
const SENDER_IN_HELLO: usize = 16;

pub struct FakePeer {
    id: u8,
    address: String,
    node_nonce: u64,
}

impl FakePeer {
    /// Returns once node 1, which listens at `server`, takes this peer's messages. From then on, the
    /// peer accepts connections and reads no message.
    pub async fn meet(id: u8, listener: TcpListener, server: &str) -> Self {
        let mut peer = FakePeer {
            id,
            address: listener.local_addr().unwrap().to_string(),
            node_nonce: 0,
        };
        let (sender, mut frames) = mpsc::channel(1);
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                tokio::spawn(welcome(stream, sender.clone()));
            }
        });
        let mut stream = TcpStream::connect(server).await.unwrap();
        stream.write_all(&peer.hello()).await.unwrap();
        // A node that has just started drops messages, while it waits for other peers.
        let mut retries = interval(Duration::from_millis(20));
        let handshake = async {
            loop {
                tokio::select! {
                    _ = retries.tick() => {
                        let bytes = [peer.greeting(), peer.message(OUTDATED_PRE_VOTE)].concat();
                        stream.write_all(&bytes).await.unwrap();
                    }
                    Some(received) = frames.recv() => match &received[..] {
                        [0, fields @ ..] => peer.node_nonce = sender_nonce(fields),
                        [1, _term, PRE_VOTE_REPLY, ..] => return,
                        _ => {}
                    },
                }
            }
        };
        timeout(PATIENCE, handshake).await.expect("no handshake");
        peer
    }

    /// The first frame of each of its connections.
    pub fn hello(&self) -> Vec<u8> {
        peer_hello(self.id, &self.address)
    }

    /// A frame with a message of Raft: its term, its kind and its values.
    pub fn message(&self, bytes: &[u8]) -> Vec<u8> {
        self.envelope(&[&[1], bytes].concat(), &[])
    }

    fn greeting(&self) -> Vec<u8> {
        // The kind of note; the lineage, number and nonce; no memory of the node; no wish for a reply.
        self.envelope(&[0], &[0, 1, 1, NONCE, 0, 0, 0])
    }

    fn envelope(&self, message: &[u8], note: &[u64]) -> Vec<u8> {
        // The two incarnations; no promised term, index or commit; no lost vote; no doubt.
        let stamp = [NONCE, self.node_nonce, 0, 0, 0, 0, 0];
        let attachment = field(ATTACHMENT, &[&stamp, note].concat());
        frame(&[message, &attachment, &field(HISTORY, &NO_HISTORY)].concat())
    }
}

fn field(number: u8, values: &[u64]) -> Vec<u8> {
    let bytes = Vec::from_iter(values.iter().flat_map(|value| value.to_le_bytes()));
    postcard::to_vec(&(number, bytes)).unwrap()
}

fn sender_nonce(mut fields: &[u8]) -> u64 {
    loop {
        let ((number, bytes), rest) = postcard::take_from_bytes::<(u8, &[u8])>(fields).unwrap();
        if number == ATTACHMENT {
            return u64::from_le_bytes(*bytes.first_chunk().unwrap());
        }
        fields = rest;
    }
}

/// Passes on the frames of node 1 while `frames` is open, and then leaves the connection unread.
async fn welcome(mut stream: TcpStream, frames: mpsc::Sender<Vec<u8>>) -> std::io::Result<()> {
    let is_from_node_1 = read_frame(&mut stream).await?[SENDER_IN_HELLO] == 1;
    let welcome = frame(&[&[2, 6], ORIGIN].concat());
    stream.write_all(&welcome).await?;
    while is_from_node_1 && frames.send(read_frame(&mut stream).await?).await.is_ok() {}
    std::future::pending().await
}

async fn read_frame(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut payload = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut payload).await?;
    Ok(payload)
}
