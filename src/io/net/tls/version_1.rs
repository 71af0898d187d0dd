//! Verifies X.509 version 1 certificates, which Redis accepts and rustls rejects. Before OpenSSL 3.2,
//! `openssl x509 -req` creates them when it is given no extensions.
//!
//! Such a certificate has no extensions, so only the issuer's signature and the validity period are checked.
//! The issuer must be in the CA file, because intermediate certificates are not supported here. The signature
//! algorithms are those of rustls.

use super::dates::parse_time_ms;
use super::x509::{Certificate, PublicKey};
use crate::base::model::TlsFault;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore};

pub(super) struct Version1<'a>(Certificate<'a>);

impl<'a> Version1<'a> {
    /// Returns `None` unless `der` is a version 1 certificate. rustls verifies all others.
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        Certificate::parse(der).filter(|certificate| certificate.is_version_1).map(Version1)
    }

    pub(super) fn key_info(&self) -> &[u8] {
        self.0.key_info
    }

    pub(super) fn verify_issuer(
        &self,
        roots: &RootCertStore,
        has_intermediates: bool,
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        let Certificate { signed, signature, signature_algorithm, issuer, .. } = self.0;
        let named = roots.roots.iter().filter(|root| root.subject.as_ref() == issuer);
        let fitting =
            algorithms.all.iter().filter(|one| one.signature_alg_id().as_ref() == signature_algorithm);
        if fitting.clone().next().is_none() {
            let signature_algorithm_id = signature_algorithm.to_vec();
            let supported_algorithms = algorithms.all.iter().map(|one| one.signature_alg_id()).collect();
            let error = CertificateError::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id,
                supported_algorithms,
            };
            return Err(error.into());
        }
        let mut signers = named.filter(|root| {
            let key = PublicKey::parse(root.subject_public_key_info.as_ref());
            key.is_some_and(|key| is_signed(fitting.clone(), &key, signed, signature))
        });
        match signers.next() {
            Some(root) if root.name_constraints.is_none() => {}
            None if !has_intermediates => return Err(CertificateError::UnknownIssuer.into()),
            _ => return Err(super::fault::as_error(TlsFault::Version1)),
        }
        verify_dates(&self.0, now)
    }

    pub(super) fn verify_tls12_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let fitting = of_scheme.flat_map(|(_, algorithms)| algorithms.iter());
        match is_signed(fitting, &self.0.public_key, message, signed.signature()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    pub(super) fn verify_tls13_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(self.0.key_info);
        verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
    }
}

pub(super) fn verify_dates(certificate: &Certificate<'_>, now: UnixTime) -> Result<(), Error> {
    let [Some(start_ms), Some(end_ms)] = certificate.validity.map(parse_time_ms) else {
        return Err(CertificateError::BadEncoding.into());
    };
    match now.as_secs().saturating_mul(1000) {
        now_ms if now_ms < start_ms => Err(CertificateError::NotValidYet.into()),
        now_ms if now_ms > end_ms => Err(CertificateError::Expired.into()),
        _ => Ok(()),
    }
}

pub(super) fn is_signed<'a>(
    algorithms: impl Iterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
    key: &PublicKey<'_>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    algorithms
        .filter(|algorithm| algorithm.public_key_alg_id().as_ref() == key.algorithm)
        .any(|algorithm| algorithm.verify_signature(key.key, message, signature).is_ok())
}
