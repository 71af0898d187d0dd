//! Validation of `bootstrap-expect`: the keys it requires and the keys it conflicts with.

use super::ConfigError;
use super::sentinel::SentinelConfig;

/// Maximum number of voters in a bootstrapped fleet.
const EXPECT_MAX: usize = 32;

impl SentinelConfig {
    /// Whether this sentinel bootstraps the fleet by discovery, which then determines `peers` and `id`.
    pub(crate) fn founds(&self) -> bool {
        self.bootstrap_expect.is_some() && !self.joins()
    }
}

pub(super) fn validate(config: &SentinelConfig, errors: &mut Vec<ConfigError>) {
    let Some(expect) = config.bootstrap_expect.filter(|_| config.founds()) else { return };
    let mut refuse = |message: String| errors.push(ConfigError::key("bootstrap-expect", message));
    if !(2..=EXPECT_MAX).contains(&expect) {
        refuse(format!(
            "{expect} is out of range; give the total number of sentinels, 2 to {EXPECT_MAX} (usually 3)"
        ));
    }
    if !config.peers.is_empty() {
        refuse(
            "conflicts with `peers`, which already lists the initial members; keep only one of the two"
                .to_owned(),
        );
    } else if config.id != 0 {
        refuse(
            "ids are assigned during bootstrap; remove `id`, or add `join` to join an existing fleet"
                .to_owned(),
        );
    }
    if config.masters.is_empty() {
        refuse(
            "sentinels discover each other through their masters, but none is configured; add `masters`, \
             or use `peers`"
                .to_owned(),
        );
    }
    if config.cluster_secret_file.is_none()
        && let Some(remote) = config.masters.iter().find(|master| !master.address.is_loopback())
    {
        errors.push(ConfigError::key(
            "cluster-secret-file",
            format!(
                "the master {} is not on loopback, so sentinels may be remote and must authenticate each \
                 other; name a file with the same secret on every sentinel",
                remote.address
            ),
        ));
    }
}

#[cfg(test)]
mod tests {
    use crate::base::config::sentinel::parse;

    fn error_text(text: &str) -> String {
        let errors = parse(text).err().unwrap_or_default();
        errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn bootstrap_expect_replaces_only_id_and_peers() {
        let masters = "masters: [{ name: m, address: \"127.0.0.1:6379\" }]\n";
        let config = parse(&format!("dir: /x\nbootstrap-expect: 3\n{masters}")).unwrap();
        assert!(config.founds() && config.id == 0);
        for (text, expected) in [
            ("bootstrap-expect: 1\n", "1 is out of range"),
            ("bootstrap-expect: 3\nid: 2\n", "remove `id`"),
            ("bootstrap-expect: 3\npeers: [{ id: 1, address: \"127.0.0.1:1\" }]\n", "one of the two"),
        ] {
            let output = error_text(&format!("dir: /x\n{text}{masters}"));
            assert!(output.contains(expected), "{text}: {output}");
        }
        assert!(
            error_text("dir: /x\nbootstrap-expect: 3\n")
                .contains("discover each other through their masters")
        );
        let remote = masters.replace("127.0.0.1", "10.0.0.1");
        assert!(
            error_text(&format!("dir: /x\nbootstrap-expect: 3\n{remote}")).contains("cluster-secret-file")
        );
        let quorum = masters.replace("m,", "m, quorum: 4,");
        assert!(error_text(&format!("dir: /x\nbootstrap-expect: 3\n{quorum}")).contains("never be reached"));
        let joins =
            parse(&format!("id: 4\ndir: /x\nbootstrap-expect: 3\njoin: [\"127.0.0.1:1\"]\n{masters}"));
        assert!(!joins.unwrap().founds(), "a sentinel added later joins with the same file");
    }
}
