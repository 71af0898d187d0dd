//! `open-lookups`: what a client may do without a login, or without TLS on the TLS port.
//!
//! The session of such a client stays unauthenticated. Its requests and buffers therefore have the lower limits, and at
//! `maxclients` it makes room for a client that logs in.

use super::request::{GROUP_STATE, MASTER_ADDRESS, MASTERS, is};
use crate::base::model::proxy_status::ProxyStatus;
use crate::base::session::Session;

/// Client libraries subscribe to a few events.
const SUBSCRIPTIONS_MAX: usize = 32;
const CONNECTION: &[&str] = &["PING", "QUIT", "RESET", "ROLE", "UNSUBSCRIBE", "PUNSUBSCRIBE"];
const NEEDS_TLS: &str = "NOPERM without TLS, this sentinel only answers lookups; connect with TLS";
const NEEDS_LOGIN: &str = "NOPERM without a login, this sentinel only answers lookups; authenticate first";
const WRONG_PASSWORD: &str =
    "WRONGPASS the password of this connection was wrong, so this sentinel only answers its lookups";

/// How a client is connected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Transport {
    #[default]
    Tls,
    Plaintext,
    /// Plaintext on a port that requires TLS for all but lookups.
    PlaintextForLookups,
}

pub(super) fn is_login(argv: &[&[u8]]) -> bool {
    is(argv[0], &["AUTH"]) || is(argv[0], &["HELLO"]) && argv.windows(3).any(|words| is(words[0], &["AUTH"]))
}

/// What remains of a login as the default user without its credentials: nothing of AUTH, and the other options of HELLO.
///
/// Some libraries send the sentinels the data servers' password, which a Redis Sentinel without a password lets pass. So
/// a wrong one is refused only at the first command that needs a login.
pub(super) fn without_default_login<'a>(argv: &[&'a [u8]]) -> Option<Vec<&'a [u8]>> {
    match argv {
        [name, _] | [name, b"default", _] if is(name, &["AUTH"]) => Some(Vec::new()),
        [name, ..] if is(name, &["HELLO"]) => {
            let at = argv.windows(3).position(|words| is(words[0], &["AUTH"]) && words[1] == b"default")?;
            Some([&argv[..at], &argv[at + 3..]].concat())
        }
        _ => None,
    }
}

/// The error for a request that is no lookup.
pub(super) fn refusal(
    session: &Session,
    transport: Transport,
    has_wrong_password: bool,
    argv: &[&[u8]],
) -> Option<&'static str> {
    let may_log_in = transport != Transport::PlaintextForLookups;
    if is_login(argv) {
        return (!may_log_in).then_some(NEEDS_TLS);
    }
    (!is_lookup(session, argv)).then(|| match may_log_in {
        false => NEEDS_TLS,
        // Libraries try optional commands when they connect, and give up if the reply is NOAUTH or WRONGPASS.
        true if has_wrong_password && !is(argv[0], &["CLIENT"]) => WRONG_PASSWORD,
        true if is(argv[0], &["SENTINEL"]) => "NOAUTH Authentication required.",
        true => NEEDS_LOGIN,
    })
}

fn is_lookup(session: &Session, argv: &[&[u8]]) -> bool {
    // A proxy reports its state in its client name, which can raise an alert.
    let has_proxy_name =
        || argv.iter().any(|word| str::from_utf8(word).is_ok_and(ProxyStatus::is_client_name));
    match *argv {
        [name, verb, ..] if is(name, &["SENTINEL"]) => {
            [MASTERS, MASTER_ADDRESS, GROUP_STATE, &["CKQUORUM"]].iter().any(|verbs| is(verb, verbs))
        }
        [name, verb, ..] if is(name, &["CLIENT"]) => {
            is(verb, &["SETNAME", "GETNAME", "SETINFO", "ID"]) && !has_proxy_name()
        }
        [name, ..] if is(name, &["HELLO"]) => !has_proxy_name(),
        [name, ref channels @ ..] if is(name, &["SUBSCRIBE", "PSUBSCRIBE"]) => {
            session.channels.len() + session.patterns.len() + channels.len() <= SUBSCRIPTIONS_MAX
        }
        [name, ..] => is(name, CONNECTION),
        [] => false,
    }
}
