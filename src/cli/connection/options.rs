//! The connection options of operator commands, and their combination with `cli.yaml`.

use super::defaults::{self, Defaults, readable};
use super::transport::TlsOptions;
use crate::cli::Failure;
use crate::config::cli::CliConfig;
use crate::model::Address;
use crate::model::status::Status;
use std::path::PathBuf;

const DEFAULT_PORT: u16 = 26379;

/// Connection options of operator commands. They are global so that they are also accepted after a
/// subcommand.
#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli) struct SentinelOptions {
    /// Sentinels of the fleet, tried in order [default: those in /etc/vedette/cli.yaml, or 127.0.0.1:26379]
    #[arg(
        long,
        short,
        global = true,
        value_delimiter = ',',
        env = "VEDETTE_SENTINEL",
        value_name = "HOST:PORT,..."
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
}

/// A fleet's sentinels and the credentials for them.
#[derive(Clone, Debug)]
pub(in crate::cli) struct Target {
    /// Never empty. The first one is tried first.
    pub(in crate::cli) sentinels: Vec<Address>,
    pub(in crate::cli) user: Option<String>,
    pub(in crate::cli) password_file: Option<PathBuf>,
    pub(in crate::cli) tls: TlsOptions,
    /// Why an existing `cli.yaml` was not used.
    pub(super) skipped_defaults: Option<String>,
}

impl SentinelOptions {
    /// Fills in what flags and variables leave open from `cli.yaml`.
    pub(in crate::cli) fn resolve(&self) -> Result<Target, Failure> {
        let mut target = Target {
            sentinels: self.sentinel.clone(),
            user: self.user.clone(),
            password_file: self.password_file.clone(),
            tls: self.tls.clone(),
            skipped_defaults: None,
        };
        match defaults::load(&self.sentinel)? {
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
                }
            }
        }
        if target.sentinels.is_empty() {
            target.sentinels.push(Address::new("127.0.0.1", DEFAULT_PORT));
        }
        Ok(target)
    }

    /// The contents of `cli.yaml`, if it applies to these sentinels.
    pub(in crate::cli) fn defaults(&self) -> Result<Option<CliConfig>, Failure> {
        Ok(match defaults::load(&self.sentinel)? {
            Defaults::Found(file) => Some(*file),
            Defaults::Absent | Defaults::Skipped(_) => None,
        })
    }
}

impl Target {
    /// The sentinel that is tried first.
    pub(in crate::cli) fn current(&self) -> &Address {
        &self.sentinels[0]
    }

    pub(in crate::cli) fn set_current(&mut self, address: &Address) {
        let position = self.sentinels.iter().position(|known| known == address);
        self.sentinels.rotate_left(position.unwrap_or(0));
    }

    pub(in crate::cli) fn advance(&mut self) {
        self.sentinels.rotate_left(1);
    }

    /// Appends the other sentinels of the fleet, so that a command outlasts those that it was given.
    pub(in crate::cli) fn learn_peers(&mut self, status: &Status) {
        for peer in &status.peers {
            if peer.id != status.node && !self.sentinels.contains(&peer.address) {
                self.sentinels.push(peer.address.clone());
            }
        }
    }
}
