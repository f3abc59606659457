//! What differs with and without TLS.
#![cfg_attr(not(feature = "tls"), allow(unused_variables))]

use std::time::SystemTime;

use super::Stream;
use crate::rt::TcpStream;
use crate::wire::WireError;
use crate::{Error, NodeId, Security};

/// What the other side has proved about itself.
pub enum Proof {
    NotNeeded,
    #[cfg(feature = "tls")]
    Certificate(crate::tls::Certificate),
}

impl Proof {
    pub fn check_is_node(&self, cluster: &str, id: NodeId) -> Result<(), String> {
        match self {
            Proof::NotNeeded => Ok(()),
            #[cfg(feature = "tls")]
            Proof::Certificate(certificate) => certificate.check_is_node(cluster, id),
        }
    }

    pub fn is_operator(&self, cluster: &str) -> bool {
        match self {
            Proof::NotNeeded => true,
            #[cfg(feature = "tls")]
            Proof::Certificate(certificate) => certificate
                .check_name(format!("operator.{cluster}"))
                .is_ok(),
        }
    }
}

impl Security {
    /// Without `to`, the caller must check the proof.
    pub(super) async fn connect(
        &self,
        stream: TcpStream,
        cluster: &str,
        to: Option<NodeId>,
    ) -> Result<(Stream, Proof), WireError> {
        stream.set_nodelay(true)?;
        match self {
            Security::Loopback | Security::Plaintext => Ok((Box::new(stream), Proof::NotNeeded)),
            #[cfg(feature = "tls")]
            Security::Tls(tls) => {
                let (stream, certificate) = tls.connect(stream, cluster, to).await?;
                Ok((stream, Proof::Certificate(certificate)))
            }
        }
    }

    pub(super) async fn accept(&self, stream: TcpStream) -> Result<(Stream, Proof), WireError> {
        stream.set_nodelay(true)?;
        match self {
            Security::Loopback | Security::Plaintext => Ok((Box::new(stream), Proof::NotNeeded)),
            #[cfg(feature = "tls")]
            Security::Tls(tls) => {
                let (stream, certificate) = tls.accept(stream).await?;
                Ok((stream, Proof::Certificate(certificate)))
            }
        }
    }

    /// Fails if the peers would not accept this server as node `id`.
    pub(crate) fn check_identity(&self, cluster: &str, id: NodeId) -> Result<(), Error> {
        match self {
            Security::Loopback | Security::Plaintext => Ok(()),
            #[cfg(feature = "tls")]
            Security::Tls(tls) => tls.serve_as(cluster, id),
        }
    }

    pub(crate) fn error(&self) -> Option<String> {
        match self {
            Security::Loopback | Security::Plaintext => None,
            #[cfg(feature = "tls")]
            Security::Tls(tls) => tls.error(),
        }
    }

    pub(crate) fn expiry(&self) -> Option<SystemTime> {
        match self {
            Security::Loopback | Security::Plaintext => None,
            #[cfg(feature = "tls")]
            Security::Tls(tls) => tls.expiry(),
        }
    }
}
