//! The connection options of operator commands, and their combination with `cli.yaml`.

use super::client::Client;
use super::defaults::{self, Defaults, readable};
use super::peers::peers;
use super::transport::TlsOptions;
use crate::base::config::cli::CliConfig;
use crate::base::model::address::{Address, BadAddress};
use crate::base::model::status::Status;
use crate::base::stdx::text::shell_line;
use crate::client::Failure;
use std::path::PathBuf;

const DEFAULT_PORT: u16 = 26379;

/// Parses `HOST` or `HOST:PORT`.
pub(crate) fn sentinel_address(text: &str) -> Result<Address, BadAddress> {
    if text.parse::<std::net::Ipv6Addr>().is_ok() {
        return Ok(Address::new(text, DEFAULT_PORT));
    }
    // A number alone is a port without its host.
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(BadAddress);
    }
    text.parse().or_else(|_| format!("{text}:{DEFAULT_PORT}").parse())
}

/// Connection options of operator commands. They are global so that they are also accepted after a
/// subcommand.
#[derive(clap::Args, Clone, Debug, Default)]
pub(crate) struct SentinelOptions {
    /// Sentinels of the fleet, tried in order; the default port is 26379 [default: those in /etc/vedette/cli.yaml, or 127.0.0.1:26379]
    #[arg(
        long,
        short,
        global = true,
        value_delimiter = ',',
        env = "VEDETTE_SENTINEL",
        value_name = "HOST:PORT,...",
        value_parser = sentinel_address
    )]
    sentinel: Vec<Address>,
    /// File with the sentinel's password (requirepass-file)
    #[arg(long, global = true, env = "VEDETTE_PASSWORD_FILE", value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Log in as this user instead of the default one
    #[arg(long, global = true, env = "VEDETTE_USER", value_name = "NAME")]
    user: Option<String>,
    #[command(flatten)]
    tls: TlsOptions,
    /// Takes the place of this machine's `cli.yaml`.
    #[arg(skip)]
    config: Option<Box<CliConfig>>,
}

/// A fleet's sentinels and the credentials for them.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// Never empty. The first one is tried first.
    pub(crate) sentinels: Vec<Address>,
    pub(crate) user: Option<String>,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) tls: TlsOptions,
    /// Why an existing `cli.yaml` was not used.
    pub(super) skipped_defaults: Option<String>,
    /// `sentinels` is the list in `cli.yaml`, which is not updated when hosts join or leave.
    pub(crate) is_from_file: bool,
    options: Box<SentinelOptions>,
}

impl SentinelOptions {
    pub(crate) fn from_config(config: CliConfig) -> Self {
        SentinelOptions { config: Some(Box::new(config)), ..SentinelOptions::default() }
    }

    /// The flags with which another command reaches the same fleet.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let sentinels = Vec::from_iter(self.sentinel.iter().map(ToString::to_string)).join(",");
        let values = [
            ("--sentinel", Some(sentinels).filter(|list| !list.is_empty())),
            ("--user", self.user.clone()),
            ("--password-file", self.password_file.as_ref().map(|path| path.display().to_string())),
        ];
        let flags = values.into_iter().filter_map(|(flag, value)| Some([flag.to_owned(), value?]));
        flags.flatten().chain(self.tls.arguments()).collect()
    }

    /// `vedette WORDS...` as a line that can be pasted, and that reaches the same fleet.
    pub(crate) fn command(&self, words: &[&str]) -> String {
        let arguments = self.arguments();
        shell_line(["vedette"].iter().chain(words).copied().chain(arguments.iter().map(String::as_str)))
    }

    /// Like `command`, but for this one sentinel.
    pub(crate) fn command_at(&self, sentinel: &Address, words: &[&str]) -> String {
        SentinelOptions { sentinel: vec![sentinel.clone()], ..self.clone() }.command(words)
    }

    fn load_defaults(&self) -> Result<Defaults, Failure> {
        self.config
            .clone()
            .map_or_else(|| defaults::load(&self.sentinel), |config| Ok(Defaults::Found(config)))
    }

    /// Fills in what flags and variables leave open from `cli.yaml`.
    pub(crate) fn resolve(&self) -> Result<Target, Failure> {
        let mut target = Target {
            sentinels: self.sentinel.clone(),
            user: self.user.clone(),
            password_file: self.password_file.clone(),
            tls: self.tls.clone(),
            skipped_defaults: None,
            is_from_file: false,
            options: Box::new(self.clone()),
        };
        match self.load_defaults()? {
            Defaults::Absent => {}
            Defaults::Skipped(reason) => target.skipped_defaults = Some(reason),
            Defaults::Found(file) => {
                if target.password_file.is_none() {
                    target.password_file = readable(&file.password_file)?;
                }
                target.tls.fill_from(&file)?;
                target.user = target.user.or(file.user);
                if target.sentinels.is_empty() {
                    target.sentinels = file.sentinels;
                    target.is_from_file = true;
                }
            }
        }
        if target.sentinels.is_empty() {
            target.sentinels.push(Address::new("127.0.0.1", DEFAULT_PORT));
        }
        Ok(target)
    }

    /// The contents of `cli.yaml`, if it applies to these sentinels.
    pub(crate) fn defaults(&self) -> Result<Option<CliConfig>, Failure> {
        Ok(match self.load_defaults()? {
            Defaults::Found(file) => Some(*file),
            Defaults::Absent | Defaults::Skipped(_) => None,
        })
    }
}

impl Target {
    /// The sentinel that is tried first.
    pub(crate) fn current(&self) -> &Address {
        &self.sentinels[0]
    }

    pub(crate) fn set_current(&mut self, address: &Address) {
        let position = self.sentinels.iter().position(|known| known == address);
        self.sentinels.rotate_left(position.unwrap_or(0));
    }

    pub(crate) fn advance(&mut self) {
        self.sentinels.rotate_left(1);
    }

    /// Reads the login and the TLS settings again, because `vedette rotate` changes them in `cli.yaml`.
    pub(crate) fn reload_credentials(&mut self) {
        if let Ok(target) = self.options.resolve() {
            *self = Target { sentinels: std::mem::take(&mut self.sentinels), ..target };
        }
    }

    /// Like `SentinelOptions::command`, but names the sentinel in use if the given ones were left for another.
    pub(crate) fn command(&self, words: &[&str]) -> String {
        match self.options.resolve() {
            Ok(given) if given.sentinels.contains(self.current()) => self.options.command(words),
            _ => self.options.command_at(self.current(), words),
        }
    }

    /// Replaces the list from `cli.yaml` with the current members. A list that reaches them under other addresses, as
    /// through a tunnel, is kept.
    pub(crate) fn update_members(&mut self, client: &mut Client, status: &Status) {
        if !self.is_from_file || !status.fresh {
            return;
        }
        let members = Vec::from_iter(peers(client).unwrap_or_default().into_iter().map(|peer| peer.address));
        if members.contains(client.address()) {
            self.sentinels = members;
            self.set_current(client.address());
        }
    }

    /// Appends the other sentinels of the fleet, so that a command outlasts those that it was given.
    pub(crate) fn learn_peers(&mut self, status: &Status) {
        for peer in &status.peers {
            if peer.id != status.node && !self.sentinels.contains(&peer.address) {
                self.sentinels.push(peer.address.clone());
            }
        }
    }
}

#[cfg(test)]
mod address_tests {
    use super::sentinel_address;

    #[test]
    fn a_sentinel_without_a_port_gets_the_default() {
        for (text, expected) in [
            ("host", Some("host:26379")),
            ("10.0.0.1", Some("10.0.0.1:26379")),
            ("10.0.0.1:5", Some("10.0.0.1:5")),
            ("fd00::1", Some("[fd00::1]:26379")),
            ("[fd00::1]", Some("[fd00::1]:26379")),
            ("[fd00::1]:5", Some("[fd00::1]:5")),
            ("", None),
            ("26379", None),
            ("host:", None),
            ("host:70000", None),
        ] {
            assert_eq!(sentinel_address(text).ok().map(|at| at.to_string()).as_deref(), expected, "{text}");
        }
    }
}
