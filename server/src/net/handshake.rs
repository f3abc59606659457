//! The beginning of a connection: TLS if it is configured, then who speaks to whom.

use super::{Shared, Stream};
use crate::config::validate_address;
use crate::rt::TcpStream;
use crate::wire::{self, Framed, Hello, Version, Welcome, WireError};
use crate::{Error, NodeId, Security};

/// Connects to the server that `hello` names, in the newest version that it speaks.
pub async fn connect(
    security: &Security,
    address: &str,
    hello: &Hello,
) -> Result<Framed<Stream>, WireError> {
    let mut offered = Version::NEWEST;
    loop {
        let mut framed = open(security, address, hello).await?;
        framed.push(&hello.framed(offered));
        framed.flush().await?;
        let (welcome, _) = match framed.read().await {
            // A TLS record's first bytes are an enormous length.
            Err(WireError::Oversized(_)) => {
                return Err(refused("it expects TLS, or is no such server"));
            }
            frame => Welcome::decode(offered, &frame?)?,
        };
        framed.version = match welcome {
            Welcome::AcceptedV1 => Version::V1,
            Welcome::Accepted(version) => version,
            // Only a server that speaks nothing else answers a newer hello in version 1.
            Welcome::RefusedV1(_) if offered > Version::V1 => {
                offered = Version::V1;
                continue;
            }
            Welcome::RefusedV1(why) | Welcome::Refused(why) => return Err(refused(&why)),
        };
        return Ok(framed);
    }
}

fn refused(why: &str) -> WireError {
    WireError::Refused(format!("refused: {}", why.escape_debug()))
}

#[cfg_attr(not(feature = "tls"), allow(unused_variables))]
async fn open(
    security: &Security,
    address: &str,
    hello: &Hello,
) -> Result<Framed<Stream>, WireError> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(Framed::<Stream>::new(match security {
        Security::Loopback | Security::Plaintext => Box::new(stream),
        #[cfg(feature = "tls")]
        Security::Tls(tls) => {
            tls.connect(stream, &hello.cluster, NodeId(hello.to))
                .await?
        }
    }))
}

/// Reads the other side's `Hello`, and sends it the verdict. `admit` gets the peer's ID, or `None`
/// for a client, and may refuse too.
pub async fn accept<T>(
    shared: &Shared,
    stream: TcpStream,
    admit: impl FnOnce(Option<NodeId>) -> Result<T, String>,
) -> Result<(Framed<Stream>, T), WireError> {
    let config = &shared.config;
    stream.set_nodelay(true)?;
    let (stream, check_is_node): (Stream, CheckIsNode<'_>) = match &config.security {
        Security::Loopback | Security::Plaintext => (Box::new(stream), Box::new(|_| Ok(()))),
        #[cfg(feature = "tls")]
        Security::Tls(tls) => {
            let (stream, certificate) = tls.accept(stream).await?;
            let check = move |id| certificate.check_is_node(&config.cluster, id);
            (stream, Box::new(check))
        }
    };
    let mut framed = Framed::new(stream);
    let frame = framed.read().await?;
    let admitted = Hello::split_version(&frame).and_then(|(version, rest)| {
        framed.version = version;
        let (hello, _) = version.decode(rest)?;
        let peer = check_hello(shared, hello, check_is_node);
        peer.and_then(admit).map_err(WireError::Refused)
    });
    let verdict = admitted.as_ref().map(drop).map_err(|error| {
        let why = error.to_string();
        why[..why.floor_char_boundary(wire::HELLO_BYTES_MAX / 2)].to_owned()
    });
    framed.push(&Welcome::new(framed.version, verdict));
    let sent = framed.flush().await;
    let admitted = admitted?;
    sent.map(|()| (framed, admitted))
}

/// Fails unless the other side has proved that it is this node, or nothing needs proof.
type CheckIsNode<'a> = Box<dyn FnOnce(NodeId) -> Result<(), String> + Send + 'a>;

fn check_hello(
    shared: &Shared,
    hello: Hello,
    check_is_node: CheckIsNode<'_>,
) -> Result<Option<NodeId>, String> {
    let (cluster, id) = (&shared.config.cluster, shared.config.id);
    if hello.cluster != *cluster {
        let other = hello.cluster.escape_debug();
        return Err(format!("this is cluster `{cluster}`, not `{other}`"));
    }
    if hello.to != id.0 {
        return Err(format!("this is node {id}, not node {}", hello.to));
    }
    let Some((peer, address)) = hello.from else {
        return Ok(None);
    };
    let peer = NodeId(peer);
    if peer == id {
        return Err(format!("two servers have the ID {id}"));
    }
    check_is_node(peer)?;
    validate_address(&address)?;
    shared.addresses.set_advertised(peer, address);
    Ok(Some(peer))
}

impl Security {
    /// Fails if the peers would not accept this server as node `id`.
    #[cfg_attr(not(feature = "tls"), allow(unused_variables))]
    pub(crate) fn check_identity(&self, cluster: &str, id: NodeId) -> Result<(), Error> {
        match self {
            Security::Loopback | Security::Plaintext => Ok(()),
            #[cfg(feature = "tls")]
            Security::Tls(tls) => tls.own().check_is_node(cluster, id).map_err(Error::Config),
        }
    }
}
