//! Fuzzes the X.509 field parser, which reads any certificate that a TLS peer presents.

use super::Verdict;
use base64::Engine;
use vedette::base::stdx::Rng;
use vedette::io::net::tls::{alt_names, common_name_only, dates};

pub(super) fn certificate(der: &[u8], _: &mut Rng) -> Verdict {
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    dates::first_end_ms(pem.as_bytes());
    alt_names(pem.as_bytes());
    match common_name_only(pem.as_bytes()) {
        Some(name) if !name.is_empty() && !der.windows(name.len()).any(|part| part == name.as_bytes()) => {
            Err(format!("the common name {name:?} is not in the certificate"))
        }
        _ => Ok(()),
    }
}
