//! Compares the settings that each sentinel takes from its own file.
//!
//! Sentinels exchange a digest of each setting when they connect. The message also carries the state of a rotation,
//! and is repeated when that changes. The digests stay in memory: the status shows only which sentinels agree.

use super::peer::PeerMessage;
use crate::base::config::hooks::{HookConfig, HookKind, HooksConfig};
use crate::base::config::sentinel::SentinelConfig;
use crate::base::config::webhook::{WebhookConfig, without_login};
use crate::base::model::NodeId;
use crate::base::model::rotation::RotationState;
use crate::base::model::settings::{LocalSetting, SentinelDifference};
use crate::base::stdx::digest::portable_digest;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The first word of the message. It travels as a forwarded command.
const COMMAND: &[u8] = b"LOCAL-SETTINGS";
/// This and the next limit keep the message within those of the peer codec.
const SETTINGS_MAX: usize = 8192;
const WORD_BYTES: usize = 32 * 1024;
const NAME_BYTES_MAX: usize = 256;
const DIFFERENCES_MAX: usize = 20;

/// A digest of each setting, by its kind and name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LocalSettings {
    digests: BTreeMap<(LocalSetting, String), u32>,
    pub(crate) rotation: RotationState,
}

impl LocalSettings {
    pub(crate) fn new(config: &SentinelConfig) -> Self {
        let mut settings = LocalSettings::default();
        for webhook in &config.webhooks {
            settings.add(LocalSetting::Webhook, webhook.name.clone(), &webhook_definition(webhook));
        }
        settings.add_hooks("", &config.hooks);
        for group in &config.masters {
            settings.add_hooks(&format!("{} ", group.name), &group.hooks);
            for (key, path) in [
                ("notification-script", &group.notification_script),
                ("client-reconfig-script", &group.client_reconfig_script),
            ] {
                if path.is_some() {
                    settings.add(LocalSetting::Script, format!("{} {key}", group.name), &Value::Null);
                }
            }
        }
        for drill in &config.drills {
            settings.add(LocalSetting::Drill, drill.name.clone(), &json!(drill));
        }
        for entry in &config.verify {
            settings.add(LocalSetting::Verify, entry.name.clone(), &json!(entry));
        }
        settings
    }

    fn add_hooks(&mut self, prefix: &str, hooks: &HooksConfig) {
        for kind in HookKind::ALL {
            if let Some(hook) = hooks.get(kind) {
                self.add(LocalSetting::Hook, format!("{prefix}{}", kind.name()), &hook_definition(hook));
            }
        }
    }

    fn add(&mut self, setting: LocalSetting, name: String, definition: &Value) {
        if self.digests.len() < SETTINGS_MAX {
            let digest = portable_digest(&definition.to_string());
            // A group may have several verify schedules, in any order.
            let sum = self.digests.entry((setting, name)).or_default();
            *sum = sum.wrapping_add(digest);
        }
    }

    pub(crate) fn message(&self) -> PeerMessage {
        let entries = self.digests.iter().map(|((setting, name), digest)| json!([setting, name, digest]));
        let text = Value::Array(entries.chain([json!({ "rotation": self.rotation })]).collect()).to_string();
        let words = std::iter::once(COMMAND).chain(text.as_bytes().chunks(WORD_BYTES));
        PeerMessage::Forward { id: 0, argv: words.map(<[u8]>::to_vec).collect() }
    }

    /// Reads the words of [`Self::message`]. Skips kinds of settings that only a later release knows.
    pub(crate) fn parse(argv: &[Vec<u8>]) -> Option<Self> {
        let (_, words) = argv.split_first().filter(|(first, _)| first.as_slice() == COMMAND)?;
        let entries: Vec<Value> = serde_json::from_slice(&words.concat()).ok()?;
        let rotation: Option<RotationState> =
            entries.iter().find_map(|entry| serde_json::from_value(entry.get("rotation")?.clone()).ok());
        let digests = entries.into_iter().take(SETTINGS_MAX).filter_map(|entry| {
            let (setting, name, digest): (LocalSetting, String, u32) = serde_json::from_value(entry).ok()?;
            // Names are printed on terminals.
            let is_printable = name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control);
            is_printable.then_some(((setting, name), digest))
        });
        Some(LocalSettings { digests: digests.collect(), rotation: rotation.unwrap_or_default() })
    }
}

/// The settings that these sentinels do not all have with the same definition.
pub(super) fn differences(sentinels: &BTreeMap<NodeId, LocalSettings>) -> Vec<SentinelDifference> {
    // This runs for every status, and usually all are equal.
    if sentinels.values().zip(sentinels.values().skip(1)).all(|(one, next)| one.digests == next.digests) {
        return Vec::new();
    }
    let keys: BTreeSet<_> = sentinels.values().flat_map(|settings| settings.digests.keys()).collect();
    let differing = keys.into_iter().filter_map(|key| {
        let mut by_digest: BTreeMap<Option<u32>, Vec<NodeId>> = BTreeMap::new();
        for (id, settings) in sentinels {
            by_digest.entry(settings.digests.get(key).copied()).or_default().push(*id);
        }
        if by_digest.len() == 1 {
            return None;
        }
        let missing = by_digest.remove(&None).unwrap_or_default();
        let mut variants: Vec<Vec<NodeId>> = by_digest.into_values().collect();
        variants.sort();
        Some(SentinelDifference { setting: key.0, name: key.1.clone(), variants, missing })
    });
    differing.take(DIFFERENCES_MAX).collect()
}

/// Omits what may differ by host: paths, the proxy, the CAs and credentials. The contents of files are omitted too,
/// because they change without a restart. The readiness table compares those of `url-file`.
fn webhook_definition(webhook: &WebhookConfig) -> Value {
    let headers = webhook.headers.keys().chain(webhook.header_files.keys());
    json!([
        without_login(&webhook.url),
        webhook.format,
        webhook.events.iter().collect::<BTreeSet<_>>(),
        webhook.severity,
        webhook.groups.iter().collect::<BTreeSet<_>>(),
        webhook.secret_file.is_some(),
        webhook.chat,
        webhook.template,
        headers.map(|name| name.to_ascii_lowercase()).collect::<BTreeSet<_>>(),
        webhook.heartbeat_seconds,
    ])
}

/// Omits the path of a program, which may differ by host.
fn hook_definition(hook: &HookConfig) -> Value {
    json!([hook.url.as_deref().map(without_login), hook.deadline_milliseconds, hook.on_error, hook.forced])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::fleet::peer::codec;

    const PAGER: &str = "webhooks: [{ name: pager, url: 'https://ops:one@pager.example/token' }]";

    /// The settings of a file with these lines, as a peer receives them.
    fn received(lines: &str) -> LocalSettings {
        let config: SentinelConfig = serde_yaml::from_str(&format!("dir: /data\n{lines}")).unwrap();
        round_trip(&LocalSettings::new(&config))
    }

    fn round_trip(settings: &LocalSettings) -> LocalSettings {
        let bytes = codec::encode(&settings.message());
        assert!(!String::from_utf8_lossy(&bytes).contains("token"));
        let Ok(PeerMessage::Forward { argv, .. }) = codec::decode(&bytes) else { panic!("not decoded") };
        LocalSettings::parse(&argv).unwrap()
    }

    fn sentences(files: &[&str]) -> Vec<String> {
        let sentinels: BTreeMap<NodeId, _> = (1..).zip(files.iter().map(|lines| received(lines))).collect();
        differences(&sentinels).iter().map(SentinelDifference::sentence).collect()
    }

    /// Other digests would report equal files as different during an upgrade.
    #[test]
    fn digests_equal_those_of_release_0_3_0() {
        let lines = "webhooks: [{ name: pager, url: 'http://127.0.0.1:4399/hook', events: ['+shared-state'] }]\n\
                     hooks: { pre-failover: { program: /bin/true } }\n\
                     drills: [{ name: weekly, group: orders, scenario: planned, schedule: '0 3 * * 1' }]\n\
                     verify: [{ name: orders, schedule: '0 4 * * *' }]";
        let released = include_bytes!("../../../tests/released/5c745eb9/peer-local-settings.bin");
        let Ok(PeerMessage::Forward { argv, .. }) = codec::decode(released) else { panic!("not decoded") };
        assert_eq!(LocalSettings::parse(&argv).unwrap().digests, received(lines).digests);
    }

    #[test]
    fn missing_and_differing_settings_are_named_with_their_sentinels() {
        assert_eq!(sentences(&[PAGER, PAGER, ""]), ["The webhook pager is missing on sentinel 3."]);
        assert_eq!(
            sentences(&[PAGER, &PAGER.replace("token", "other"), PAGER, ""]),
            [
                "The webhook pager differs between sentinels 1, 3 and sentinel 2, and is missing on sentinel 4."
            ]
        );
        let all = "hooks: { pre-failover: { program: /a } }\n\
                   masters: [{ name: m, address: 'h:1', notification-script: /b }]\n\
                   drills: [{ name: weekly, group: m, scenario: planned, schedule: '0 3 * * 1' }]\n\
                   verify: [{ name: m, schedule: '0 4 * * *' }]";
        let expected =
            ["hook pre-failover", "script m notification-script", "drill weekly", "verify schedule m"];
        assert_eq!(sentences(&[all, ""]), expected.map(|it| format!("The {it} is missing on sentinel 2.")));
    }

    #[test]
    fn paths_proxies_and_credentials_may_differ_by_host() {
        let file = |host: &str| {
            format!(
                "hooks: {{ on-failure: {{ program: /{host}/hook }} }}\n\
                 webhooks: [{{ name: pager, url: 'https://ops:{host}@pager.example/token', ca-file: /{host}/ca, \
                 secret-file: /{host}/secret, proxy: 'http://{host}:3128', headers: {{ X-Key: {host} }} }}]"
            )
        };
        assert!(sentences(&[&file("a"), &file("b")]).is_empty());
    }

    #[test]
    fn the_largest_report_fits_into_a_message() {
        let mut settings = LocalSettings::default();
        for number in 0..=SETTINGS_MAX {
            settings.add(LocalSetting::Hook, format!("{number:0>160}"), &Value::Null);
        }
        assert_eq!(round_trip(&settings), settings);
    }

    #[test]
    fn other_commands_and_unknown_kinds_are_skipped() {
        assert_eq!(LocalSettings::parse(&[b"FAILOVER".to_vec(), b"[]".to_vec()]), None);
        let newer = [COMMAND.to_vec(), br#"[["newer","a",1]]"#.to_vec()];
        assert_eq!(LocalSettings::parse(&newer), Some(LocalSettings::default()));
    }
}
