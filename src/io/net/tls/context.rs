//! Builds rustls configurations from PEM certificates, keys and CAs, with a readable error for each mistake.

use super::verify::{ClientVerifier, NameRule, ServerVerifier, Trust};
use super::version_1::Version1;
use super::x509::Certificate;
use crate::base::config::tls::VerifyName;
use crate::base::config::tls_rules::{Suites, TlsRules, Versions};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};
use std::sync::Arc;

/// Whether clients must present a certificate, like Redis' `tls-auth-clients`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    #[default]
    Required,
    Optional,
    Off,
}

/// PEM inputs and settings for the server side.
#[derive(Clone, PartialEq, Eq)]
pub struct ServerPems {
    pub certificate: Vec<u8>,
    pub key: Vec<u8>,
    /// The CAs that must have signed a client's certificate.
    pub ca: Option<Vec<u8>>,
    pub clients: ClientAuth,
    /// The ALPN protocol, such as `http/1.1`.
    pub alpn: Option<&'static str>,
    pub rules: TlsRules,
}

/// PEM inputs and settings for the client side.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientPems {
    pub ca: Vec<u8>,
    /// Our own certificate and its key, for servers that want one.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
    pub rules: TlsRules,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsContextError {
    #[error("the certificate file holds no PEM certificate")]
    NoCertificate,
    #[error("the key file holds no PEM private key (one with a passphrase is not read: store it without)")]
    NoKey,
    #[error("the CA file holds no PEM certificate")]
    NoCa,
    #[error("tls-auth-clients needs a CA to verify clients; set tls-ca-cert-file")]
    ClientsWithoutCa,
    #[error("the key does not belong to the certificate")]
    Mismatch,
    #[error("'{0}' is not a valid certificate name")]
    Name(String),
    #[error("the certificate, key or CA cannot be used: {0}")]
    Unusable(String),
}

/// All the algorithms that Vedette has.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but the alternative is a far larger C library"
)]
pub(crate) fn base_provider() -> CryptoProvider {
    ring::default_provider()
}

/// For the HTTP libraries, which take the provider of the process.
pub(crate) fn install_provider() {
    // Fails only if it is already installed.
    let _ = base_provider().install_default();
}

/// A crypto provider with the allowed cipher suites, in the configured order.
pub(super) fn provider(rules: &TlsRules) -> Arc<CryptoProvider> {
    let mut provider = base_provider();
    let known = std::mem::take(&mut provider.cipher_suites);
    let is_tls13 = |suite: &SupportedCipherSuite| suite.tls13().is_some();
    for (suites, newest) in rules.suites.iter().zip([false, true]).rev() {
        let mine = known.iter().filter(|suite| is_tls13(suite) == newest);
        match suites {
            Suites::All => provider.cipher_suites.extend(mine),
            Suites::These(names) => provider.cipher_suites.extend(
                names
                    .iter()
                    .filter_map(|name| mine.clone().find(|suite| suite.suite().as_str() == Some(name))),
            ),
        }
    }
    Arc::new(provider)
}

fn versions(rules: &TlsRules) -> Vec<&'static SupportedProtocolVersion> {
    match rules.versions {
        Versions::All => vec![&rustls::version::TLS13, &rustls::version::TLS12],
        Versions::Newest => vec![&rustls::version::TLS13],
        Versions::Older => vec![&rustls::version::TLS12],
    }
}

fn unusable(error: impl std::fmt::Display) -> TlsContextError {
    TlsContextError::Unusable(error.to_string())
}

fn mismatch_or(error: rustls::Error) -> TlsContextError {
    match error {
        rustls::Error::InconsistentKeys(_) => TlsContextError::Mismatch,
        // The text of rustls lists ECDSA, although it is also the error for an unsupported curve.
        rustls::Error::General(_) => {
            unusable("the key must be RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519")
        }
        error => unusable(error),
    }
}

/// All certificates of a PEM text.
pub(super) fn certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let list: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    list.ok().filter(|list| !list.is_empty())
}

fn key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsContextError> {
    PrivateKeyDer::from_pem_slice(pem).map_err(|_| TlsContextError::NoKey)
}

fn trust(ca: &[u8], rules: &TlsRules) -> Result<Trust, TlsContextError> {
    let (certificates, mut roots) = (certificates(ca).ok_or(TlsContextError::NoCa)?, RootCertStore::empty());
    for certificate in &certificates {
        roots.add(certificate.clone()).map_err(unusable)?;
    }
    let algorithms = provider(rules).signature_verification_algorithms;
    Ok(Trust { roots: Arc::new(roots), certificates, algorithms })
}

/// Our own certificate chain with its key.
fn identity(
    certificate: &[u8],
    private: &[u8],
    rules: &TlsRules,
) -> Result<Arc<SingleCertAndKey>, TlsContextError> {
    let chain = certificates(certificate).ok_or(TlsContextError::NoCertificate)?;
    let (private, provider) = (key(private)?, provider(rules));
    let certified = match chain.first().and_then(|first| Version1::parse(first)) {
        None => CertifiedKey::from_der(chain, private, &provider).map_err(mismatch_or)?,
        Some(old) => {
            let signer = provider.key_provider.load_private_key(private).map_err(mismatch_or)?;
            if signer.public_key().is_some_and(|public| public.as_ref() != old.key_info()) {
                return Err(TlsContextError::Mismatch);
            }
            CertifiedKey::new(chain, signer)
        }
    };
    Ok(Arc::new(certified.into()))
}

/// The common name of the first certificate in `pem`, or an empty string if it has none. Returns `None` if
/// the certificate has a subjectAltName or cannot be parsed.
pub fn common_name_only(pem: &[u8]) -> Option<String> {
    let chain = certificates(pem)?;
    let certificate = Certificate::parse(chain.first()?).filter(|first| !first.has_alt_name)?;
    Some(certificate.common_name().unwrap_or_default().to_owned())
}

/// The DNS names and IP addresses in the subjectAltName of the first certificate in `pem`.
pub fn alt_names(pem: &[u8]) -> Vec<String> {
    let chain = certificates(pem).unwrap_or_default();
    chain.first().and_then(|first| Certificate::parse(first)?.alt_names()).unwrap_or_default()
}

pub(super) fn server_name(text: &str) -> Result<ServerName<'static>, TlsContextError> {
    ServerName::try_from(text.to_owned()).map_err(|_| TlsContextError::Name(text.to_owned()))
}

pub(super) fn server(pems: &ServerPems) -> Result<Arc<ServerConfig>, TlsContextError> {
    let own = identity(&pems.certificate, &pems.key, &pems.rules)?;
    let builder = ServerConfig::builder_with_provider(provider(&pems.rules))
        .with_protocol_versions(&versions(&pems.rules))
        .map_err(unusable)?;
    let builder = match (pems.clients, &pems.ca) {
        (ClientAuth::Off, _) => builder.with_no_client_auth(),
        (_, None) => return Err(TlsContextError::ClientsWithoutCa),
        (clients, Some(ca)) => {
            let trust = trust(ca, &pems.rules)?;
            let verifier =
                WebPkiClientVerifier::builder_with_provider(trust.roots.clone(), provider(&pems.rules));
            let verifier = match clients {
                ClientAuth::Optional => verifier.allow_unauthenticated(),
                _ => verifier,
            };
            let version_3 = verifier.build().map_err(unusable)?;
            builder.with_client_cert_verifier(Arc::new(ClientVerifier { trust, version_3 }))
        }
    };
    let mut config = builder.with_cert_resolver(own);
    config.ignore_client_order = pems.rules.server_chooses;
    config.alpn_protocols.extend(pems.alpn.map(|name| name.as_bytes().to_vec()));
    Ok(Arc::new(config))
}

pub(super) fn client(pems: &ClientPems, names: NameRule) -> Result<Arc<ClientConfig>, TlsContextError> {
    let verifier = ServerVerifier { trust: trust(&pems.ca, &pems.rules)?, names };
    client_with(pems, Arc::new(verifier))
}

/// For an HTTP client that trusts only the certificates in `ca` and `other_roots`.
pub(crate) fn https_client(
    ca: &[u8],
    other_roots: Vec<CertificateDer<'static>>,
) -> Result<ClientConfig, TlsContextError> {
    let pems = ClientPems { ca: ca.to_vec(), identity: None, rules: TlsRules::default() };
    let mut trust = trust(ca, &pems.rules)?;
    Arc::make_mut(&mut trust.roots).add_parsable_certificates(other_roots);
    let verifier = ServerVerifier { trust, names: NameRule { verify: VerifyName::Yes, configured: false } };
    let mut config = Arc::unwrap_or_clone(client_with(&pems, Arc::new(verifier))?);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

pub(super) fn client_with(
    pems: &ClientPems,
    verifier: Arc<dyn rustls::client::danger::ServerCertVerifier>,
) -> Result<Arc<ClientConfig>, TlsContextError> {
    let builder = ClientConfig::builder_with_provider(provider(&pems.rules))
        .with_protocol_versions(&versions(&pems.rules))
        .map_err(unusable)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let config = match &pems.identity {
        None => builder.with_no_client_auth(),
        Some((certificate, private)) => {
            builder.with_client_cert_resolver(identity(certificate, private, &pems.rules)?)
        }
    };
    Ok(Arc::new(config))
}
