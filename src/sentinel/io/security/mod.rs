//! Secrets, TLS, ACL users, and the identities of the peers that may connect.

pub(super) mod certificates;
pub(super) mod default_user;
pub(super) mod secrets;
pub(super) mod transport;
pub(super) mod users;
pub(super) mod voters;
