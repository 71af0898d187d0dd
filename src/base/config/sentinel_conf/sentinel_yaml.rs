//! Generates readable `sentinel.yaml` text from a parsed `sentinel.conf`.
//!
//! If the file omits a setting whose Redis default differs from ours, the Redis default is written
//! explicitly.

use super::{ConfParser, Fleet, Import, LOG_DIR_PREFIX};
use crate::base::config::bind::Bind;
use crate::base::config::renames::Renames;
use crate::base::model::NodeId;

impl ConfParser {
    pub(super) fn write(self, fleet: &Fleet, id: Option<NodeId>, port: &str) -> Import {
        let (mut out, mut defaults) = (String::new(), Vec::new());
        let mut line = |text: String| {
            out.push_str(&text);
            out.push('\n');
        };
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        line("# Fleet members and the id of this sentinel.".into());
        if let Some(id) = id {
            line(format!("id: {id}"));
        }
        if let Some(expect) = fleet.bootstrap_expect {
            line(format!("bootstrap-expect: {expect}"));
        }
        if !fleet.peers.is_empty() {
            line("peers:".into());
            for (id, address) in &fleet.peers {
                line(format!("  - {{ id: {id}, address: {} }}", quoted(&address.to_string())));
            }
        }
        if !fleet.join.is_empty() {
            let join: Vec<String> = fleet.join.iter().map(|address| quoted(&address.to_string())).collect();
            line(format!("join: [{}]", join.join(", ")));
        }
        line("\n# Listen addresses. Redis Sentinel has protected-mode off unless it is set.".into());
        let bind: Vec<String> =
            self.bind.unwrap_or_else(Bind::everywhere).0.iter().map(|host| quoted(host)).collect();
        line(format!("bind: [{}]", bind.join(", ")));
        line(format!("port: {port}"));
        line(format!("protected-mode: {}", if self.protected { "yes" } else { "no" }));
        line("\n# Directory of the Raft log; each sentinel needs its own.".into());
        let dir = self.dir.as_deref().unwrap_or(".").trim_end_matches('/');
        // Without an ID, the port distinguishes sentinels on the same machine.
        let own = id.map_or_else(|| format!("port-{port}"), |id| id.to_string());
        line(format!("dir: {}", quoted(&format!("{dir}/{LOG_DIR_PREFIX}{own}"))));
        // Redis defaults these to no and Vedette to yes, so write the Redis default if the file omits them.
        for key in ["resolve-hostnames", "announce-hostnames"] {
            if !self.keys.iter().any(|(known, _)| *known == key) {
                line(format!("{key}: no"));
                defaults.push(key.to_owned());
            }
        }
        for (key, value) in &self.keys {
            let plain = value.bytes().all(|b| b.is_ascii_digit()) || value == "yes" || value == "no";
            line(format!("{key}: {}", if plain { value.clone() } else { quoted(value) }));
        }
        if !self.users.is_empty() {
            line("\n# Passwords are stored as SHA-256 hashes, as in ACL LIST.\nusers:".into());
        }
        for user in &self.users {
            line(format!("  - {}", quoted(user)));
        }
        line(if self.groups.is_empty() { "\nmasters: []".into() } else { "\nmasters:".to_owned() });
        for (index, (name, group)) in self.groups.iter().enumerate() {
            let Some(address) = &group.address else { continue };
            line(format!("  - name: {}", quoted(name)));
            line(format!("    address: {}", quoted(&address.to_string())));
            if !group.replicas.is_empty() {
                let known: Vec<String> =
                    group.replicas.iter().map(|(_, address)| quoted(&address.to_string())).collect();
                line(format!("    replicas: [{}]", known.join(", ")));
            }
            line(format!("    quorum: {}", group.quorum));
            // Omitted settings get the Redis defaults. If a directive is repeated, the last one wins.
            for (key, default) in [
                ("down-after-milliseconds", "30000"),
                ("failover-timeout", "180000"),
                ("parallel-syncs", "1"),
            ] {
                let setting = group.keys.iter().rev().find(|(known, _)| *known == key);
                line(format!("    {key}: {}", setting.map_or(default, |(_, value)| value.as_str())));
                defaults.extend(setting.is_none().then(|| format!("masters[{index}].{key}")));
            }
            let reboot =
                group.keys.iter().rev().find(|(known, _)| *known == "master-reboot-down-after-period");
            if let Some((key, value)) = reboot {
                line(format!("    {key}: {value}"));
            }
            if group.renames != Renames::default() {
                let text = serde_json::to_string(&group.renames).unwrap_or_default();
                line(format!("    rename-commands: {text}"));
            }
            for key in ["notification-script", "client-reconfig-script"] {
                if let Some((_, value)) = group.keys.iter().rev().find(|(known, _)| *known == key) {
                    line(format!("    {key}: {}", quoted(value)));
                }
            }
        }
        Import {
            yaml: out,
            secrets: self.secrets,
            left_out: self.left_out,
            notes: self.notes,
            places: self.places,
            known_sentinels: self.known_sentinels,
            defaults,
        }
    }
}
