//! Finds the dates that limit a certificate chain: its own, and those of the CA that it depends on.
//!
//! The results are only reported. `verify` decides whether a chain is trusted.

use super::Connector;
use super::context::certificates;
use super::dates::parse_time_ms;
use super::version_1::is_signed;
use super::x509::Certificate;
use crate::base::model::certificate::Validity;
use parking_lot::RwLock;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Bounds the work for a chain whose certificates name each other as issuers.
const CHAIN_LENGTH_MAX: usize = 8;

/// A certificate followed by its intermediate CAs.
#[derive(Clone, Debug)]
pub(crate) struct Chain {
    /// Of the certificate that expires first.
    pub validity: Validity,
    /// The certificates on the path to the root, starting with the leaf.
    path: Vec<CertificateDer<'static>>,
}

impl Chain {
    pub(crate) fn from_pem(pem: &[u8]) -> Option<Chain> {
        Chain::new(&certificates(pem)?)
    }

    /// Ignores certificates that did not issue the first one, directly or indirectly. It also ignores roots,
    /// which OpenSSL servers append, because a client uses the root in its own CA file.
    pub(crate) fn new(presented: &[CertificateDer<'static>]) -> Option<Chain> {
        let (leaf, rest) = presented.split_first()?;
        let intermediates: Vec<Parsed<'_>> = rest
            .iter()
            .take(CHAIN_LENGTH_MAX)
            .filter_map(Parsed::new)
            .filter(|ca| ca.fields.subject != ca.fields.issuer)
            .collect();
        let leaf = Parsed::new(leaf)?;
        let path: Vec<&Parsed<'_>> =
            std::iter::successors(Some(&leaf), |child| issuer_of(&child.fields, &intermediates))
                .take(CHAIN_LENGTH_MAX)
                .collect();
        Some(Chain {
            validity: path.iter().map(|one| one.validity).min_by_key(|validity| validity.not_after_ms)?,
            path: path.iter().map(|one| one.der.clone()).collect(),
        })
    }
}

/// The certificates of a CA file.
#[derive(Debug)]
pub(crate) struct CaBundle {
    /// Each with its subject, so that a lookup in a bundle of public CAs parses only the candidates.
    certificates: Vec<(Vec<u8>, CertificateDer<'static>)>,
    /// Of the certificate that expires last.
    pub latest: Validity,
}

impl CaBundle {
    pub(crate) fn from_pem(pem: &[u8]) -> Option<CaBundle> {
        let all = certificates(pem)?;
        let parsed: Vec<Parsed<'_>> = all.iter().filter_map(Parsed::new).collect();
        Some(CaBundle {
            latest: parsed.iter().map(|ca| ca.validity).max_by_key(|validity| validity.not_after_ms)?,
            certificates: parsed.iter().map(|ca| (ca.fields.subject.to_vec(), ca.der.clone())).collect(),
        })
    }

    pub(crate) fn fingerprints(&self) -> Vec<String> {
        self.certificates.iter().filter_map(|(_, der)| Some(Parsed::new(der)?.fingerprint())).collect()
    }

    /// The number of CAs that `other` lacks. An intermediate CA does not count beside its issuer.
    pub(crate) fn count_missing_in(&self, other: &CaBundle) -> usize {
        let kept = other.fingerprints();
        let cas = Vec::from_iter(self.certificates.iter().filter_map(|(_, der)| Parsed::new(der)));
        let roots = cas
            .iter()
            .filter(|ca| ca.fields.subject == ca.fields.issuer || issuer_of(&ca.fields, &cas).is_none());
        BTreeSet::from_iter(roots.map(Parsed::fingerprint).filter(|ca| !kept.contains(ca))).len()
    }

    /// The fingerprints of `chain` and of its issuers in this bundle. A verifier must trust one of them.
    pub(crate) fn anchors_of(&self, chain: &Chain) -> Vec<String> {
        let cas = Vec::from_iter(self.certificates.iter().filter_map(|(_, der)| Parsed::new(der)));
        let path = Vec::from_iter(chain.path.iter().filter_map(Parsed::new));
        let with_issuers = path.iter().flat_map(|first| {
            std::iter::successors(Some(first), |child| issuer_of(&child.fields, &cas)).take(CHAIN_LENGTH_MAX)
        });
        with_issuers.map(Parsed::fingerprint).collect()
    }

    /// The validity of the CA in this bundle that `chain` depends on.
    pub(crate) fn issuer_validity(&self, chain: &Chain) -> Option<Validity> {
        chain.path.iter().rev().find_map(|der| {
            let child = Certificate::parse(der)?;
            let named = self.certificates.iter().filter(|(subject, _)| subject.as_slice() == child.issuer);
            let candidates: Vec<Parsed<'_>> = named.filter_map(|(_, der)| Parsed::new(der)).collect();
            issuer_of(&child, &candidates).map(|ca| ca.validity)
        })
    }
}

struct Parsed<'a> {
    der: &'a CertificateDer<'static>,
    fields: Certificate<'a>,
    validity: Validity,
}

impl<'a> Parsed<'a> {
    fn new(der: &'a CertificateDer<'static>) -> Option<Self> {
        let fields = Certificate::parse(der)?;
        let [not_before, not_after] = fields.validity.map(parse_time_ms);
        // A start before 1970 is not representable, and does not matter.
        let validity = Validity { not_before_ms: not_before.unwrap_or(0), not_after_ms: not_after? };
        Some(Parsed { der, fields, validity })
    }

    /// Covers only the name and the key, because a CA that is reissued with other dates verifies the same chains.
    fn fingerprint(&self) -> String {
        hex::encode(&Sha256::digest([self.fields.subject, self.fields.key_info].concat())[..8])
    }
}

/// The issuer of `child` that expires last. During a rotation the old and the new CA often have the same name,
/// and then only the signature tells them apart.
fn issuer_of<'a, 'b>(child: &Certificate<'_>, candidates: &'a [Parsed<'b>]) -> Option<&'a Parsed<'b>> {
    let mut named: Vec<&Parsed<'b>> =
        candidates.iter().filter(|ca| ca.fields.subject == child.issuer).collect();
    if named.len() > 1 {
        let algorithms = super::base_provider().signature_verification_algorithms.all;
        named.retain(|ca| {
            let fitting =
                algorithms.iter().filter(|one| one.signature_alg_id().as_ref() == child.signature_algorithm);
            is_signed(fitting, &ca.fields.public_key, child.signed, child.signature)
        });
    }
    named.into_iter().max_by_key(|ca| ca.validity.not_after_ms)
}

impl Connector {
    /// A copy that always makes a full handshake. A resumed session reports the certificate of an earlier one.
    pub(crate) fn without_resumption(&self) -> Connector {
        let mut config = ClientConfig::clone(&self.config.read());
        config.resumption = Resumption::disabled();
        Connector {
            config: RwLock::new(Arc::new(config)),
            server_name: self.server_name.clone(),
            names: self.names,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    type Signer = Issuer<'static, KeyPair>;

    /// A certificate that expires on 1 January of `year`. It is self-signed if there is no issuer.
    fn issue(name: &str, year: i32, issuer: Option<&Signer>) -> (String, Signer) {
        let mut parameters = CertificateParams::new(Vec::<String>::new()).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = match issuer {
            Some(issuer) => parameters.signed_by(&key, issuer),
            None => parameters.self_signed(&key),
        };
        (certificate.unwrap().pem(), Issuer::new(parameters, key))
    }

    fn year(validity: Validity) -> String {
        crate::base::stdx::calendar::date(crate::base::stdx::time::Wall(validity.not_after_ms))[..4]
            .to_owned()
    }

    #[test]
    fn chain_is_limited_by_its_intermediate_but_not_by_a_root_or_an_unrelated_certificate() {
        let (root_pem, root) = issue("root", 2030, None);
        let (intermediate_pem, intermediate) = issue("intermediate", 2035, Some(&root));
        let (unrelated_pem, _) = issue("unrelated", 2020, Some(&root));
        let (leaf_pem, _) = issue("leaf", 2040, Some(&intermediate));
        let pem = format!("{leaf_pem}{unrelated_pem}{intermediate_pem}{root_pem}");
        let chain = Chain::from_pem(pem.as_bytes()).unwrap();
        assert_eq!(year(chain.validity), "2035");
        let bundle = CaBundle::from_pem(root_pem.as_bytes()).unwrap();
        assert_eq!(year(bundle.issuer_validity(&chain).unwrap()), "2030");
    }

    #[test]
    fn roots_with_the_same_name_are_told_apart_by_signature() {
        let ((old_pem, old), (new_pem, new)) = (issue("root", 2030, None), issue("root", 2050, None));
        let bundle = CaBundle::from_pem(format!("{old_pem}{new_pem}").as_bytes()).unwrap();
        let root_of = |issuer: &Signer| {
            let chain = Chain::from_pem(issue("leaf", 2029, Some(issuer)).0.as_bytes()).unwrap();
            bundle.issuer_validity(&chain).map(year)
        };
        assert_eq!(root_of(&old).as_deref(), Some("2030"));
        assert_eq!(root_of(&new).as_deref(), Some("2050"));
        assert_eq!(root_of(&issue("other", 2060, None).1), None);
        assert_eq!(year(bundle.latest), "2050");
    }
}
