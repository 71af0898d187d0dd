//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "use the name that this alias refers to"]
pub use crate::base::session::{GateDecision as Passage, PortCallbacks as PortFacts};

#[deprecated = "moved to `base::session::auth_throttle`"]
pub mod guesses {
    pub use crate::base::session::auth_throttle::{AuthThrottle as Guesses, BURST};
}

pub(super) mod in_auth {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::base::session::auth::AuthResult as Answer;
}

pub(super) mod in_hub {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::base::session::hub::PortCallbacks as PortFacts;
}

pub(super) mod in_subscribe {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::base::session::subscribe::{
        is_allowed_while_subscribed as may_listener_ask, subscribe_mode_error as refusal_to_listener,
    };
}

pub(super) mod in_turn {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::base::session::turn::GateDecision as Passage;
}

#[deprecated = "HELP is generated from the command rows"]
pub mod help {
    use crate::base::resp::command::Command;
    use crate::base::session::{acl, client, subscribe};

    pub const ACL: &[&str] = &lines::<{ 2 * acl::command::SUBCOMMANDS.len() }>(acl::command::SUBCOMMANDS);
    pub const CLIENT: &[&str] = &lines::<{ 2 * client::SUBCOMMANDS.len() }>(client::SUBCOMMANDS);
    pub const PUBSUB: &[&str] = &lines::<{ 2 * subscribe::SUBCOMMANDS.len() }>(subscribe::SUBCOMMANDS);

    /// The name and the summary of each subcommand.
    const fn lines<const N: usize>(subcommands: &[Command]) -> [&'static str; N] {
        let mut lines = [""; N];
        let mut at = 0;
        while at < subcommands.len() {
            (lines[2 * at], lines[2 * at + 1]) = (subcommands[at].spec.name, subcommands[at].spec.summary);
            at += 1;
        }
        lines
    }
}

pub(super) mod in_client {
    #[deprecated = "HELP is generated from the command rows"]
    pub fn help(out: &mut crate::base::resp::Writer<'_>, lines: &[&str]) {
        out.array(lines.len());
        lines.iter().for_each(|line| out.simple(line));
    }
}

/// Variants of the ACL checks that take the key positions as a vector or a slice.
mod methods {
    use crate::base::session::acl::{DbContext, Denied, User};
    use crate::base::session::{Hub, Session};
    use crate::base::stdx::time::Now;

    impl Hub {
        #[doc(hidden)]
        pub fn denies(
            &mut self,
            session: &mut Session,
            now: Now,
            argv: &[&[u8]],
            keys: impl FnOnce() -> Vec<usize>,
        ) -> Option<Option<Denied>> {
            self.check(session, now, argv, || keys().into_iter())
        }

        #[doc(hidden)]
        pub fn refuses_sort(
            &self,
            session: &Session,
            argv: &[&[u8]],
            keys: impl FnOnce() -> Vec<usize>,
        ) -> Option<String> {
            self.check_key_patterns(session, argv, || keys().into_iter())
        }
    }

    impl User {
        #[doc(hidden)]
        pub fn allows_with_all_keys(&self, index: Option<usize>, argv: &[&[u8]], keys: &[usize]) -> bool {
            self.allows_key_patterns(index, argv, keys.iter().copied(), DbContext::FIRST)
        }
    }
}

impl super::auth_throttle::AuthThrottle {
    #[deprecated = "`Auth::check` applies the limit, and does not count repeated passwords"]
    pub fn may_try(
        &mut self,
        now: crate::base::stdx::time::Instant,
        source: Option<std::net::IpAddr>,
    ) -> bool {
        source.is_none_or(|ip| !self.is_throttled(now, ip, b""))
    }

    #[deprecated = "`Auth::check` applies the limit, and does not count repeated passwords"]
    pub fn was_wrong(&mut self, now: crate::base::stdx::time::Instant, source: Option<std::net::IpAddr>) {
        if let Some(ip) = source {
            self.count_guess(now, ip, b"", b"");
        }
    }
}
