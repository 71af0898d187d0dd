//! Combines the two old files into the changes that a migration makes to the files of a new fleet.

use super::BY_HAND;
use super::logins::{self, Logins};
use super::redis_conf::{RedisConf, ServerFile};
use super::sentinel_conf::{Group, SentinelConf, SentinelFile};
use super::tls::Certificates;
use super::users::{self, DefaultLogin};
use crate::base::config::Secret;
use crate::base::config::edit::{ConfigText, Setting, Syntax};
use crate::base::config::tls::VerifyName;
use crate::base::model::Address;
use crate::client::Failure;
use crate::deploy::app_user;
use crate::deploy::init::choices::{Choices, Migration};
use crate::deploy::init::passwords::{DATA, Passwords, SENTINEL};
use crate::deploy::init::topology::PlannedHost;
use crate::deploy::init::{InitOptions, parse_name};
use std::path::Path;

#[derive(Default)]
pub(in crate::deploy::init) struct Conversion {
    /// The old servers of the fleet's group, the master first.
    pub(in crate::deploy::init) servers: Vec<Address>,
    /// Further files for each host's folder, with their paths in it.
    pub(in crate::deploy::init) files: Vec<(String, String)>,
    /// The files under `secrets/` whose passwords nothing would accept.
    pub(in crate::deploy::init) unused_passwords: Vec<&'static str>,
    pub(in crate::deploy::init) left_out: Vec<String>,
    pub(in crate::deploy::init) warnings: Vec<String>,
    sentinel: Option<SentinelFile>,
    server: Option<ServerFile>,
    cli: Vec<Setting<'static>>,
}

impl Conversion {
    /// For the first run.
    pub(super) fn of_both(
        (sentinel, redis): (&Path, &Path),
        options: &InitOptions,
        hosts: &[PlannedHost],
        choices: &mut Choices,
        passwords: &mut Passwords,
    ) -> Result<Self, Failure> {
        let (mut sentinel, redis) = (SentinelConf::read(sentinel)?, RedisConf::read(redis)?);
        let group = sentinel.find_group(options.name.as_deref(), redis.config.announced_port())?;
        choices.name = parse_name(&group.name)
            .map_err(|why| Failure::usage(format!("the group's name cannot be kept: {why}; {BY_HAND}")))?;
        choices.tls = sentinel.take_switch("tls-replication");
        if (options.tls && !choices.tls) || options.certificates.is_given() {
            return Err(Failure::usage(
                "a migration keeps the old certificates, or their absence; omit --tls, --days and --alt-name. Once the \
                 data is on bundled servers, `vedette rotate` turns TLS on or replaces the CA",
            ));
        }
        let own = &options.migration;
        let mut migration = Migration {
            bundled_port: own.bundled_port,
            no_data_password: own.no_data_password && redis.users.login() == DefaultLogin::Open,
            tls_verify_name: own.tls_verify_name.unwrap_or_default(),
            own_settings: redis.own_settings(),
            ..Migration::default()
        };
        let mut conversion = Conversion { servers: group.servers.clone(), ..Conversion::default() };
        if choices.tls {
            let Certificates { host_files, ca } =
                Certificates::read(&redis, &mut sentinel, hosts, migration.tls_verify_name)?;
            migration.certificate_files = host_files;
            conversion.files.push(("tls/ca.crt".to_owned(), ca));
        }
        let mut logins = Logins::new(&redis, group.login.as_ref(), passwords.get(DATA));
        check_open(&redis, migration.no_data_password)?;
        conversion.take_data_password(&redis, &logins, passwords)?;
        let mut file = sentinel.convert(choices, hosts, &mut logins, passwords.get(SENTINEL))?;
        passwords.extend(file.password.clone().map(|password| (SENTINEL, password)));
        if file.users.iter().any(|line| users::name_of(line) == app_user::NAME) {
            conversion.unused_passwords.push(app_user::PASSWORD_FILE);
        }
        file.settings.extend(verify_name(&migration));
        conversion.cli.extend(verify_name(&migration));
        migration.sentinel_port = file.port;
        conversion.sentinel = Some(file);
        choices.migration = Some(migration);

        let groups = sentinel.groups.clone();
        (conversion.left_out, conversion.warnings) = sentinel.report(hosts);
        conversion.warn_of_groups(&groups, &group, hosts);
        if own.bundled_port.is_some() {
            conversion.add_server(&redis, &groups, &group, &mut logins, hosts, choices)?;
        } else if let Some(obstacle) = &redis.obstacle {
            conversion.warnings.push(format!("{obstacle}. Until then, the data must stay on stock servers"));
        }
        passwords.iter().try_for_each(|(name, password)| logins::check_storable(name, password))?;
        conversion.with_passwords(logins.files)
    }

    /// For a later run that adds the bundled servers. The hosts already have the other passwords, maybe newer ones.
    pub(super) fn of_server(
        (sentinel, redis): (&Path, &Path),
        options: &InitOptions,
        hosts: &[PlannedHost],
        choices: &Choices,
    ) -> Result<Self, Failure> {
        let (sentinel, redis) = (SentinelConf::read(sentinel)?, RedisConf::read(redis)?);
        let group = sentinel.find_group(Some(&choices.name), redis.config.announced_port())?;
        let was_open = choices.migration.as_ref().is_some_and(|it| it.no_data_password);
        check_open(&redis, was_open || options.migration.no_data_password)?;
        let (mut conversion, mut logins) =
            (Conversion::default(), Logins::new(&redis, group.login.as_ref(), None));
        conversion.add_server(&redis, &sentinel.groups, &group, &mut logins, hosts, choices)?;
        conversion.with_passwords(logins.files)
    }

    fn take_data_password(
        &mut self,
        redis: &RedisConf,
        logins: &Logins,
        passwords: &mut Passwords,
    ) -> Result<(), Failure> {
        let (file, given) = (redis.path.display(), passwords.get(DATA));
        match &logins.data_password {
            found if given.is_some() && given != found.as_ref() => Err(Failure::usage(format!(
                "--data-password-file is not the password of the servers of {file}; omit it, and change the password \
                 with `vedette rotate` after the migration"
            ))),
            Some(password) => {
                passwords.insert(DATA, password.clone());
                self.cli.extend(logins.data_user.clone().map(|user| ("server-user", Some(user))));
                Ok(())
            }
            None if logins.kind == DefaultLogin::Open => {
                self.unused_passwords.push(DATA);
                self.cli.push(("server-password-file", None));
                Ok(())
            }
            None if logins.kind == DefaultLogin::Refused => Err(Failure::usage(format!(
                "{file} turns the default user off, but the sentinel has no auth-pass; name the files that are in use"
            ))),
            None => Err(Failure::usage(format!(
                "{file}: the default user's password is unknown; pass the one in use with --data-password-file"
            ))),
        }
    }

    fn add_server(
        &mut self,
        redis: &RedisConf,
        groups: &[Group],
        group: &Group,
        logins: &mut Logins,
        hosts: &[PlannedHost],
        choices: &Choices,
    ) -> Result<(), Failure> {
        let Some(migration @ Migration { bundled_port: Some(port), .. }) = &choices.migration else {
            return Ok(());
        };
        let is_taken = |server: &&Address| hosts.iter().any(|host| host.host.with_port(*port) == **server);
        if let Some(server) = groups.iter().flat_map(|group| &group.servers).find(is_taken) {
            return Err(Failure::usage(format!(
                "--bundled-port: the old server {server} runs until the data has moved; choose a free port"
            )));
        }
        let sentinel_user = group.login.as_ref().and_then(|(user, _)| user.as_deref());
        let mut file = redis.convert(choices, hosts, sentinel_user.unwrap_or("default"))?;
        file.settings.extend(logins.server_settings(redis).into_iter().chain(verify_name(migration)));
        self.left_out.append(&mut file.left_out);
        self.server = Some(file);
        Ok(())
    }

    fn warn_of_groups(&mut self, groups: &[Group], own: &Group, hosts: &[PlannedHost]) {
        for Group { name, .. } in groups.iter().filter(|group| group.name != own.name) {
            let own = &own.name;
            self.warnings
                .push(format!("{name} stays monitored, but `init` writes bundled servers only for {own}"));
        }
        let is_listed = |server: &&Address| hosts.iter().any(|host| host.host.as_str() == server.host);
        self.warnings.extend(own.servers.iter().filter(|server| !is_listed(server)).map(|server| {
            format!("the server {server} is not in --hosts; if it is on one of them, spell that host in the same way")
        }));
    }

    fn with_passwords(mut self, passwords: Vec<(String, Secret)>) -> Result<Self, Failure> {
        for (name, password) in passwords {
            logins::check_storable(&name, &password)?;
            self.files.push((format!("secrets/{name}"), format!("{}\n", password.expose())));
        }
        Ok(self)
    }

    /// Edits the file `name` that a new fleet would have on `host`.
    pub(in crate::deploy::init) fn apply(
        &self,
        name: &str,
        text: String,
        host: &str,
    ) -> Result<String, Failure> {
        let result = match (name.split(['-', '.']).next(), &self.sentinel, &self.server) {
            (Some("sentinel"), Some(file), _) => file.apply(text, host),
            (Some("server"), _, Some(file)) => file.apply(text, host),
            (Some("cli"), ..) => {
                ConfigText::new(Syntax::Yaml, text).with(&self.cli).map(|config| config.text().to_owned())
            }
            _ => Ok(text),
        };
        result.map_err(|why| Failure::usage(format!("the old settings do not fit into {host}/{name}: {why}")))
    }
}

fn verify_name(migration: &Migration) -> Option<Setting<'static>> {
    let mode = migration.tls_verify_name;
    (mode != VerifyName::Yes).then(|| ("tls-verify-name", Some(mode.name().to_owned())))
}

fn check_open(redis: &RedisConf, is_allowed: bool) -> Result<(), Failure> {
    if is_allowed || redis.users.login() != DefaultLogin::Open {
        return Ok(());
    }
    // The invalid line may be the one with the password.
    if let Some(obstacle) = redis.obstacle.as_ref().filter(|it| it.contains("requirepass")) {
        return Err(Failure::usage(obstacle));
    }
    Err(Failure::usage(format!(
        "{}: the default user needs no password, so anybody who reaches a server can use it. Give the servers and the \
         applications a password first, or add --no-data-password to keep it so",
        redis.path.display()
    )))
}
