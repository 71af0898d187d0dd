//! Encodes and decodes [`PeerMessage`] frames.
//!
//! Decoding never panics. Every list and string is bounded, and a frame is at most [`MAX_FRAME`] bytes.

use super::{PeerMessage, View};
use crate::base::config::policy::ZONE_BYTES_MAX;
use crate::base::model::Address;
use crate::base::model::software::VERSION_BYTES_MAX;
use crate::base::stdx::cursor::{Malformed, Put, Reader};
use crate::sentinel::fleet::membership::JoinRequest;
use crate::sentinel::fleet::readiness::report::{self, Report};
use crate::sentinel::monitor::peer_reports::MAX_VIEWS;
use crate::sentinel::monitor::slow_master::SlowReport;

/// The largest frame between peers, in bytes.
pub(crate) const MAX_FRAME: usize = 9 * 1024 * 1024;

const MAX_NAME: usize = 512;
const MAX_HOST: usize = 253;
const MAX_ARGS: usize = 256;
const MAX_ARG_BYTES: usize = 64 * 1024;
const MAX_ERROR: usize = 4096;
/// The minimum encoded size of a view: 2 lengths, port, age and flags.
const VIEW_HEAD: usize = 4 + 4 + 2 + 8 + 5;
/// The minimum encoded sizes of an address and of a report on a slow master.
const ADDRESS_HEAD: usize = 4 + 2;
const SLOW_REPORT_HEAD: usize = 4 + ADDRESS_HEAD + 4 + 4;

/// Whether a command can be forwarded. A peer closes the link on a frame that it cannot decode.
pub(crate) fn fits(argv: &[Vec<u8>]) -> bool {
    argv.len() <= MAX_ARGS && argv.iter().all(|word| word.len() <= MAX_ARG_BYTES)
}

/// Truncates an error to the length that can be forwarded.
pub(crate) fn truncate_error(error: &str) -> &str {
    &error[..error.floor_char_boundary(MAX_ERROR)]
}

pub fn encode(message: &PeerMessage) -> Vec<u8> {
    let mut out = Vec::with_capacity(64);
    match message {
        PeerMessage::Raft(bytes) => {
            out.put_u8(1);
            out.put_bytes(bytes);
        }
        PeerMessage::Heartbeat { term, sequence, confirmed_ms_ago, commit, echo_us } => {
            out.put_u8(2);
            out.put_u64(*term);
            out.put_u64(*sequence);
            out.put_u64(*confirmed_ms_ago);
            out.put_u64(*commit);
            out.put_u64(*echo_us);
        }
        PeerMessage::HeartbeatAck { term, sequence, stamp_us, views } => {
            out.put_u8(3);
            out.put_u64(*term);
            out.put_u64(*sequence);
            out.put_u64(*stamp_us);
            out.put_count(views.len());
            for view in views {
                put_view(&mut out, view);
            }
        }
        PeerMessage::Forward { id, argv } => {
            out.put_u8(4);
            out.put_u64(*id);
            out.put_count(argv.len());
            for word in argv {
                out.put_bytes(word);
            }
        }
        PeerMessage::Forwarded { id, error } => {
            out.put_u8(5);
            out.put_u64(*id);
            out.put_option(error.as_ref(), |out, text| out.put_bytes(text.as_bytes()));
        }
        PeerMessage::State { applied, digest } => {
            out.put_u8(6);
            out.put_u64(*applied);
            out.put_u64(*digest);
        }
        PeerMessage::RelayLease { group, run_id, generation, argv } => {
            out.put_u8(20);
            out.put_bytes(group.as_bytes());
            out.put_bytes(run_id.as_bytes());
            out.put_u64(*generation);
            out.put_count(argv.len());
            for word in argv {
                out.put_bytes(word);
            }
        }
        PeerMessage::Relayed { group, instance, generation, stamp, has_lease, version } => {
            out.put_u8(21);
            out.put_bytes(group.as_bytes());
            put_address(&mut out, instance);
            out.put_u64(*generation);
            out.put_u64(*stamp);
            out.put_flag(*has_lease);
            out.put_u64(*version);
        }
        PeerMessage::Version(version) => {
            out.put_u8(31);
            out.put_bytes(version.as_bytes());
        }
        PeerMessage::SlowMasters(reports) => {
            out.put_u8(40);
            out.put_count(reports.len());
            for report in reports {
                put_slow_report(&mut out, report);
            }
        }
        PeerMessage::Zone(zone) => {
            out.put_u8(42);
            out.put_bytes(zone.as_bytes());
        }
        PeerMessage::Readiness(report) => {
            out.put_u8(43);
            out.put_bytes(&report.encode());
        }
        PeerMessage::WebhookProgress(progress) => {
            out.put_u8(44);
            out.put_bytes(&serde_json::to_vec(progress).unwrap_or_default());
        }
        PeerMessage::ClientLimit(limit) => {
            out.put_u8(41);
            out.put_u64(*limit);
        }
        PeerMessage::Join(request) => {
            out.put_u8(30);
            out.put_bytes(&request.encode());
        }
    }
    out
}

pub fn decode(bytes: &[u8]) -> Result<PeerMessage, Malformed> {
    if bytes.len() > MAX_FRAME {
        return Err(Malformed::TooLong);
    }
    let mut reader = Reader::new(bytes);
    let message = match reader.u8()? {
        1 => PeerMessage::Raft(reader.bytes(MAX_FRAME)?.to_vec()),
        2 => PeerMessage::Heartbeat {
            term: reader.u64()?,
            sequence: reader.u64()?,
            confirmed_ms_ago: reader.u64()?,
            commit: reader.u64()?,
            echo_us: reader.u64()?,
        },
        3 => {
            let (term, sequence, stamp_us) = (reader.u64()?, reader.u64()?, reader.u64()?);
            let count = reader.count(MAX_VIEWS, VIEW_HEAD)?;
            let views = (0..count).map(|_| read_view(&mut reader)).collect::<Result<_, _>>()?;
            PeerMessage::HeartbeatAck { term, sequence, stamp_us, views }
        }
        4 => {
            let id = reader.u64()?;
            let count = reader.count(MAX_ARGS, 4)?;
            let args = (0..count).map(|_| Ok(reader.bytes(MAX_ARG_BYTES)?.to_vec()));
            PeerMessage::Forward { id, argv: args.collect::<Result<_, Malformed>>()? }
        }
        5 => {
            let id = reader.u64()?;
            let error = reader.option(|reader| Ok(reader.text(MAX_ERROR)?.to_owned()))?;
            PeerMessage::Forwarded { id, error }
        }
        6 => PeerMessage::State { applied: reader.u64()?, digest: reader.u64()? },
        20 => {
            let group = reader.text(MAX_NAME)?.to_owned();
            let run_id = reader.text(MAX_NAME)?.to_owned();
            let generation = reader.u64()?;
            let count = reader.count(MAX_ARGS, 4)?;
            let args = (0..count).map(|_| Ok(reader.bytes(MAX_ARG_BYTES)?.to_vec()));
            let argv = args.collect::<Result<_, Malformed>>()?;
            PeerMessage::RelayLease { group, run_id, generation, argv }
        }
        21 => PeerMessage::Relayed {
            group: reader.text(MAX_NAME)?.to_owned(),
            instance: read_address(&mut reader)?,
            generation: reader.u64()?,
            stamp: reader.u64()?,
            has_lease: reader.flag()?,
            version: reader.u64()?,
        },
        30 => PeerMessage::Join(
            JoinRequest::decode(reader.bytes(MAX_ARG_BYTES)?).ok_or(Malformed::Meaningless)?,
        ),
        31 => PeerMessage::Version(reader.text(VERSION_BYTES_MAX)?.to_owned()),
        40 => {
            let count = reader.count(MAX_VIEWS, SLOW_REPORT_HEAD)?;
            PeerMessage::SlowMasters(
                (0..count).map(|_| read_slow_report(&mut reader)).collect::<Result<_, _>>()?,
            )
        }
        41 => PeerMessage::ClientLimit(reader.u64()?),
        42 => PeerMessage::Zone(reader.text(ZONE_BYTES_MAX)?.to_owned()),
        43 => PeerMessage::Readiness(
            Report::decode(reader.bytes(report::BYTES_MAX)?).ok_or(Malformed::Meaningless)?,
        ),
        44 => PeerMessage::WebhookProgress(
            serde_json::from_slice(reader.bytes(MAX_FRAME)?).map_err(|_| Malformed::Meaningless)?,
        ),
        kind => return Err(Malformed::NewerKind(kind)),
    };
    reader.end()?;
    Ok(message)
}

fn put_address(out: &mut Vec<u8>, address: &Address) {
    out.put_bytes(address.host.as_bytes());
    out.put_u16(address.port);
}

fn read_address(reader: &mut Reader<'_>) -> Result<Address, Malformed> {
    Ok(Address::new(reader.text(MAX_HOST)?, reader.u16()?))
}

fn put_slow_report(out: &mut Vec<u8>, report: &SlowReport) {
    out.put_bytes(report.group.as_bytes());
    put_address(out, &report.master);
    out.put_bytes(report.evidence.as_bytes());
    out.put_count(report.better.len());
    for replica in &report.better {
        put_address(out, replica);
    }
}

fn read_slow_report(reader: &mut Reader<'_>) -> Result<SlowReport, Malformed> {
    let group = reader.text(MAX_NAME)?.to_owned();
    let master = read_address(reader)?;
    let evidence = reader.text(MAX_ERROR)?.to_owned();
    let count = reader.count(MAX_VIEWS, ADDRESS_HEAD)?;
    let better = (0..count).map(|_| read_address(reader)).collect::<Result<_, _>>()?;
    Ok(SlowReport { group, master, evidence, better })
}

fn put_view(out: &mut Vec<u8>, view: &View) {
    out.put_bytes(view.group.as_bytes());
    put_address(out, &view.instance);
    out.put_u64(view.silent_ms);
    out.put_flag(view.sdown);
    out.put_option(view.absent_ms, |out, ms| out.put_u64(ms));
    out.put_flag(view.restarted);
    out.put_option(view.streamed_ms, |out, ms| out.put_u64(ms));
    out.put_option(view.link_up, |out, up| out.put_flag(up));
}

fn read_view(reader: &mut Reader<'_>) -> Result<View, Malformed> {
    Ok(View {
        group: reader.text(MAX_NAME)?.to_owned(),
        instance: read_address(reader)?,
        silent_ms: reader.u64()?,
        sdown: reader.flag()?,
        absent_ms: reader.option(Reader::u64)?,
        restarted: reader.flag()?,
        streamed_ms: reader.option(Reader::u64)?,
        link_up: reader.option(Reader::flag)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn view() -> impl Strategy<Value = View> {
        let who = ("[a-z]{1,9}", "[a-z0-9.]{1,20}", any::<u16>());
        let seen = (any::<u64>(), any::<bool>(), any::<Option<u64>>());
        (who, seen, any::<bool>(), any::<Option<u64>>(), any::<Option<bool>>()).prop_map(
            |((group, host, port), (silent_ms, sdown, absent_ms), restarted, streamed_ms, link_up)| {
                let instance = Address::new(host, port);
                View { group, instance, silent_ms, sdown, absent_ms, restarted, streamed_ms, link_up }
            },
        )
    }

    fn message() -> impl Strategy<Value = PeerMessage> {
        let args = prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 0..8);
        prop_oneof![
            prop::collection::vec(any::<u8>(), 0..99).prop_map(PeerMessage::Raft),
            any::<[u64; 5]>().prop_map(|[term, sequence, confirmed_ms_ago, commit, echo_us]| {
                PeerMessage::Heartbeat { term, sequence, confirmed_ms_ago, commit, echo_us }
            }),
            (any::<[u64; 3]>(), prop::collection::vec(view(), 0..5)).prop_map(
                |([term, sequence, stamp_us], views)| PeerMessage::HeartbeatAck {
                    term,
                    sequence,
                    stamp_us,
                    views
                }
            ),
            (any::<u64>(), args).prop_map(|(id, argv)| PeerMessage::Forward { id, argv }),
            ("[a-z]{1,9}", "[0-9a-f]{40}", any::<u64>(), prop::collection::vec(any::<Vec<u8>>(), 0..9))
                .prop_map(|(group, run_id, generation, argv)| PeerMessage::RelayLease {
                    group,
                    run_id,
                    generation,
                    argv
                }),
            (("[a-z]{1,9}", any::<u16>()), any::<[u64; 3]>(), any::<bool>()).prop_map(
                |((group, port), [generation, stamp, version], has_lease)| PeerMessage::Relayed {
                    group,
                    instance: Address::new("h", port),
                    generation,
                    stamp,
                    has_lease,
                    version
                }
            ),
            "[0-9a-z.]{1,20}".prop_map(PeerMessage::Version),
            any::<u64>().prop_map(PeerMessage::ClientLimit),
            Just(PeerMessage::Readiness(Report::default())),
            Just(PeerMessage::WebhookProgress(Default::default())),
            "[a-z]{0,20}".prop_map(PeerMessage::Zone),
            (view(), "[ -~]{0,99}", 0..3usize).prop_map(|(View { group, instance, .. }, evidence, count)| {
                let better = vec![Address::new("replica", 1); count];
                PeerMessage::SlowMasters(vec![SlowReport { group, master: instance, evidence, better }])
            }),
            any::<[u64; 2]>().prop_map(|[applied, digest]| PeerMessage::State { applied, digest }),
            (any::<u64>(), any::<Option<String>>())
                .prop_map(|(id, error)| PeerMessage::Forwarded { id, error }),
        ]
    }

    proptest! {
        #[test]
        fn messages_come_back_as_they_left(message in message()) {
            prop_assert_eq!(decode(&encode(&message)), Ok(message));
        }

        #[test]
        fn any_bytes_are_a_message_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode(&bytes);
        }

        #[test]
        fn cut_short_or_bent_is_never_a_panic(message in message(), at in any::<prop::sample::Index>(), bit in 0..8u8) {
            let mut bytes = encode(&message);
            let at = at.index(bytes.len());
            prop_assert!(decode(&bytes[..at]).is_err());
            bytes[at] ^= 1 << bit;
            let _ = decode(&bytes);
        }
    }

    #[test]
    fn largest_messages_round_trip_and_larger_ones_are_not_built() {
        let instance = Address::new("replica-1.database.example.org", 6379);
        let view = View {
            group: "g".repeat(30),
            instance,
            silent_ms: 1,
            sdown: true,
            absent_ms: Some(2),
            restarted: false,
            streamed_ms: Some(3),
            link_up: Some(false),
        };
        let all =
            PeerMessage::HeartbeatAck { term: 1, sequence: 2, stamp_us: 3, views: vec![view; MAX_VIEWS] };
        assert_eq!(decode(&encode(&all)), Ok(all));

        let args = vec![vec![b'x'; 9]; MAX_ARGS];
        assert!(fits(&args) && !fits(&[args.clone(), args.clone()].concat()));
        let forward = PeerMessage::Forward { id: 1, argv: args };
        assert_eq!(decode(&encode(&forward)), Ok(forward));

        // Truncation must not split a character.
        let long = format!("ERR {}", "ü".repeat(MAX_ERROR));
        let answer = PeerMessage::Forwarded { id: 1, error: Some(truncate_error(&long).to_owned()) };
        assert_eq!(decode(&encode(&answer)), Ok(answer));
        assert_eq!(truncate_error("ERR short"), "ERR short");
    }

    #[test]
    fn oversized_count_allocates_nothing() {
        let mut bytes = vec![3];
        bytes.put_u64(1);
        bytes.put_u64(1);
        bytes.put_u32(8000);
        assert_eq!(decode(&bytes), Err(Malformed::Short));
    }
}
