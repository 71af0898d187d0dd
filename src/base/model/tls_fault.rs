//! Typed causes of TLS handshake failures, for logs and group situations.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TlsFault {
    /// The remote certificate is not signed by a CA in our CA file.
    UnknownCa,
    Expired,
    NotYetValid,
    /// The remote certificate is for another name or address.
    WrongName,
    /// The remote certificate is invalid for another reason.
    BadCertificate,
    /// The remote side requires a certificate and we have none.
    WantsCertificate,
    /// The remote side rejected our certificate.
    OursRefused,
    /// No version or cipher in common.
    NothingInCommon,
    /// The remote side does not use TLS.
    NotTls,
    /// The remote side closed the connection or sent an invalid handshake.
    Broken,
    /// The remote certificate has no subjectAltName, and no setting allows that.
    NoAltName,
    /// The remote certificate is X.509 version 1, and its issuer is an intermediate CA or has name
    /// constraints.
    Version1,
}

impl TlsFault {
    /// What is wrong, and the remedy; "it" is the other side.
    pub(crate) fn sentence(self) -> &'static str {
        match self {
            TlsFault::UnknownCa => {
                "its certificate is not signed by a trusted CA; add its CA to tls-ca-cert-file, or issue it a \
                 certificate from a CA in that file"
            }
            TlsFault::Expired => "its certificate has expired; renew it",
            TlsFault::NotYetValid => "its certificate is not valid yet; compare the clocks of both machines",
            TlsFault::WrongName => {
                "its certificate is for another name; issue one for the name or address used to connect, or set \
                 tls-server-name to the name in the certificate"
            }
            TlsFault::BadCertificate => {
                "its certificate is damaged, revoked, not valid for this purpose, or signed with an unsupported \
                 algorithm, such as ECDSA with P-521 or SHA-512"
            }
            TlsFault::WantsCertificate => {
                "it requires a client certificate and none is configured; set tls-cert-file and tls-key-file"
            }
            TlsFault::OursRefused => {
                "it does not accept our certificate; the certificate must be signed by a CA that it trusts, \
                 be within its validity period, and allow clientAuth"
            }
            TlsFault::NothingInCommon => {
                "it offers no supported TLS version (1.2 or 1.3), cipher suite or type of key"
            }
            TlsFault::NotTls => {
                "the server does not speak TLS on this port; use its TLS port, or turn TLS off for it"
            }
            TlsFault::Broken => {
                "it closed the connection during the TLS handshake; check that it uses TLS and whether it \
                 requires a client certificate"
            }
            TlsFault::NoAltName => {
                "its certificate has no subjectAltName; set tls-verify-name to optional to accept it by its CA as Redis does, or tls-server-name (tls-peer-name for sentinels) to its common name, or reissue it: openssl req -new -key server.key -subj /CN=NAME -addext subjectAltName=IP:ADDRESS | openssl x509 -req -CA ca.crt -CAkey ca.key -days 365 -copy_extensions copy -out server.crt"
            }
            TlsFault::Version1 => {
                "its certificate is X.509 version 1, which is accepted only directly from a CA in tls-ca-cert-file that has no name constraints; add its issuer to that file, or reissue it: openssl req -new -key server.key -subj /CN=NAME -addext subjectAltName=IP:ADDRESS | openssl x509 -req -CA ca.crt -CAkey ca.key -days 365 -copy_extensions copy -out server.crt"
            }
        }
    }

    /// Like `sentence`, but worded for the accepting side, where the fix is usually up to the client.
    pub(crate) fn sentence_about_caller(self) -> &'static str {
        match self {
            TlsFault::WantsCertificate => {
                "it presented no client certificate; give it one (redis-cli --cert FILE --key FILE), or \
                 set tls-auth-clients no here"
            }
            TlsFault::UnknownCa => {
                "its client certificate is not signed by a trusted CA; issue it one from a CA in tls-ca-cert-file"
            }
            TlsFault::OursRefused => {
                "it does not accept our certificate; check that it trusts the CA that signed the certificate \
                 (redis-cli --cacert FILE)"
            }
            TlsFault::NotTls => {
                "it does not speak TLS; enable TLS in the client (redis-cli --tls), or connect it to the \
                 plaintext port"
            }
            TlsFault::Broken => "it closed the connection during the TLS handshake; check that it uses TLS",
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
