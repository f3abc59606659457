//! The beginning of a connection: TLS if it is configured, then who speaks to whom.

use super::slots::Party;
use super::{Shared, Stream};
use crate::cluster::Origin;
use crate::config::validate_address;
use crate::rt::TcpStream;
use crate::wire::{self, Field, Fields, Framed, Hello, Version, Welcome, WireError};
use crate::{Error, NodeId, Security};

pub async fn connect_client(
    security: &Security,
    cluster: String,
    to: NodeId,
    address: &str,
    is_operator: bool,
) -> Result<Framed<Stream>, WireError> {
    let (to, from) = (to.0, None);
    let fields = Fields::default().with(Field::IsOperator, &is_operator);
    let (connected, _) = connect(security, address, &Hello { cluster, to, from }, &fields).await?;
    connected
}

/// Also returns what it has told the peer about this server.
pub async fn connect_peer(
    shared: &Shared,
    to: NodeId,
    address: &str,
) -> Result<(Framed<Stream>, Origin), WireError> {
    let (config, own) = (&shared.config, shared.cluster.origin());
    let hello = Hello {
        cluster: config.cluster.clone(),
        to: to.0,
        from: Some((config.id.0, config.members[&config.id].clone())),
    };
    let (connected, fields) = connect(&config.security, address, &hello, &own.to_fields()).await?;
    // Also after a refusal: both sides must learn of a mismatch.
    let other = Origin::from_fields(&fields)?;
    if connected.is_ok() || other.is_some() {
        shared.meet(to, other.as_ref())?;
    }
    Ok((connected?, own))
}

/// Connects to the server that `hello` names, in the newest version that it speaks. Returns the
/// connection or the refusal, and the fields of either.
async fn connect(
    security: &Security,
    address: &str,
    hello: &Hello,
    fields: &Fields,
) -> Result<(Result<Framed<Stream>, WireError>, Fields), WireError> {
    let mut offered = Version::NEWEST;
    loop {
        let mut framed = open(security, address, hello).await?;
        framed.version = offered;
        framed.push_with(&hello.framed(offered), fields);
        framed.flush().await?;
        let (welcome, fields) = match framed.read().await {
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
            Welcome::RefusedV1(why) | Welcome::Refused(why) => {
                return Ok((Err(refused(&why)), fields));
            }
        };
        return Ok((Ok(framed), fields));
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

/// Reads the other side's `Hello`, and sends it the verdict. `admit` may refuse too.
pub async fn accept<T>(
    shared: &Shared,
    stream: TcpStream,
    admit: impl FnOnce(Party) -> Result<T, String>,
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
    let mut own = Fields::default();
    let admitted = Hello::split_version(&frame).and_then(|(version, rest)| {
        framed.version = version;
        let (hello, fields) = version.decode::<Hello>(rest)?;
        check_hello(shared, &hello, check_is_node).map_err(WireError::Refused)?;
        let party = match hello.from {
            Some((peer, address)) => {
                own = shared.cluster.origin().to_fields();
                shared.meet(NodeId(peer), Origin::from_fields(&fields)?.as_ref())?;
                shared.addresses.set_advertised(NodeId(peer), address);
                Party::Peer(NodeId(peer))
            }
            None if version == Version::V1 => Party::Undeclared,
            None if fields.get(Field::IsOperator)? => Party::Operator,
            None => Party::Client,
        };
        admit(party).map_err(WireError::Refused)
    });
    let verdict = admitted.as_ref().map(drop).map_err(|error| {
        let why = error.to_string();
        why[..why.floor_char_boundary(wire::HELLO_BYTES_MAX / 2)].to_owned()
    });
    framed.push_with(&Welcome::new(framed.version, verdict), &own);
    let sent = framed.flush().await;
    let admitted = admitted?;
    sent.map(|()| (framed, admitted))
}

/// Fails unless the other side has proved that it is this node, or nothing needs proof.
type CheckIsNode<'a> = Box<dyn FnOnce(NodeId) -> Result<(), String> + Send + 'a>;

fn check_hello(
    shared: &Shared,
    hello: &Hello,
    check_is_node: CheckIsNode<'_>,
) -> Result<(), String> {
    let (cluster, id) = (&shared.config.cluster, shared.config.id);
    if hello.cluster != *cluster {
        let other = hello.cluster.escape_debug();
        return Err(format!("this is cluster `{cluster}`, not `{other}`"));
    }
    if hello.to != id.0 {
        return Err(format!("this is node {id}, not node {}", hello.to));
    }
    let Some((peer, address)) = &hello.from else {
        return Ok(());
    };
    let peer = NodeId(*peer);
    if peer == id {
        return Err(format!("two servers have the ID {id}"));
    }
    check_is_node(peer)?;
    validate_address(address)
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
