//! Verifies the peer's certificate. rustls verifies the chain of a version 3 certificate. This module adds
//! support for version 1 and self-signed certificates, and the rules for matching a server's name.

use super::fault::as_error;
use super::version_1::{Version1, verify_dates};
use super::x509::Certificate;
use crate::base::config::tls::VerifyName;
use crate::base::model::TlsFault;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use std::sync::Arc;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280::{ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};

/// How the name in a server's certificate is checked.
#[derive(Clone, Copy, Debug)]
pub(super) struct NameRule {
    pub verify: VerifyName,
    /// The operator gave the expected name. Only then may it match a common name: CAs often put arbitrary user names
    /// there, and one of them could equal a host that is dialled.
    pub configured: bool,
}

#[derive(Debug)]
pub(super) struct Trust {
    pub roots: Arc<RootCertStore>,
    /// The certificates that `roots` was made from.
    pub certificates: Vec<CertificateDer<'static>>,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Decides on a self-signed certificate for which rustls has found no chain. `openssl req -x509` marks it as a
    /// CA, which rustls refuses in a peer. OpenSSL accepts it if the CA file has the very same certificate, and
    /// then does not check its signature.
    fn verify_self_signed(
        &self,
        end_entity: &CertificateDer<'_>,
        purpose: ObjectIdentifier,
        now: UnixTime,
        chain_error: Error,
    ) -> Result<(), Error> {
        let Some(certificate) = Certificate::parse(end_entity).filter(|it| it.subject == it.issuer) else {
            return Err(chain_error);
        };
        if !self.certificates.iter().any(|trusted| trusted.as_ref() == end_entity.as_ref()) {
            // That it is marked as a CA is not what the operator has to change.
            let is_about_form = matches!(chain_error, Error::InvalidCertificate(CertificateError::Other(_)));
            return Err(if is_about_form { CertificateError::UnknownIssuer.into() } else { chain_error });
        }
        if !certificate.allows(purpose) {
            return Err(CertificateError::InvalidPurpose.into());
        }
        verify_dates(&certificate, now)
    }

    pub(super) fn tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::parse(certificate) {
            Some(old) => old.verify_tls12_signature(message, signed, &self.algorithms),
            None => crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms),
        }
    }

    pub(super) fn tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::parse(certificate) {
            Some(old) => old.verify_tls13_signature(message, signed, &self.algorithms),
            None => crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms),
        }
    }

    /// Whether a root or intermediate CA has name constraints. rustls applies them to subjectAltName only, so
    /// a common name would bypass them.
    fn constrains_names(&self, intermediates: &[CertificateDer<'_>]) -> bool {
        self.roots.roots.iter().any(|root| root.name_constraints.is_some())
            || intermediates
                .iter()
                .any(|der| Certificate::parse(der).is_none_or(|ca| ca.has_name_constraints))
    }
}

#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub trust: Trust,
    pub names: NameRule,
}

impl ServerVerifier {
    fn verify_name(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        expected: &ServerName<'_>,
    ) -> Result<(), Error> {
        let without_alt_name = Certificate::parse(end_entity).filter(|parsed| !parsed.has_alt_name);
        match (self.names.verify, without_alt_name) {
            (VerifyName::No, _) | (VerifyName::Optional, Some(_)) => Ok(()),
            (_, None) => verify_server_name(&ParsedCertificate::try_from(end_entity)?, expected),
            (VerifyName::Yes, Some(certificate)) => {
                let usable = self.names.configured && !self.trust.constrains_names(intermediates);
                match certificate.common_name().filter(|_| usable) {
                    Some(name) if name.eq_ignore_ascii_case(&expected.to_str()) => Ok(()),
                    Some(_) => Err(CertificateError::NotValidForName.into()),
                    None => Err(as_error(TlsFault::NoAltName)),
                }
            }
        }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Trust { roots, algorithms, .. } = &self.trust;
        let chain = match Version1::parse(end_entity) {
            Some(old) => old.verify_issuer(roots, !intermediates.is_empty(), now, algorithms),
            None => {
                let parsed = ParsedCertificate::try_from(end_entity)?;
                verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms.all)
            }
        };
        chain.or_else(|error| self.trust.verify_self_signed(end_entity, ID_KP_SERVER_AUTH, now, error))?;
        self.verify_name(end_entity, intermediates, server_name).map(|()| ServerCertVerified::assertion())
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

#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub trust: Trust,
    pub version_3: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.version_3.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.version_3.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let Trust { roots, algorithms, .. } = &self.trust;
        let chain = match Version1::parse(end_entity) {
            Some(old) => old.verify_issuer(roots, !intermediates.is_empty(), now, algorithms),
            None => self.version_3.verify_client_cert(end_entity, intermediates, now).map(drop),
        };
        chain.or_else(|error| self.trust.verify_self_signed(end_entity, ID_KP_CLIENT_AUTH, now, error))?;
        Ok(ClientCertVerified::assertion())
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
