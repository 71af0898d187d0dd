//! Reads passwords, certificates and ACL users from files.

pub(crate) mod acl_file;
pub(crate) mod secret_file;
pub(crate) mod tls_files;
