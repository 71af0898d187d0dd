//! A TLS client that accepts exactly one certificate. A health probe knows the certificate of the process that
//! it probes, but not its CA, and connects by an address that the certificate does not name.

use super::context::{self, ClientPems, TlsContextError};
use super::verify::Trust;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;

/// Accepts only a server that presents the first certificate of `pems.ca`.
pub(crate) fn pinned_client(pems: &ClientPems) -> Result<Arc<ClientConfig>, TlsContextError> {
    let first = context::certificates(&pems.ca).and_then(|chain| chain.into_iter().next());
    let certificate = first.ok_or(TlsContextError::NoCertificate)?;
    let algorithms = context::provider(&pems.rules).signature_verification_algorithms;
    let trust = Trust { roots: Arc::new(RootCertStore::empty()), certificates: Vec::new(), algorithms };
    context::client_with(pems, Arc::new(Pinned { certificate, trust }))
}

#[derive(Debug)]
struct Pinned {
    certificate: CertificateDer<'static>,
    /// Only verifies the handshake's signature.
    trust: Trust,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match end_entity.as_ref() == self.certificate.as_ref() {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}
