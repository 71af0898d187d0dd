//! Certificate dates as reported in the status.

use super::TlsFault;
use serde::{Deserialize, Serialize};

/// A certificate with less time left is due for renewal, unless it is short-lived.
const RENEWAL_WINDOW_MS: u64 = 30 * 24 * 3600 * 1000;

/// A validity period, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validity {
    pub not_before_ms: u64,
    pub not_after_ms: u64,
}

impl Validity {
    /// Whether less than 30 days and less than a quarter of the period are left. Automatic issuers commonly
    /// renew when a third is left, so their short-lived certificates are not reported. The alert rules use
    /// the same thresholds.
    pub(crate) fn is_renewal_due(self, now_ms: u64) -> bool {
        let lifetime_ms = self.not_after_ms.saturating_sub(self.not_before_ms);
        self.not_after_ms.saturating_sub(now_ms) <= RENEWAL_WINDOW_MS.min(lifetime_ms / 4)
    }
}

/// A certificate file or CA file that the sentinel has loaded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateFile {
    /// `certificate` or `ca`.
    pub kind: String,
    pub file: String,
    /// Of the certificate in use that expires first.
    #[serde(flatten)]
    pub validity: Validity,
}

impl CertificateFile {
    pub(crate) const CERTIFICATE: &str = "certificate";
    pub(crate) const CA: &str = "ca";
}

/// The certificate that a data server presented in the last successful handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerCertificate {
    /// Of the certificate itself, or of an intermediate CA that expires earlier.
    #[serde(flatten)]
    pub validity: Validity,
    /// Why the latest handshake failed, although the established connection still works. It is text, so that
    /// a client of this version can read the faults of later ones.
    pub handshake_error: Option<String>,
}

impl ServerCertificate {
    pub(crate) fn new(validity: Validity, fault: Option<TlsFault>) -> Self {
        ServerCertificate { validity, handshake_error: fault.map(|fault| fault.sentence().to_owned()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_window_shrinks_for_short_lived_certificates() {
        const HOUR: u64 = 3_600_000;
        let is_due = |lifetime_h: u64, left_h: u64| {
            let validity = Validity { not_before_ms: 0, not_after_ms: lifetime_h * HOUR };
            validity.is_renewal_due((lifetime_h - left_h) * HOUR)
        };
        assert!(!is_due(365 * 24, 31 * 24) && is_due(365 * 24, 29 * 24));
        assert!(!is_due(90 * 24, 29 * 24) && is_due(90 * 24, 22 * 24));
        assert!(!is_due(24, 8) && is_due(24, 5));
        assert!(Validity { not_before_ms: 9, not_after_ms: 5 }.is_renewal_due(7));
    }
}
