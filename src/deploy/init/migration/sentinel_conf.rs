//! Turns an old `sentinel.conf` into the settings of the sentinels. It starts from the result of `vedette import`, and
//! takes one key after another out of it. Whatever remains is reported.

use super::BY_HAND;
use super::bind::Listeners;
use super::logins::{GroupLogin, Logins};
use super::users::{self, DefaultLogin, Users};
use crate::base::config::Secret;
use crate::base::config::bind::Bind;
use crate::base::config::edit::{ConfigText, Setting, Syntax};
use crate::base::config::sentinel_conf::{Import, NO_BIND};
use crate::base::config::yaml::nested;
use crate::base::config::{sentinel, yes_no};
use crate::base::model::Address;
use crate::client::Failure;
use crate::client::fleet::list;
use crate::deploy::config_files::{import, placeholder_fleet};
use crate::deploy::init::choices::Choices;
use crate::deploy::init::edits::{HOST_TIMEOUT, scalar_text, strings};
use crate::deploy::init::layout::HTTP_PORT;
use crate::deploy::init::topology::PlannedHost;
use crate::deploy::secret::read_password;
use serde_yaml::{Mapping, Value};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

const TLS_RULES: [&str; 4] =
    ["tls-protocols", "tls-ciphers", "tls-ciphersuites", "tls-prefer-server-ciphers"];
const LEFT_OUT: [(&[&str], &str); 5] = [
    (&["dir"], "the Raft log is in /var/lib/vedette"),
    (&["protected-mode"], "clients need a password unless you pass --open-lookups"),
    (&["announce-ip", "announce-port"], "each sentinel announces its name in --hosts"),
    (
        &["resolve-hostnames", "announce-hostnames"],
        "host names are always resolved, and announced as written",
    ),
    (&["sentinel-user", "sentinel-pass"], "the sentinels authenticate each other with the cluster secret"),
];

pub(super) struct SentinelConf {
    pub(super) path: PathBuf,
    import: Import,
    /// The keys of `import.yaml` that have not been taken yet.
    keys: Mapping,
    pub(super) groups: Vec<Group>,
}

#[derive(Clone)]
pub(super) struct Group {
    pub(super) name: String,
    /// The master comes first. If it has changed since, the sentinels find the current one among the others.
    pub(super) servers: Vec<Address>,
    pub(super) login: Option<GroupLogin>,
    settings: Mapping,
}

/// How the file of each sentinel differs from that of a new fleet.
pub(super) struct SentinelFile {
    pub(super) port: u16,
    /// The default user's password, if it had one.
    pub(super) password: Option<Secret>,
    pub(super) settings: Vec<Setting<'static>>,
    pub(super) users: Vec<String>,
    listeners: Listeners,
    /// The fleet's own group comes first.
    groups: Vec<Mapping>,
}

impl SentinelConf {
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let import = import::convert(path, &placeholder_fleet())?;
        let invalid = || Failure::new(format!("{} could not be converted", path.display()));
        let mut keys: Mapping = serde_yaml::from_str(&import.yaml).map_err(|_| invalid())?;
        let group = |settings: Mapping| {
            let name = scalar_text(settings.get("name")?)?;
            let replicas = settings.get("replicas").map(strings).unwrap_or_default();
            let addresses = std::iter::once(scalar_text(settings.get("address")?)?).chain(replicas);
            let servers = addresses.map(|text| text.parse().ok()).collect::<Option<_>>()?;
            Some(Group { login: import.secrets.masters.get(&name).cloned(), name, servers, settings })
        };
        let masters = keys.shift_remove("masters").unwrap_or_default();
        let masters: Vec<Mapping> = serde_yaml::from_value(masters).map_err(|_| invalid())?;
        let groups = masters.into_iter().map(group).collect::<Option<_>>().ok_or_else(invalid)?;
        Ok(SentinelConf { path: path.to_owned(), import, keys, groups })
    }

    /// The group of the server that has `port`.
    pub(super) fn find_group(&self, name: Option<&str>, port: u16) -> Result<Group, Failure> {
        let (file, names) = (self.path.display(), list(self.groups.iter().map(|group| group.name.as_str())));
        let named = Vec::from_iter(self.groups.iter().filter(|it| name.is_none_or(|name| it.name == name)));
        let fitting = named.iter().filter(|group| group.servers.iter().any(|server| server.port == port));
        Err(Failure::usage(match Vec::from_iter(fitting)[..] {
            [group] => return Ok((*group).clone()),
            _ if self.groups.is_empty() => {
                format!("{file} has no `sentinel monitor` line; name the file in use")
            }
            _ if named.is_empty() => format!("{file} does not monitor the group of --name (groups: {names})"),
            [] => format!(
                "the file of --from-redis has the port {port}, but {file} knows no such server of {}; name the \
                 redis.conf of one of its servers",
                name.unwrap_or(&names)
            ),
            _ => format!("{file} monitors {names}; add --name with the group that --from-redis belongs to"),
        }))
    }

    pub(super) fn has_line(&self, key: &str) -> bool {
        self.import.places.contains_key(key)
    }

    pub(super) fn take(&mut self, key: &str) -> Option<String> {
        scalar_text(&self.keys.shift_remove(key)?)
    }

    pub(super) fn take_switch(&mut self, key: &str) -> bool {
        self.take(key).and_then(|value| yes_no::parse(&value)) == Some(true)
    }

    pub(super) fn leave_out(&mut self, key: &str, reason: &str) {
        if let Some(place) = self.import.places.get(key) {
            self.import.left_out.push(format!("{place}: {key}: {reason}"));
        }
    }

    fn refusal(&self, message: &str) -> Failure {
        Failure::usage(format!("{}: {message}", self.path.display()))
    }

    /// `given` is the password of `--sentinel-password-file`.
    pub(super) fn convert(
        &mut self,
        choices: &Choices,
        hosts: &[PlannedHost],
        logins: &mut Logins,
        given: Option<&Secret>,
    ) -> Result<SentinelFile, Failure> {
        let (users, password) = self.take_users(choices, given)?;
        let needs_login = users.login() != DefaultLogin::Open || !users.named.is_empty();
        let (port, mut settings) = self.take_ports(choices.tls, needs_login)?;
        let bind = Bind(self.keys.shift_remove("bind").as_ref().map(strings).unwrap_or_default());
        let listeners = Listeners::new(&bind, hosts).map_err(|why| self.refusal(why))?;
        if let Some(reason) = listeners.reason() {
            self.leave_out("bind", &reason);
        }
        let mut kept = vec!["deny-scripts-reconfig"];
        kept.extend(TLS_RULES.into_iter().filter(|_| choices.tls));
        if hosts.iter().any(|host| host.host.as_str().parse::<IpAddr>().is_err()) {
            kept.push("announce-hostnames");
        }
        settings.extend(kept.into_iter().filter_map(|key| Some((key, Some(self.take(key)?)))));
        // The top-level password is sent to every group that has none of its own.
        let has_shared_login =
            logins.kind == DefaultLogin::Password && self.groups.iter().all(|group| group.login.is_some());
        settings.extend((!has_shared_login).then_some(("auth-pass-file", None)));
        let mut groups = Vec::from_iter(&self.groups);
        groups.sort_by_key(|group| group.name != choices.name);
        let groups = groups.into_iter().map(|group| group.with_login(logins, has_shared_login)).collect();
        Ok(SentinelFile { port, password, settings, users: users.named, listeners, groups })
    }

    fn take_users(
        &mut self,
        choices: &Choices,
        given: Option<&Secret>,
    ) -> Result<(Users, Option<Secret>), Failure> {
        let from_file =
            self.take("requirepass-file").map(|file| read_password(Path::new(&file))).transpose()?;
        let requirepass = from_file.or_else(|| self.import.secrets.requirepass.clone());
        let definitions = self.keys.shift_remove("users").as_ref().map(strings).unwrap_or_default();
        let definitions = Vec::from_iter(definitions.iter().map(String::as_str));
        let aclfile = self.take("aclfile").map(PathBuf::from);
        let users = Users::read(&self.path, &definitions, aclfile.as_deref(), requirepass.as_ref())?;
        let password = match users.login() {
            DefaultLogin::Open if !choices.open_lookups => {
                return Err(self.refusal(
                    "this sentinel needs no password, so the applications may send none. Add --open-lookups, which \
                     lets them look up servers as before; every other command will need a password",
                ));
            }
            DefaultLogin::Open => given.or(requirepass.as_ref()),
            DefaultLogin::Refused => given,
            DefaultLogin::Password if !users.is_default_plain() => {
                return Err(self.refusal(&format!(
                    "the default user has limited rights or several passwords, but in the fleet it has all rights and \
                     one password; move the applications to a named user and turn it off, or {BY_HAND}"
                )));
            }
            DefaultLogin::Password => {
                let known = [requirepass.as_ref(), self.import.secrets.sentinel_pass.as_ref()];
                let found = if given.is_some() { users.password(&[given]) } else { users.password(&known) };
                let remedy = "the default user's password is unknown; pass the one in use with --sentinel-password-file";
                Some(found.ok_or_else(|| self.refusal(remedy))?)
            }
        };
        let password = password.cloned();
        if users.default_line.is_some() && users.login() != DefaultLogin::Password {
            self.import
                .left_out
                .push("user default: it gets all rights, and secrets/sentinel.pass".to_owned());
        }
        Ok((users, password))
    }

    /// Returns the port that the sentinels use among themselves, and the settings for the applications' connections.
    fn take_ports(&mut self, tls: bool, needs_login: bool) -> Result<(u16, Vec<Setting<'static>>), Failure> {
        let [plain, secure] =
            ["port", "tls-port"].map(|key| self.take(key)?.parse::<u16>().ok().filter(|port| *port != 0));
        if [plain, secure].contains(&Some(HTTP_PORT)) {
            return Err(self.refusal(&format!("the fleet needs the port {HTTP_PORT} for HTTP; {BY_HAND}")));
        }
        let mut settings = Vec::new();
        match (tls, secure) {
            (false, None) => {}
            (false, Some(_)) => {
                return Err(self.refusal(&format!(
                    "the sentinel has a tls-port, but reaches the servers without TLS; set tls-replication, or {BY_HAND}"
                )));
            }
            // --open-lookups admits plaintext only without a login.
            (true, None) => {
                settings.extend(needs_login.then(|| ("tls-allow-plaintext", Some("yes".to_owned()))))
            }
            (true, Some(_)) => {
                let auth_clients = self.take("tls-auth-clients").unwrap_or_else(|| "yes".to_owned());
                settings.push(("tls-auth-clients", Some(auth_clients)));
                settings.push(("port", Some(plain.unwrap_or(0).to_string())));
            }
        }
        Ok((secure.or(plain).ok_or_else(|| self.refusal("the sentinel has no port"))?, settings))
    }

    /// The lines that are left out, and the notes on those that are kept.
    pub(super) fn report(mut self, hosts: &[PlannedHost]) -> (Vec<String>, Vec<String>) {
        let remaining = self.keys.keys().filter_map(scalar_text).chain(["sentinel-pass".to_owned()]);
        for key in Vec::from_iter(remaining) {
            let reason = LEFT_OUT.iter().find(|(keys, _)| keys.contains(&key.as_str()));
            self.leave_out(&key, reason.map_or("has no effect in this fleet", |(_, reason)| *reason));
        }
        let (file, Import { left_out, mut notes, known_sentinels, .. }) = (self.path.display(), self.import);
        notes.retain(|note| note != NO_BIND);
        let is_listed = |address: &&Address| hosts.iter().any(|host| host.host.as_str() == address.host);
        notes.extend(known_sentinels.iter().filter(|address| !is_listed(address)).map(|address| {
            format!(
                "the sentinel {address} is not in --hosts or --witness; add its host, or stop it for good"
            )
        }));
        // `import` leaves this line out for its placeholder peers, but here it is kept.
        let left_out = left_out.iter().filter(|line| !line.starts_with("tls-replication:"));
        (
            left_out.map(|line| format!("{file}: left out: {line}")).collect(),
            notes.iter().map(|line| format!("{file}: {line}")).collect(),
        )
    }
}

impl Group {
    fn with_login(&self, logins: &mut Logins, has_shared_login: bool) -> Mapping {
        let mut settings = self.settings.clone();
        if let Some((user, password)) = &self.login
            && !(has_shared_login && user.is_none() && logins.data_password.as_ref() == Some(password))
        {
            settings.extend(user.as_deref().map(|user| ("auth-user".into(), user.into())));
            let file = logins.file(&format!("group-{}.pass", self.name), password);
            settings.insert("auth-pass-file".into(), file.into());
        }
        settings
    }
}

impl SentinelFile {
    /// Edits the file that a new fleet would have on `host`.
    pub(super) fn apply(&self, template: String, host: &str) -> Result<String, String> {
        let yaml: Value = serde_yaml::from_str(&template).map_err(|error| error.to_string())?;
        let mut config = ConfigText::new(Syntax::Yaml, template);
        for setting in self.settings.iter().cloned().chain([("bind", Some(self.listeners.on(host)))]) {
            config = config.with(&[setting])?;
        }
        let mut users = strings(&yaml["users"]);
        users.retain(|new| self.users.iter().all(|old| users::name_of(old) != users::name_of(new)));
        users.extend_from_slice(&self.users);
        let mut groups = self.groups.clone();
        if let (Some(own), Some(defaults)) = (groups.first_mut(), yaml["masters"][0].as_mapping()) {
            // A stock master has no lease, so it would go on accepting writes after the short host timeout.
            let applies = |key: &Value| !matches!(key.as_str(), Some(HOST_TIMEOUT | "replicas"));
            for (key, value) in defaults.iter().filter(|(key, _)| applies(key)) {
                own.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
        let text = nested::set_list(config.text(), "users", &users)?;
        let text = nested::set(&text, "masters", &groups.into_iter().collect())?;
        match sentinel::parse(&text) {
            Ok(_) => Ok(text),
            Err(errors) => {
                Err(Vec::from_iter(errors.iter().map(|it| format!("{}: {}", it.key, it.message))).join("; "))
            }
        }
    }
}
