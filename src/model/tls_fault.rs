//! What is wrong between two ends that were to speak TLS: the typed evidence for logs and situations.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TlsFault {
    /// Their certificate is signed by nobody whom our CA file names.
    UnknownCa,
    Expired,
    NotYetValid,
    /// Their certificate is for another name or address.
    WrongName,
    /// Their certificate is bad in another way.
    BadCertificate,
    /// They want a certificate and we have none.
    WantsCertificate,
    /// They do not accept ours.
    OursRefused,
    /// No version or cipher in common.
    NothingInCommon,
    /// What answers there does not speak TLS.
    NotTls,
    /// They closed or garbled the handshake.
    Broken,
    /// Their certificate has no subjectAltName, and no setting says how to verify it then.
    NoAltName,
    /// Their certificate is X.509 version 1, and its issuer is an intermediate CA or has name constraints.
    Version1,
}

impl TlsFault {
    pub fn name(self) -> &'static str {
        match self {
            TlsFault::UnknownCa => "unknown-ca",
            TlsFault::Expired => "expired",
            TlsFault::NotYetValid => "not-yet-valid",
            TlsFault::WrongName => "wrong-name",
            TlsFault::BadCertificate => "bad-certificate",
            TlsFault::WantsCertificate => "wants-certificate",
            TlsFault::OursRefused => "ours-refused",
            TlsFault::NothingInCommon => "nothing-in-common",
            TlsFault::NotTls => "not-tls",
            TlsFault::Broken => "broken",
            TlsFault::NoAltName => "no-alt-name",
            TlsFault::Version1 => "version-1",
        }
    }

    /// What is wrong, and the remedy; "it" is the other side.
    pub fn sentence(self) -> &'static str {
        match self {
            TlsFault::UnknownCa => {
                "its certificate is not signed by a CA of ours; name its CA in tls-ca-cert-file, or give it a certificate of that CA"
            }
            TlsFault::Expired => "its certificate has expired; renew it",
            TlsFault::NotYetValid => "its certificate is not valid yet; compare the clocks of both machines",
            TlsFault::WrongName => {
                "its certificate is for another name; issue one for the name or address that is dialled, or set tls-server-name to the name it has"
            }
            TlsFault::BadCertificate => "its certificate is damaged, revoked, or not made for this use",
            TlsFault::WantsCertificate => {
                "it wants a client certificate and none is set; give tls-cert-file and tls-key-file"
            }
            TlsFault::OursRefused => {
                "it does not accept our certificate; it must be signed by a CA that it knows, and be in date"
            }
            TlsFault::NothingInCommon => "it offers no version or cipher of TLS that we accept (1.2 or 1.3)",
            TlsFault::NotTls => {
                "what answers there does not speak TLS; give the port that does, or turn TLS off for it"
            }
            TlsFault::Broken => {
                "it ended the TLS handshake without a word; does it speak TLS, and does it want a client certificate?"
            }
            TlsFault::NoAltName => {
                "its certificate has no subjectAltName; set tls-verify-name to optional to accept it by its CA as Redis does, or tls-server-name (tls-peer-name for sentinels) to its common name, or reissue it: openssl req -new -key server.key -subj /CN=NAME -addext subjectAltName=IP:ADDRESS | openssl x509 -req -CA ca.crt -CAkey ca.key -days 365 -copy_extensions copy -out server.crt"
            }
            TlsFault::Version1 => {
                "its certificate is X.509 version 1, which is accepted only directly from a CA in tls-ca-cert-file that has no name constraints; add its issuer to that file, or reissue it: openssl req -new -key server.key -subj /CN=NAME -addext subjectAltName=IP:ADDRESS | openssl x509 -req -CA ca.crt -CAkey ca.key -days 365 -copy_extensions copy -out server.crt"
            }
        }
    }

    /// The same, said by the port that "it" came to: the remedy is mostly on its side.
    pub fn sentence_about_caller(self) -> &'static str {
        match self {
            TlsFault::WantsCertificate => {
                "it showed no client certificate; give it one (redis-cli --cert FILE --key FILE), or set tls-auth-clients no here"
            }
            TlsFault::UnknownCa => {
                "its client certificate is not signed by a CA of ours; give it one of a CA in tls-ca-cert-file"
            }
            TlsFault::OursRefused => {
                "it does not accept our certificate; does it know the CA that signed it (redis-cli --cacert FILE)?"
            }
            TlsFault::NotTls => {
                "it does not speak TLS; let it (redis-cli --tls), or send it to the port without"
            }
            TlsFault::Broken => "it ended the TLS handshake without a word; does it speak TLS?",
            other => other.sentence(),
        }
    }
}

impl std::fmt::Display for TlsFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.sentence())
    }
}

impl std::error::Error for TlsFault {}
