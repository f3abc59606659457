//! rustls's errors in plain words.

use std::io;

use tokio_rustls::rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage};

use crate::wire::WireError;

// With the same name on two authorities, rustls sees a bad signature and no unknown issuer.
const UNTRUSTED: &str = "is from another authority, or lacks an intermediate certificate";

/// Continues "the certificate".
pub fn flaw(error: &Error) -> String {
    use CertificateError::*;
    let words = match error {
        Error::InvalidCertificate(flaw) => match flaw {
            UnknownIssuer
            | BadSignature
            | UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => UNTRUSTED,
            Expired | ExpiredContext { .. } => "has expired",
            NotValidYet | NotValidYetContext { .. } => "is not valid yet",
            InvalidPurpose | InvalidPurposeContext { .. } => {
                "lacks an extended key usage: a client needs clientAuth, and a node serverAuth too"
            }
            other => return format!("is not accepted: {other}"),
        },
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => UNTRUSTED,
        Error::AlertReceived(Alert::CertificateExpired) => "has expired, or is not valid yet",
        Error::AlertReceived(Alert::UnsupportedCertificate) => "is not valid for this use",
        other => return format!("is not accepted: {other}"),
    };
    words.to_owned()
}

pub fn failed_handshake(failure: io::Error) -> WireError {
    let Some(error) = failure.get_ref().and_then(|inner| inner.downcast_ref()) else {
        return WireError::Io(failure);
    };
    WireError::Permanent(match error {
        Error::InvalidCertificate(_) => {
            format!("TLS: invalid peer certificate: it {}", flaw(error))
        }
        Error::AlertReceived(
            Alert::UnknownCA
            | Alert::DecryptError
            | Alert::CertificateExpired
            | Alert::UnsupportedCertificate
            | Alert::BadCertificate
            | Alert::CertificateUnknown,
        ) => format!("TLS: it refuses our certificate, which {}", flaw(error)),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "TLS: the other side does not use TLS".to_owned()
        }
        other => return WireError::Refused(format!("TLS: {other}")),
    })
}
