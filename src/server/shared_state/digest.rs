//! A digest of all users, by which the sentinels compare servers.

use crate::base::session::acl::user::hash;
use crate::base::stdx::time::{Duration, Instant};
use crate::server::context::Context;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// INFO follows each change, whose cost must not depend on the number of users.
const PAUSE_PER_USER: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct UsersDigest {
    text: String,
    acl_version: u64,
    not_before: Instant,
}

impl UsersDigest {
    /// With `may_skip`, it is empty shortly after a change. It leaves out `requirepass`, which differs during a
    /// rotation, and the flags that have no effect.
    pub(super) fn get(&mut self, cx: &Context, now: Instant, may_skip: bool) -> &str {
        let acl = &cx.hub.auth.acl;
        if self.acl_version == acl.version() {
            return &self.text;
        } else if may_skip && now < self.not_before {
            return "";
        }
        let requirepass = cx.config.requirepass.as_ref().map(|it| hex::encode(hash(&it.expose_bytes())));
        let mut digest = Sha256::new();
        for user in acl.users() {
            let is_counted = |hash: &String| user.name != "default" || Some(hash) != requirepass.as_ref();
            let hashes: BTreeSet<String> = user.hashes().filter(is_counted).collect();
            let selectors = std::iter::once(user.root()).chain(user.selectors()).map(|it| it.text());
            digest.update(format!("{} {} {}\n", user.name, user.enabled, user.no_password));
            hashes.into_iter().chain(selectors).for_each(|line| digest.update(line + "\n"));
        }
        self.text = hex::encode(&digest.finalize()[..8]);
        (self.acl_version, self.not_before) =
            (acl.version(), now + PAUSE_PER_USER * acl.table().len() as u32);
        &self.text
    }
}
