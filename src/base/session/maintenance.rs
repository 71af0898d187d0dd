//! CLIENT MAINT_NOTIFICATIONS. Clients that opt in get a push when a planned switchover starts
//! (`FAILING_OVER`, with its maximum duration in seconds) and when it is aborted (`FAILED_OVER`), so that
//! they can relax their timeouts. After a completed switchover their connections are closed instead.

use super::{Class, Hub, Session, SessionError};
use crate::base::resp::{Protocol, Writer};
use bytes::Bytes;

const ENDPOINT_TYPES: [&str; 5] = ["internal-ip", "internal-fqdn", "external-ip", "external-fqdn", "none"];
/// A server is always a single shard.
const SHARD: &[u8] = b"1";

/// `args` is ON or OFF, followed by options.
pub(super) fn command(
    session: &mut Session,
    args: &[&[u8]],
    out: &mut Writer<'_>,
) -> Result<(), SessionError> {
    let is = |arg: &[u8], name: &str| arg.eq_ignore_ascii_case(name.as_bytes());
    let known = |kind: &[u8]| ENDPOINT_TYPES.iter().any(|name| is(kind, name));
    let enabled = match args {
        [arg] if is(arg, "off") => false,
        [arg] if is(arg, "on") => true,
        [arg, option, kind] if is(arg, "on") && is(option, "moving-endpoint-type") && known(kind) => true,
        _ => return Err(SessionError::Syntax),
    };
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
        self.announced += 1;
        let number = self.announced;
        self.announcing = true;
        self.push_maintenance_notification(&|out| {
            out.push(4);
            out.bulk(b"FAILING_OVER");
            out.integer(number as i64);
            out.integer(ttl_s as i64);
            out.array(1);
            out.bulk(SHARD);
        });
    }

    /// Announces that the pause has ended while clients are still connected here.
    pub(super) fn announce_end(&mut self) {
        if !std::mem::take(&mut self.announcing) {
            return;
        }
        self.announced += 1;
        let number = self.announced;
        self.push_maintenance_notification(&|out| {
            out.push(3);
            out.bulk(b"FAILED_OVER");
            out.integer(number as i64);
            out.array(1);
            out.bulk(SHARD);
        });
    }

    fn push_maintenance_notification(&self, write: &dyn Fn(&mut Writer<'_>)) {
        let bytes_max = self.settings.output_bytes_max(Class::PubSub);
        let mut bytes = Vec::new();
        write(&mut Writer::new(&mut bytes, Protocol::Resp3));
        let bytes = Bytes::from(bytes);
        // The client of a proxy stays connected, so it would never learn that the switchover has ended.
        let asked = |session: &&Session| {
            session.maintenance && session.protocol == Protocol::Resp3 && !session.is_attached
        };
        self.others().filter(asked).for_each(|session| session.outbox.push_at_once(bytes.clone(), bytes_max));
    }
}
