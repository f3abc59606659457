//! A replicated store of settings without a leader. Each node takes requests, and carries them out on a majority
//! of the replicas, as Attiya, Bar-Noy and Dolev describe. It knows nothing of the simulator.
//!
//! | Request | Reply |
//! |---|---|
//! | `set KEY VALUE`, from a client | `ok` |
//! | `get KEY`, from a client | The value, or an empty line |
//! | `load KEY`, from a node | This replica's `VERSION VALUE` |
//! | `store KEY VERSION VALUE`, from a node | `ok`, once this replica has that version or a later one |

mod replica;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;

use crate::replica::{Replica, Versioned};

const PORT: u16 = 7000;
const PEER_TIMEOUT: Duration = Duration::from_millis(500);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection to one node.
pub struct Connection(BufReader<TcpStream>);

impl Connection {
    pub async fn open(host: &str) -> io::Result<Self> {
        let stream = timeout(CLIENT_TIMEOUT, TcpStream::connect((host, PORT))).await??;
        Ok(Connection(BufReader::new(stream)))
    }

    pub async fn set(&mut self, key: &str, value: &str) -> io::Result<()> {
        self.call(&format!("set {key} {value}")).await.map(drop)
    }

    pub async fn get(&mut self, key: &str) -> io::Result<Option<String>> {
        let value = self.call(&format!("get {key}")).await?;
        Ok(Some(value).filter(|value| !value.is_empty()))
    }

    async fn call(&mut self, request: &str) -> io::Result<String> {
        self.send(request).await?;
        timeout(CLIENT_TIMEOUT, self.receive()).await?
    }

    async fn send(&mut self, line: &str) -> io::Result<()> {
        self.0.write_all(format!("{line}\n").as_bytes()).await
    }

    async fn receive(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line).await?;
        let whole = line.strip_suffix('\n').map(str::to_owned);
        whole.ok_or(io::ErrorKind::UnexpectedEof.into())
    }
}

/// Another node, or this one, with the connections that are free for a request.
struct Member {
    host: String,
    idle: Mutex<Vec<Connection>>,
}

impl Member {
    async fn call(&self, request: &str) -> io::Result<String> {
        let idle = self.idle.lock().await.pop();
        let mut connection = match idle {
            Some(connection) => connection,
            None => Connection::open(&self.host).await?,
        };
        let reply = connection.call(request).await?;
        self.idle.lock().await.push(connection);
        Ok(reply)
    }
}

struct Node {
    members: Vec<Arc<Member>>,
    replica: Mutex<Replica>,
    /// Takes the error of the disk that ends the node.
    fatal: mpsc::UnboundedSender<io::Error>,
}

/// Serves until the disk fails. `hosts` are all nodes, including this one.
pub async fn run(dir: &Path, hosts: impl IntoIterator<Item: Into<String>>) -> io::Result<()> {
    let members = hosts.into_iter().map(|host| Member {
        host: host.into(),
        idle: Mutex::default(),
    });
    let (fatal, mut errors) = mpsc::unbounded_channel();
    let node = Arc::new(Node {
        members: members.map(Arc::new).collect(),
        replica: Mutex::new(Replica::open(dir).await?),
        fatal,
    });
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    tracing::info!("listening on port {PORT}");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(node.clone().serve(Connection(BufReader::new(stream))));
        }
    });
    Err((errors.recv().await).unwrap_or_else(|| io::Error::other("the listener has failed")))
}

impl Node {
    /// A request that fails closes its connection.
    async fn serve(self: Arc<Self>, mut connection: Connection) -> io::Result<()> {
        loop {
            let request = connection.receive().await?;
            let reply = self.handle(&request).await;
            let reply = reply.inspect_err(|error| tracing::warn!("`{request}` fails: {error}"))?;
            connection.send(&reply).await?;
        }
    }

    async fn handle(&self, request: &str) -> io::Result<String> {
        let words = Vec::from_iter(request.splitn(3, ' '));
        let is_name = |key: &&str| key.chars().all(char::is_alphanumeric);
        match words[..] {
            _ if !words.get(1).is_some_and(is_name) => Err(io::ErrorKind::InvalidInput.into()),
            ["set", key, value] => {
                let (Versioned(version, _), _) = self.latest(key).await?;
                let next = Versioned(version + 1, value.to_owned());
                self.on_majority(format!("store {key} {next}")).await?;
                Ok("ok".to_owned())
            }
            ["get", key] => {
                let (latest, is_on_majority) = self.latest(key).await?;
                // Otherwise a later read could miss the value that this one returns.
                if !is_on_majority {
                    self.on_majority(format!("store {key} {latest}")).await?;
                }
                Ok(latest.1)
            }
            ["load", key] => Ok(self.replica.lock().await.load(key).to_string()),
            ["store", key, entry] => {
                let entry = entry.parse()?;
                let stored = self.replica.lock().await.store(key, entry).await;
                stored.map(|()| "ok".to_owned()).map_err(|error| {
                    let kind = error.kind();
                    self.fatal
                        .send(error)
                        .map_or_else(|it| it.0, |()| kind.into())
                })
            }
            _ => Err(io::ErrorKind::InvalidInput.into()),
        }
    }

    /// The latest entry that a majority knows of, and whether all of that majority have it.
    async fn latest(&self, key: &str) -> io::Result<(Versioned, bool)> {
        let replies = self.on_majority(format!("load {key}")).await?;
        let mut latest = Versioned::default();
        for reply in &replies {
            latest = latest.max(reply.parse()?);
        }
        Ok((latest, replies.iter().all(|reply| *reply == replies[0])))
    }

    /// Sends the request to all replicas, and returns the replies of the first majority.
    async fn on_majority(&self, request: String) -> io::Result<Vec<String>> {
        let (sender, mut results) = mpsc::unbounded_channel();
        for member in &self.members {
            let (member, request, sender) = (member.clone(), request.clone(), sender.clone());
            tokio::spawn(
                async move { sender.send(timeout(PEER_TIMEOUT, member.call(&request)).await) },
            );
        }
        drop(sender);
        let mut replies = Vec::new();
        while 2 * replies.len() <= self.members.len() {
            match results.recv().await {
                Some(Ok(Ok(reply))) => replies.push(reply),
                Some(_) => {}
                None => return Err(io::Error::other("no majority answers")),
            }
        }
        Ok(replies)
    }
}
