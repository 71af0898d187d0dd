//! CLIENT MAINT_NOTIFICATIONS. Clients that opt in get a push when a planned switchover starts
//! (`FAILING_OVER`, with its maximum duration in seconds) and when it is aborted (`FAILED_OVER`), so that
//! they can relax their timeouts. After a completed switchover their connections are closed instead.
//!
//! The transparent proxy uses the same request and pushes.

use super::{Class, Hub, Session, SessionError};
use crate::base::resp::{Protocol, Writer};
use bytes::Bytes;

const ADDRESS_TYPES: [&str; 4] = ["internal-ip", "internal-fqdn", "external-ip", "external-fqdn"];
/// A client sees a single shard. The list is JSON in a string, because Lettuce logs a warning for an array.
const SHARDS: &[u8] = br#"["1"]"#;

/// What a client has asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    Off,
    /// `MOVING` must name the address to which the client connects next.
    WithAddress,
    WithoutAddress,
}

impl Mode {
    /// `args` is ON or OFF, followed by options.
    pub(crate) fn parse(args: &[&[u8]]) -> Result<Self, SessionError> {
        let is = |arg: &[u8], name: &str| arg.eq_ignore_ascii_case(name.as_bytes());
        match args {
            [arg] if is(arg, "off") => Ok(Self::Off),
            [arg] if is(arg, "on") => Ok(Self::WithoutAddress),
            [arg, option, kind] if is(arg, "on") && is(option, "moving-endpoint-type") => match kind {
                _ if is(kind, "none") => Ok(Self::WithoutAddress),
                _ if ADDRESS_TYPES.iter().any(|name| is(kind, name)) => Ok(Self::WithAddress),
                _ => Err(SessionError::Syntax),
            },
            _ => Err(SessionError::Syntax),
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Notification {
    FailingOver {
        ttl_s: u64,
    },
    FailedOver,
    /// Reconnect at once, to the configured address.
    Moving,
}

impl Notification {
    pub(crate) fn encode(self, number: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut out = Writer::new(&mut bytes, Protocol::Resp3);
        let (name, ttl_s) = match self {
            Self::FailingOver { ttl_s } => ("FAILING_OVER", Some(ttl_s)),
            Self::FailedOver => ("FAILED_OVER", None),
            Self::Moving => ("MOVING", Some(0)),
        };
        out.push(3 + usize::from(ttl_s.is_some()));
        out.bulk(name.as_bytes());
        out.integer(number as i64);
        if let Some(ttl_s) = ttl_s {
            out.integer(ttl_s as i64);
        }
        match self {
            Self::Moving => out.null(),
            _ => out.bulk(SHARDS),
        }
        bytes
    }
}

pub(super) fn command(
    session: &mut Session,
    args: &[&[u8]],
    out: &mut Writer<'_>,
) -> Result<(), SessionError> {
    let enabled = Mode::parse(args)? != Mode::Off;
    if enabled && session.protocol != Protocol::Resp3 {
        return Err("ERR maintenance notifications need RESP3; send HELLO 3 first".into());
    }
    session.maintenance = enabled;
    out.ok();
    Ok(())
}

impl Hub {
    /// Announces a planned switchover that pauses writes for at most `ttl_s` seconds.
    pub(crate) fn announce_failover(&mut self, ttl_s: u64) {
        self.announcing = true;
        self.push_maintenance_notification(Notification::FailingOver { ttl_s });
    }

    /// Announces that the pause has ended while clients are still connected here.
    pub(super) fn announce_end(&mut self) {
        if std::mem::take(&mut self.announcing) {
            self.push_maintenance_notification(Notification::FailedOver);
        }
    }

    fn push_maintenance_notification(&mut self, notification: Notification) {
        self.announced += 1;
        let bytes_max = self.settings.output_bytes_max(Class::PubSub);
        let bytes = Bytes::from(notification.encode(self.announced));
        // The client of a proxy stays connected, so it would never learn that the switchover has ended.
        let asked = |session: &&Session| {
            session.maintenance && session.protocol == Protocol::Resp3 && !session.is_attached
        };
        self.others().filter(asked).for_each(|session| session.outbox.push_at_once(bytes.clone(), bytes_max));
    }
}
