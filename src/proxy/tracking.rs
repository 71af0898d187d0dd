//! The options of `CLIENT TRACKING`, the requests that restore them, and the invalidation of a whole cache.

use crate::base::resp::{Protocol, Writer, encode};
use crate::base::session::client_ids;
use crate::base::session::tracking::{CHANNEL, Mode};
use crate::base::stdx::number::parse_i64;
use std::collections::BTreeSet;

pub(super) const TRACKING_OFF: &[u8] = b"*3\r\n$6\r\nCLIENT\r\n$8\r\nTRACKING\r\n$3\r\nOFF\r\n";
const CACHING_YES: &[u8] = b"*3\r\n$6\r\nCLIENT\r\n$7\r\nCACHING\r\n$3\r\nYES\r\n";
const CACHING_NO: &[u8] = b"*3\r\n$6\r\nCLIENT\r\n$7\r\nCACHING\r\n$2\r\nNO\r\n";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tracking {
    mode: Mode,
    redirect: Option<u64>,
    prefixes: BTreeSet<Vec<u8>>,
}

impl Tracking {
    /// The state after a server has accepted this `CLIENT TRACKING`. Prefixes add up, and other options are replaced.
    pub(super) fn after(previous: Option<Self>, argv: &[&[u8]]) -> Option<Self> {
        let mut args = argv.iter().skip(2);
        args.next().filter(|switch| switch.eq_ignore_ascii_case(b"on"))?;
        let mut tracking = Tracking::default();
        while let Some(option) = args.next() {
            match option.to_ascii_lowercase().as_slice() {
                b"bcast" => tracking.mode.broadcast = true,
                b"optin" => tracking.mode.opt_in = true,
                b"optout" => tracking.mode.opt_out = true,
                b"noloop" => tracking.mode.no_loop = true,
                b"redirect" => tracking.redirect = args.next().and_then(|id| parse_i64(id)?.try_into().ok()),
                b"prefix" => tracking.prefixes.extend(args.next().map(|prefix| prefix.to_vec())),
                _ => {}
            }
        }
        if tracking.mode.broadcast && tracking.prefixes.is_empty() {
            tracking.prefixes.insert(Vec::new());
        }
        tracking.prefixes.extend(previous.into_iter().flat_map(|previous| previous.prefixes));
        Some(tracking)
    }

    pub(super) fn redirects(&self) -> bool {
        self.redirect.is_some()
    }

    /// Whether the ID of `REDIRECT` would name another client on another server.
    pub(super) fn has_local_target(&self) -> bool {
        self.redirect.is_some_and(|id| !client_ids::is_stable(id))
    }

    /// The request that turns it on for a new link.
    pub(super) fn request(&self) -> Vec<u8> {
        let Mode { broadcast, opt_in, opt_out, no_loop } = self.mode;
        let flags = [(broadcast, "BCAST"), (opt_in, "OPTIN"), (opt_out, "OPTOUT"), (no_loop, "NOLOOP")];
        let target = self.redirect.map(|id| id.to_string());
        let mut argv = ["CLIENT", "TRACKING", "ON"].map(str::as_bytes).to_vec();
        argv.extend(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name.as_bytes()));
        argv.extend(target.iter().flat_map(|id| [b"REDIRECT", id.as_bytes()]));
        // The empty prefix covers all keys, and a server refuses prefixes that overlap.
        if !self.prefixes.contains(&Vec::new()) {
            argv.extend(self.prefixes.iter().flat_map(|prefix| [b"PREFIX", prefix.as_slice()]));
        }
        let mut request = Vec::new();
        encode::command(&mut request, &argv);
        request
    }

    /// The request `CLIENT CACHING choice`, if it is valid in this mode.
    pub(super) fn caching_request(&self, choice: &[u8]) -> Option<&'static [u8]> {
        let yes = (self.mode.opt_in && choice.eq_ignore_ascii_case(b"yes")).then_some(CACHING_YES);
        yes.or((self.mode.opt_out && choice.eq_ignore_ascii_case(b"no")).then_some(CACHING_NO))
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.prefixes.iter().map(|prefix| prefix.len() + 2 * size_of::<Vec<u8>>()).sum()
    }
}

/// Writes the invalidation of all keys, which clients know from `FLUSHALL`.
pub(super) fn write_flush(protocol: Protocol, out: &mut Vec<u8>) {
    let header: &[&[u8]] =
        if protocol == Protocol::Resp3 { &[b"invalidate"] } else { &[b"message", CHANNEL] };
    let mut out = Writer::new(out, protocol);
    out.push(header.len() + 1);
    header.iter().for_each(|part| out.bulk(part));
    out.null();
}
