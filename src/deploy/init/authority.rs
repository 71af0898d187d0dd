//! The fleet's certificate authority, which issues one certificate per host.

use super::folder::Folder;
use super::host::Host;
use crate::client::Failure;
use crate::io::disk::text_file;
use crate::io::net::tls::dates;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use std::path::Path;
use std::time::Duration;

pub(in crate::deploy) const CERTIFICATE_FILE: &str = "ca/ca.crt";
const KEY_FILE: &str = "ca/ca.key";
const FILE_BYTES_MAX: usize = 1 << 20;
/// Replacing the CA involves every application, so it outlasts the longest host certificate.
const CA_DAYS: u32 = 7300;
const DAY: Duration = Duration::from_secs(86_400);
/// The limit of RFC 5280.
const COMMON_NAME_BYTES_MAX: usize = 64;

pub(in crate::deploy) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate_pem: String,
}

impl Authority {
    /// Creates a CA and adds its files to `folder`.
    pub(in crate::deploy) fn generate(folder: &mut Folder) -> Result<Self, Failure> {
        let key = KeyPair::generate().map_err(generation_failed)?;
        let params = ca_params(&key);
        let certificate_pem = params.self_signed(&key).map_err(generation_failed)?.pem();
        folder.add(KEY_FILE, key.serialize_pem());
        folder.add(CERTIFICATE_FILE, certificate_pem.as_str());
        Ok(Authority { issuer: Issuer::new(params, key), certificate_pem })
    }

    /// Reads the CA in `dir`. Returns `None` if neither of its files exists.
    pub(in crate::deploy) fn load(dir: &Path) -> Result<Option<Self>, Failure> {
        let (key_path, certificate_path) = (dir.join(KEY_FILE), dir.join(CERTIFICATE_FILE));
        let unusable = |path: &Path, why: &str| {
            Failure::usage(format!(
                "{} {why}; restore it, or move {} away to create a new CA",
                path.display(),
                dir.join("ca").display()
            ))
        };
        let (key_pem, certificate_pem) = match (read(&key_path)?, read(&certificate_path)?) {
            (None, None) => return Ok(None),
            (Some(key), Some(certificate)) => (key, certificate),
            (None, Some(_)) => return Err(unusable(&key_path, "is missing")),
            (Some(_), None) => return Err(unusable(&certificate_path, "is missing")),
        };
        let key = KeyPair::from_pem(&key_pem).map_err(|_| unusable(&key_path, "is not a PKCS #8 key"))?;
        let authority = Authority { issuer: Issuer::new(ca_params(&key), key), certificate_pem };
        if authority.verify_own_signature().is_none() {
            return Err(unusable(
                &certificate_path,
                "is not the certificate that Vedette created for ca.key",
            ));
        }
        Ok(Some(authority))
    }

    /// Whether the CA's certificate ends within `days`.
    pub(in crate::deploy) fn expires_within(&self, days: u32) -> bool {
        let end_ms = dates::first_end_ms(self.certificate_pem.as_bytes());
        end_ms.is_some_and(|end_ms| Duration::from_millis(end_ms) < in_days(days))
    }

    /// Adds `HOST/tls/` to `folder`, with a new key. Returns the names in the certificate.
    pub(in crate::deploy) fn issue(
        &self,
        host: &Host,
        alt_names: &[String],
        days: u32,
        folder: &mut Folder,
    ) -> Result<Vec<String>, Failure> {
        let mut names = vec![host.to_string()];
        for name in alt_names.iter().map(String::as_str).chain(["localhost", "127.0.0.1", "::1"]) {
            if !names.iter().any(|known| known == name) {
                names.push(name.to_owned());
            }
        }
        let mut params = CertificateParams::new(names.clone()).map_err(generation_failed)?;
        // Hosts are ASCII, so any index is a character boundary.
        set_subject(&mut params, host.as_str().get(..COMMON_NAME_BYTES_MAX).unwrap_or(host.as_str()));
        set_validity(&mut params, days);
        // Strict verifiers, such as Python's from 3.13 on, require both key identifiers. rcgen writes the
        // subject's only together with the basic constraints.
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Replicas and sentinels present the same certificate as clients.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().map_err(generation_failed)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(generation_failed)?;
        folder.add(format!("{host}/tls/ca.crt"), self.certificate_pem.as_str());
        folder.add(format!("{host}/tls/host.key"), key.serialize_pem());
        folder.add(format!("{host}/tls/host.crt"), certificate.pem());
        Ok(names)
    }

    /// Issues a test certificate and verifies it, so that a key or certificate of another CA is found before
    /// any host gets a certificate that its peers reject.
    fn verify_own_signature(&self) -> Option<()> {
        let certificate = CertificateParams::default().signed_by(self.issuer.key(), &self.issuer).ok()?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            CertificateDer::pem_slice_iter(self.certificate_pem.as_bytes()).flatten(),
        );
        let algorithms = crate::io::net::tls::base_provider().signature_verification_algorithms;
        let parsed = ParsedCertificate::try_from(certificate.der()).ok()?;
        rustls::client::verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &roots,
            &[],
            UnixTime::now(),
            algorithms.all,
        )
        .ok()
    }
}

/// The subject is derived from the key. A later run can therefore sign without parsing the CA's certificate,
/// and the CAs of two fleets have different names. Changing the subject would make existing CAs unusable.
fn ca_params(key: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    let id: Vec<u8> = params.key_identifier(key).into_iter().take(8).collect();
    set_subject(&mut params, &format!("Vedette CA {}", hex::encode(id)));
    set_validity(&mut params, CA_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn set_subject(params: &mut CertificateParams, common_name: &str) {
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
}

fn set_validity(params: &mut CertificateParams, days: u32) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    // A host whose clock is behind must not reject a new certificate.
    params.not_before = epoch + in_days(0).saturating_sub(DAY);
    params.not_after = epoch + in_days(days);
}

/// The time `days` from now, since the Unix epoch.
pub(in crate::deploy) fn in_days(days: u32) -> Duration {
    Duration::from_secs(UnixTime::now().as_secs()) + DAY * days
}

pub(in crate::deploy) fn read(path: &Path) -> Result<Option<String>, Failure> {
    match text_file::read(path, FILE_BYTES_MAX) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::usage(format!("cannot read {}: {error}", path.display()))),
    }
}

fn generation_failed(error: rcgen::Error) -> Failure {
    Failure::new(format!("cannot generate a certificate: {error}"))
}
