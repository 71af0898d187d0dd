//! Parses configuration text into typed settings with explicit defaults and units. Does no file or socket
//! I/O.

pub(crate) mod acl_users;
pub mod addresses;
pub mod agent;
pub(crate) mod agent_tls;
pub(crate) mod bind;
pub mod bootstrap;
pub mod cli;
pub(crate) mod clusters;
pub(crate) mod conf_line;
pub(crate) mod cron;
pub(crate) mod drills;
pub(crate) mod edit;
pub mod environment;
pub mod error;
pub(crate) mod hooks;
pub mod http_users;
pub(crate) mod ignored_replicas;
mod includes;
pub(crate) mod limits;
pub mod named_keys;
mod observe;
pub mod policy;
pub(crate) mod renames;
pub(crate) mod secret;
pub(crate) mod secret_warnings;
pub mod sentinel;
pub mod sentinel_conf;
pub mod server;
mod spelling;
pub mod tls;
pub mod tls_rules;
pub mod unit_file;
pub mod validate;
pub mod verify;
pub mod webhook;
pub(crate) mod yaml;
pub(crate) mod yes_no;

pub use error::ConfigError;
pub use secret::Secret;
pub(crate) use yaml::{Origins, placed};
