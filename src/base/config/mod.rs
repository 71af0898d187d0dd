//! Parses configuration text into typed settings with explicit defaults and units. Does no file or socket
//! I/O.

pub mod acl_users;
pub mod addresses;
pub mod agent;
pub mod agent_tls;
pub mod bind;
pub mod bootstrap;
pub mod cli;
pub mod clusters;
pub(crate) mod conf_line;
pub(crate) mod cron;
pub mod drills;
pub(crate) mod edit;
pub mod environment;
pub mod error;
pub mod hooks;
pub mod http_users;
pub(crate) mod ignored_replicas;
mod includes;
pub(crate) mod limits;
mod observe;
pub mod policy;
pub mod renames;
pub mod secret;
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
mod yaml;
pub mod yes_no;

pub use error::ConfigError;
pub use secret::Secret;
pub use yaml::{Origins, placed};
