//! Allowed TLS versions and cipher suites, parsed from the OpenSSL syntax that Redis directives use. Only
//! secure suites are supported, so a list can only narrow the set.

/// The default allows everything that is supported.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TlsRules {
    pub versions: Versions,
    /// Suites for TLS 1.2 and TLS 1.3, by their rustls names.
    pub suites: [Suites; 2],
    /// Prefer the server's cipher order over the client's.
    pub server_chooses: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Versions {
    /// 1.2 and 1.3.
    #[default]
    All,
    /// TLS 1.3 only. Used between sentinels.
    Newest,
    /// TLS 1.2 only.
    Older,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suites {
    #[default]
    All,
    /// In order of preference.
    These(Vec<&'static str>),
}

/// TLS 1.2 suites as (OpenSSL name, IANA name).
const TLS12_SUITES: [(&str, &str); 6] = [
    ("ECDHE-ECDSA-AES256-GCM-SHA384", "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"),
    ("ECDHE-ECDSA-AES128-GCM-SHA256", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"),
    ("ECDHE-ECDSA-CHACHA20-POLY1305", "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"),
    ("ECDHE-RSA-AES256-GCM-SHA384", "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"),
    ("ECDHE-RSA-AES128-GCM-SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"),
    ("ECDHE-RSA-CHACHA20-POLY1305", "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"),
];
const TLS13_SUITES: [(&str, &str); 3] = [
    ("TLS_AES_256_GCM_SHA384", "TLS13_AES_256_GCM_SHA384"),
    ("TLS_AES_128_GCM_SHA256", "TLS13_AES_128_GCM_SHA256"),
    ("TLS_CHACHA20_POLY1305_SHA256", "TLS13_CHACHA20_POLY1305_SHA256"),
];

/// OpenSSL cipher list keywords that include every supported suite.
const ALL_SUITES_KEYWORDS: [&str; 10] =
    ["DEFAULT", "ALL", "HIGH", "ECDHE", "EECDH", "ECDH", "kECDHE", "kEECDH", "AEAD", "TLSv1.2"];

/// Other keywords, each with the part of a TLS 1.2 suite name that it selects.
const KEYWORDS: [(&str, &str); 8] = [
    ("AES", "-AES"),
    ("AES128", "-AES128-"),
    ("AES256", "-AES256-"),
    ("AESGCM", "-GCM-"),
    ("CHACHA20", "-CHACHA20-"),
    ("ECDSA", "-ECDSA-"),
    ("aECDSA", "-ECDSA-"),
    ("aRSA", "-RSA-"),
];

/// Whether an entry of a cipher list selects a suite. Keywords joined by `+` must all apply.
fn selects(entry: &str, suite: &str) -> bool {
    let applies = |word: &str| {
        ALL_SUITES_KEYWORDS.contains(&word)
            || KEYWORDS.iter().any(|(keyword, part)| *keyword == word && suite.contains(part))
    };
    entry == suite || entry.split('+').all(applies)
}

impl TlsRules {}

impl Versions {
    /// Parses `tls-protocols`, such as `TLSv1.2 TLSv1.3`. An empty string allows both. Older versions may be
    /// listed beside these, but are never used.
    pub(crate) fn parse(text: &str) -> Result<Versions, String> {
        let words: Vec<String> = text.split_whitespace().map(str::to_ascii_lowercase).collect();
        let has = |name: &str| words.iter().any(|word| word == name);
        let is_accepted = |word: &str| match word {
            "tlsv1.2" | "tlsv1.3" => true,
            word => Versions::names_obsolete(word) && (has("tlsv1.2") || has("tlsv1.3")),
        };
        if let Some(other) = words.iter().find(|word| !is_accepted(word)) {
            return Err(format!("'{other}' is not supported; use TLSv1.2, TLSv1.3 or both"));
        }
        Ok(match (has("tlsv1.2"), has("tlsv1.3")) {
            (true, false) => Versions::Older,
            (false, true) => Versions::Newest,
            _ => Versions::All,
        })
    }

    /// Whether a value of `tls-protocols` lists a version before 1.2.
    pub(crate) fn names_obsolete(text: &str) -> bool {
        text.split_whitespace()
            .any(|word| ["tlsv1", "tlsv1.1"].iter().any(|old| old.eq_ignore_ascii_case(word)))
    }
}

/// Parses `tls-ciphers`, the TLS 1.2 suites.
pub(crate) fn parse_tls12_suites(text: &str) -> Result<Suites, String> {
    suites(text, &TLS12_SUITES)
}

/// Parses `tls-ciphersuites`, the TLS 1.3 suites.
pub(crate) fn parse_tls13_suites(text: &str) -> Result<Suites, String> {
    suites(text, &TLS13_SUITES)
}

/// Parses a cipher list as OpenSSL does. Unknown names are ignored because lists are written for many OpenSSL
/// versions. A list that selects no suite is an error.
fn suites(text: &str, known: &[(&'static str, &'static str)]) -> Result<Suites, String> {
    let mut chosen: Vec<&'static str> = Vec::new();
    let words = || text.split([':', ',', ' ', ';']).filter(|word| !word.is_empty());
    if words().next().is_none() {
        return Ok(Suites::All);
    }
    let mut banned: Vec<&str> = Vec::new();
    for word in words() {
        if let Some(name) = word.strip_prefix(['!', '-']) {
            chosen.retain(|suite| !known.iter().any(|(own, id)| id == suite && selects(name, own)));
            if word.starts_with('!') {
                banned.push(name);
            }
            continue;
        }
        let fits = |name: &str| selects(word, name) && !banned.iter().any(|entry| selects(entry, name));
        for (_, suite) in known.iter().filter(|(name, _)| fits(name)) {
            if !chosen.contains(suite) {
                chosen.push(suite);
            }
        }
    }
    if chosen.is_empty() {
        let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
        return Err(format!("none of these cipher suites is supported; choose from {}", names.join(":")));
    }
    Ok(Suites::These(chosen))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_supported_versions_are_accepted() {
        assert_eq!(Versions::parse(""), Ok(Versions::All));
        assert_eq!(Versions::parse("TLSv1.3 tlsv1.2"), Ok(Versions::All));
        assert_eq!(Versions::parse("TLSv1.2"), Ok(Versions::Older));
        assert_eq!(Versions::parse("TLSv1.1 TLSv1.2"), Ok(Versions::Older));
        assert!(Versions::parse("TLSv1.1").unwrap_err().contains("'tlsv1.1' is not supported"));
    }

    #[test]
    fn lists_of_suites_are_read_as_openssl_reads_them() {
        let these = |names: &[&'static str]| Ok(Suites::These(names.to_vec()));
        assert_eq!(parse_tls12_suites(""), Ok(Suites::All));
        assert_eq!(
            parse_tls12_suites("DHE-RSA-AES256-SHA:ECDHE-RSA-AES128-GCM-SHA256"),
            these(&["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"])
        );
        let Ok(Suites::These(most)) = parse_tls12_suites("DEFAULT:!MEDIUM:!ECDHE-RSA-AES128-GCM-SHA256")
        else {
            panic!("a list");
        };
        assert_eq!(most.len(), 5);
        assert_eq!(
            parse_tls12_suites("EECDH+AESGCM+aRSA:EDH+AESGCM:!AES128"),
            these(&["TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"])
        );
        assert!(parse_tls12_suites("AES128-SHA").unwrap_err().contains("choose from ECDHE-ECDSA"));
        assert_eq!(
            parse_tls13_suites("TLS_CHACHA20_POLY1305_SHA256"),
            these(&["TLS13_CHACHA20_POLY1305_SHA256"])
        );
    }
}
