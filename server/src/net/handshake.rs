//! The beginning of a connection: TLS if it is configured, then who speaks to whom.

use std::net::SocketAddr;
use std::pin::pin;

use super::security::Proof;
use super::slots::Party;
use super::tcp::{self, Target};
use super::{NamedCluster, Shared, Stream};
use crate::call::Answer;
use crate::cluster::Origin;
use crate::config::validate_address;
use crate::rt::TcpStream;
use crate::wire::{self, Field, Fields, Framed, Hello, VERSION, Welcome, WireError, too_old};
use crate::{NodeId, Security};

/// What a client says about itself.
#[derive(Debug, Clone, Copy, Default)]
pub struct Purpose {
    pub is_operator: bool,
    pub is_shared: bool,
    pub is_balanced: bool,
    pub wants_cluster_id: bool,
    /// It is this server, with this cluster ID, and calls for its own clients.
    pub member: Option<(NodeId, Option<u64>)>,
}

impl Purpose {
    fn to_fields(self) -> Fields {
        Fields::default()
            .with(Field::IsOperator, &self.is_operator)
            .with(Field::IsShared, &self.is_shared)
            .with(Field::IsBalanced, &self.is_balanced)
            .with(Field::NamesCluster, &self.wants_cluster_id)
            .with(Field::Node, &self.member.map(|(id, _)| id.0))
            .with(Field::ClusterId, &self.member.and_then(|(_, id)| id))
    }

    fn from_fields(fields: &Fields) -> Result<Self, WireError> {
        let (node, cluster_id): (Option<u64>, _) =
            (fields.get(Field::Node)?, fields.get(Field::ClusterId)?);
        Ok(Purpose {
            is_operator: fields.get(Field::IsOperator)?,
            is_shared: fields.get(Field::IsShared)?,
            is_balanced: fields.get(Field::IsBalanced)?,
            wants_cluster_id: fields.get(Field::NamesCluster)?,
            member: node.map(|id| (NodeId(id), cluster_id)),
        })
    }
}

/// How a client is served.
#[derive(Debug, Clone, Copy, Default)]
pub struct Access {
    pub purpose: Purpose,
    pub may_operate: bool,
    /// The client has asked for the cluster's ID before this server had one.
    owes_cluster_id: bool,
}

impl Access {
    pub fn answer_fields(self, shared: &Shared, answer: &Answer) -> Fields {
        let owed = self.owes_cluster_id.then(|| shared.cluster.id());
        answer.fields().with(Field::ClusterId, &owed.flatten())
    }
}

/// All that a client needs to connect to one server.
pub struct Dial {
    pub security: Security,
    pub cluster: String,
    pub to: NodeId,
    pub target: Target,
    pub purpose: Purpose,
}

impl Dial {
    pub async fn connect(&self) -> Result<(Framed<Stream>, NamedCluster), WireError> {
        #[cfg(feature = "tls")]
        if let Security::Tls(tls) = &self.security {
            return tls.retry_renewed(|| self.connect_once()).await;
        }
        self.connect_once().await
    }

    async fn connect_once(&self) -> Result<(Framed<Stream>, NamedCluster), WireError> {
        let (cluster, to, from) = (self.cluster.clone(), self.to.0, None);
        let (hello, fields) = (Hello { cluster, to, from }, self.purpose.to_fields());
        let (connected, fields) = connect(&self.security, &self.target, &hello, &fields).await?;
        Ok((connected?, NamedCluster::of_welcome(&fields)?))
    }
}

/// Also returns what it has told the peer about this server.
pub async fn connect_peer(
    shared: &Shared,
    to: NodeId,
    target: &Target,
) -> Result<(Framed<Stream>, Origin), WireError> {
    let (config, own) = (&shared.config, shared.cluster.origin());
    let hello = Hello {
        cluster: config.cluster.clone(),
        to: to.0,
        from: Some((config.id.0, config.members[&config.id].clone())),
    };
    let fields = own.to_fields().with(Field::IsLeader, &shared.is_leader());
    let (connected, fields) = connect(&config.security, target, &hello, &fields).await?;
    // Also after a refusal: both sides must learn of a mismatch.
    let other = Origin::from_fields(&fields)?;
    match &other {
        Some(other) => shared.meet(to, other, /* is_leader */ false)?,
        None if connected.is_ok() => return Err(no_origin()),
        None => {}
    }
    match connected {
        // A mismatch that only the peer can see.
        Err(WireError::Permanent(why)) if other.is_some() => Err(WireError::Incompatible(why)),
        connected => Ok((connected?, own)),
    }
}

fn no_origin() -> WireError {
    WireError::Garbage("the handshake of a peer has no origin".to_owned())
}

/// The connection or the refusal, and the fields of either.
type Greeted = (Result<Framed<Stream>, WireError>, Fields);

async fn connect(
    security: &Security,
    target: &Target,
    hello: &Hello,
    fields: &Fields,
) -> Result<Greeted, WireError> {
    let addresses = target.resolve().await?;
    if !fields.get::<bool>(Field::IsBalanced)? {
        return greet(security, &addresses, hello, fields).await;
    }
    // Each address may be another member, and a member that hangs still accepts connections.
    let mut greetings = Vec::new();
    for address in addresses.chunks(1) {
        greetings.push(greet(security, address, hello, fields));
    }
    tcp::first_success(greetings).await
}

/// Connects to the server that `hello` names.
async fn greet(
    security: &Security,
    addresses: &[SocketAddr],
    hello: &Hello,
    fields: &Fields,
) -> Result<Greeted, WireError> {
    let is_balanced: bool = fields.get(Field::IsBalanced)?;
    let to = (!is_balanced).then_some(NodeId(hello.to));
    let stream = tcp::connect(addresses).await?;
    let (stream, proof) = security.connect(stream, &hello.cluster, to).await?;
    let mut framed = Framed::new(stream);
    framed.push_with(&hello.framed(), fields);
    // A server that has refused the certificate may have hung up already, and has said why.
    let sent = framed.flush().await;
    let (welcome, fields) = match framed.read().await {
        Err(WireError::Oversized(_)) => {
            return Err(WireError::Permanent(if framed.has_tls_record() {
                "it expects TLS, and this side has none".to_owned()
            } else {
                "it is no Afterimage server".to_owned()
            }));
        }
        #[cfg(feature = "tls")]
        Err(WireError::Io(error)) => return Err(crate::tls::failed_handshake(error)),
        frame => wire::decode_frame(&sent.and(frame)?)?,
    };
    let version = match welcome {
        Welcome::AcceptedV1 | Welcome::RefusedV1(_) => 1,
        Welcome::Accepted(version) => version,
        Welcome::Refused(why) => {
            let why = format!("refused: {}", why.escape_debug());
            let refusal = if fields.get(Field::IsPermanent)? {
                WireError::Permanent(why)
            } else {
                WireError::Refused(why)
            };
            return Ok((Err(refusal), fields));
        }
    };
    match version {
        VERSION => {}
        ..VERSION if hello.from.is_some() => return Err(WireError::Incompatible(too_old(version))),
        ..VERSION => return Err(WireError::Permanent(too_old(version))),
        _ => {
            return Err(WireError::Garbage(format!(
                "version {version} was not offered"
            )));
        }
    }
    if is_balanced {
        let unnamed = || WireError::Garbage("its welcome names no server".to_owned());
        let id = fields
            .get::<Option<u64>>(Field::Node)?
            .ok_or_else(unnamed)?;
        proof
            .check_is_node(&hello.cluster, NodeId(id))
            .map_err(WireError::Permanent)?;
    }
    Ok((Ok(framed), fields))
}

/// Reads the other side's `Hello`, and sends it the verdict. `admit` may refuse too, and so does
/// `replaced` if it ends before the `Hello` comes.
pub async fn accept<T>(
    shared: &Shared,
    stream: TcpStream,
    replaced: impl Future<Output = WireError>,
    admit: impl FnOnce(Party) -> Result<T, String>,
) -> Result<(Framed<Stream>, T, Access), WireError> {
    let config = &shared.config;
    let mut replaced = pin!(replaced);
    let (stream, proof) = tokio::select! {
        biased;
        secured = config.security.accept(stream) => secured?,
        // No frame can be sent before TLS is set up.
        why = &mut replaced => return Err(why),
    };
    let mut framed = Framed::new(stream);
    let read = tokio::select! {
        biased;
        frame = framed.read() => frame,
        why = replaced => Err(why),
    };
    let frame = match read {
        Err(why @ WireError::Refused(_)) => Err(why),
        // It gets an answer, because it could not tell a closed connection from a crash.
        Err(WireError::Oversized(_)) if framed.has_tls_record() => Err(WireError::Permanent(
            "it uses TLS, and this server has none".to_owned(),
        )),
        frame => Ok(frame?),
    };
    let (mut own, mut access) = (Fields::default(), Access::default());
    let mut offered = VERSION;
    let admitted = frame.and_then(|frame| {
        let rest;
        (offered, rest) = Hello::split_version(&frame)?;
        if offered < VERSION {
            return Err(WireError::Permanent(too_old(offered)));
        }
        let (hello, fields) = wire::decode_frame::<Hello>(rest)?;
        let purpose = Purpose::from_fields(&fields)?;
        check_hello(shared, &hello, purpose, &proof).map_err(WireError::Permanent)?;
        // A member has checked the clients whose calls it forwards.
        let may_operate = !config.operators_only
            || purpose.member.is_some()
            || proof.is_operator(&config.cluster);
        let cluster_id = shared.cluster.id().filter(|_| purpose.wants_cluster_id);
        access = Access {
            purpose,
            may_operate,
            owes_cluster_id: purpose.wants_cluster_id && cluster_id.is_none(),
        };
        own = Fields::default()
            .with(Field::Node, &purpose.is_balanced.then_some(config.id.0))
            .with(Field::NamesCluster, &purpose.wants_cluster_id)
            .with(Field::ClusterId, &cluster_id);
        let party = match hello.from {
            Some((peer, address)) => {
                own = shared.cluster.origin().to_fields();
                let other = Origin::from_fields(&fields)?.ok_or_else(no_origin)?;
                shared.meet(NodeId(peer), &other, fields.get(Field::IsLeader)?)?;
                shared.addresses.set_advertised(NodeId(peer), address);
                Party::Peer(NodeId(peer))
            }
            None if purpose.member.is_some() => Party::Forwarder,
            None if purpose.is_operator && !purpose.is_shared => Party::Operator,
            None => Party::Client,
        };
        admit(party).map_err(WireError::Refused)
    });
    if matches!(admitted, Err(WireError::Closed)) {
        return Err(WireError::Closed);
    }
    let verdict = admitted.as_ref().map(drop).map_err(|error| {
        let why = error.to_string();
        why[..why.floor_char_boundary(wire::HELLO_BYTES_MAX / 2)].to_owned()
    });
    let own = own.with(
        Field::IsPermanent,
        &matches!(
            admitted,
            Err(WireError::Permanent(_) | WireError::Incompatible(_))
        ),
    );
    match verdict {
        Ok(()) => framed.push_with(&Welcome::Accepted(VERSION), &own),
        Err(why) if offered == 1 => framed.push(&Welcome::RefusedV1(why)),
        Err(why) => framed.push_with(&Welcome::Refused(why), &own),
    }
    let sent = framed.flush().await;
    let admitted = admitted?;
    sent.map(|()| (framed, admitted, access))
}

fn check_hello(
    shared: &Shared,
    hello: &Hello,
    purpose: Purpose,
    proof: &Proof,
) -> Result<(), String> {
    let (cluster, id) = (&shared.config.cluster, shared.config.id);
    if hello.cluster != *cluster {
        let other = hello.cluster.escape_debug();
        return Err(format!("this is cluster `{cluster}`, not `{other}`"));
    }
    if hello.to != id.0 && !purpose.is_balanced {
        return Err(format!("this is node {id}, not node {}", hello.to));
    }
    if let Some((member, cluster_id)) = purpose.member {
        proof.check_is_node(cluster, member)?;
        if cluster_id
            .zip(shared.cluster.id())
            .is_some_and(|(its, own)| its != own)
        {
            return Err(format!(
                "node {member} is of another cluster with this name"
            ));
        }
    }
    let Some((peer, address)) = &hello.from else {
        return Ok(());
    };
    let peer = NodeId(*peer);
    if peer == id {
        return Err(format!("two servers have the ID {id}"));
    }
    proof.check_is_node(cluster, peer)?;
    validate_address(address)
}
