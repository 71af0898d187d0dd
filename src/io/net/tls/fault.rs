//! Converts rustls and socket errors to `TlsFault`.

use crate::base::model::TlsFault;
use rustls::{AlertDescription, CertificateError, Error, OtherError};
use std::io;
use std::sync::Arc;

/// Follows the name of a certificate. These are the algorithms of the crypto library.
pub(crate) const UNSUPPORTED_ALGORITHM: &str = "or its CA is signed with an unsupported algorithm; issue it with RSA (2048 \
    to 8192 bits) and SHA-256, SHA-384 or SHA-512, with ECDSA (P-256 or P-384) and SHA-256 or SHA-384, or with Ed25519";

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{0}")]
    Fault(TlsFault),
    #[error(transparent)]
    Io(io::Error),
}

impl From<io::Error> for TlsError {
    fn from(error: io::Error) -> Self {
        match fault_of(&error) {
            Some(fault) => TlsError::Fault(fault),
            None => TlsError::Io(error),
        }
    }
}

/// Extracts the TLS fault from a stream error. `None` means that the connection itself failed. Also needed
/// for later reads: with TLS 1.3, a server rejects our certificate only after the handshake.
pub(crate) fn fault_of(error: &io::Error) -> Option<TlsFault> {
    if let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        return Some(fault(error));
    }
    (error.kind() == io::ErrorKind::InvalidData).then_some(TlsFault::Broken)
}

/// Wraps a fault that has no rustls equivalent in a rustls error, so that the handshake can return it.
pub(super) fn as_error(fault: TlsFault) -> Error {
    CertificateError::Other(OtherError(Arc::new(fault))).into()
}

pub(crate) fn is_unsupported_algorithm(error: &CertificateError) -> bool {
    matches!(
        error,
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
    )
}

pub(super) fn fault(error: &Error) -> TlsFault {
    match error {
        Error::InvalidCertificate(certificate) => match certificate {
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => TlsFault::Expired,
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                TlsFault::NotYetValid
            }
            CertificateError::UnknownIssuer | CertificateError::BadSignature => TlsFault::UnknownCa,
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                TlsFault::WrongName
            }
            CertificateError::Other(other) => {
                other.0.downcast_ref().copied().unwrap_or(TlsFault::BadCertificate)
            }
            _ => TlsFault::BadCertificate,
        },
        // On the server side: the client presented no certificate.
        Error::NoCertificatesPresented => TlsFault::WantsCertificate,
        Error::AlertReceived(alert) => match alert {
            AlertDescription::CertificateRequired => TlsFault::WantsCertificate,
            AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA
            | AlertDescription::AccessDenied
            | AlertDescription::DecryptError => TlsFault::OursRefused,
            AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure => {
                TlsFault::NothingInCommon
            }
            _ => TlsFault::Broken,
        },
        Error::PeerIncompatible(_) => TlsFault::NothingInCommon,
        Error::InvalidMessage(_) => TlsFault::NotTls,
        _ => TlsFault::Broken,
    }
}
