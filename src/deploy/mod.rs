//! Installing and running fleets: on hosts, in Kubernetes, and temporarily on this machine.

mod app_user;
mod ca_file;
pub(crate) mod check;
pub(crate) mod comparison;
pub(crate) mod config_files;
pub(crate) mod drill;
pub(crate) mod durability;
pub(crate) mod host;
pub(crate) mod init;
pub(crate) mod kubernetes;
pub(crate) mod local_fleet;
pub(crate) mod rotate;
mod secret;
pub(crate) mod up;
