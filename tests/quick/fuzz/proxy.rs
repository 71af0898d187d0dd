//! Fuzzes the transparent proxy from both sides: with a client's bytes, and with a server's.

use super::Verdict;
use crate::support::bench::{Bench, now};
use std::collections::BTreeMap;
use std::sync::Arc;
use vedette::base::model::Address;
use vedette::base::model::cluster::SlotSet;
use vedette::base::stdx::Rng;
use vedette::proxy::{Action, Client, Input, Settings, Shard, Shared, Socket, Topology};

/// Takes the bytes of one link and returns the response.
type Peer<'a> = Box<dyn FnMut(&[u8]) -> Vec<u8> + 'a>;

fn group() -> Topology {
    Topology::group(Some(Address::new("127.0.0.1", 1)), 1)
}

fn cluster() -> Topology {
    let shard = |port: u16, slots| Shard {
        name: port.to_string(),
        master: Some(Address::new("127.0.0.1", port)),
        epoch: 1,
        slots,
    };
    Topology::cluster(vec![shard(1, SlotSet::range(0, 8191)), shard(2, SlotSet::range(8192, 16383))])
}

/// Returns what the client receives. All bytes arrive in pieces of `piece` bytes, and the clock stands still.
fn run<'a>(
    topology: Topology,
    requests: &[u8],
    piece: usize,
    connect: impl Fn() -> Peer<'a>,
) -> Result<Vec<u8>, String> {
    let (shared, now) = (Arc::new(Shared::new(Settings::default())), now().mono);
    let mut client = Client::new(shared, ([127, 0, 0, 1], 5).into(), [7; 16], Arc::new(topology), now);
    let (mut pieces, mut peers, mut received) = (requests.chunks(piece), BTreeMap::new(), Vec::new());
    for _ in 0..100_000 + requests.len() {
        while let Some(action) = client.poll_action() {
            match action {
                Action::Connect { link, .. } => {
                    peers.insert(Socket::Link(link), connect());
                    client.handle(now, Input::Connected { link, is_loopback: true });
                }
                Action::Disconnect(link) => drop(peers.remove(&Socket::Link(link))),
                Action::RefreshTopology => {}
                Action::Close(_) => return Ok([&received, client.output(Socket::Client)].concat()),
            }
        }
        let writable =
            peers.keys().copied().chain([Socket::Client]).find(|&to| !client.output(to).is_empty());
        if let Some(socket) = writable {
            let bytes = client.output(socket).to_vec();
            client.handle(now, Input::Written(socket, bytes.len()));
            match peers.get_mut(&socket) {
                Some(peer) => {
                    peer(&bytes).chunks(piece).for_each(|it| client.handle(now, Input::Received(socket, it)))
                }
                None => received.extend(bytes),
            }
        } else if let Some(bytes) = pieces.next().filter(|_| client.wants_read(Socket::Client)) {
            client.handle(now, Input::Received(Socket::Client, bytes));
        } else {
            return Ok(received);
        }
    }
    Err("the proxy never becomes idle".to_owned())
}

/// A client gets the same bytes as from the server itself.
pub(super) fn proxy_request(input: &[u8], rng: &mut Rng) -> Verdict {
    let server = || -> Peer<'_> {
        let mut bench = Bench::new();
        Box::new(move |bytes| bench.feed(bytes))
    };
    let piece = 1 << rng.usize(..12);
    run(cluster(), input, piece, server)?;
    // `Bench` words protocol errors differently from a real connection.
    let replies = |bytes: Vec<u8>| {
        bytes.escape_ascii().to_string().split("-ERR Protocol error").next().unwrap().to_owned()
    };
    let (proxied, direct) = (replies(run(group(), input, piece, server)?), replies(Bench::new().feed(input)));
    // The proxy refuses CLIENT REPLY in a transaction, where it would corrupt the reply of EXEC.
    let text = String::from_utf8_lossy(input).to_uppercase();
    let may_differ = text.split_once("MULTI").is_some_and(|(_, rest)| rest.contains("REPLY"));
    if proxied == direct || may_differ {
        Ok(())
    } else {
        Err(format!("the proxy answers {proxied}, the server {direct}"))
    }
}

/// The input is a client's requests, and then each response of a server. Empty lines separate them.
pub(super) fn proxy_reply(input: &[u8], rng: &mut Rng) -> Verdict {
    let lines: Vec<&[u8]> = input.split_inclusive(|&byte| byte == b'\n').collect();
    let sections: Vec<Vec<u8>> = lines.split(|line| *line == b"\n").map(<[_]>::concat).collect();
    let server = || -> Peer<'_> {
        let mut responses = sections[1..].iter();
        Box::new(move |_| responses.next().cloned().unwrap_or_default())
    };
    for topology in [group(), cluster()] {
        let received = run(topology, &sections[0], 1 << rng.usize(..12), server)?;
        let mut rest = &received[..];
        while let Ok(Some((_, len))) = vedette::base::resp::reply::parse(rest, 1 << 20) {
            rest = &rest[len..];
        }
        if rest.starts_with(b"@") {
            return Err(format!("a notice reaches the client: {}", received.escape_ascii()));
        }
    }
    Ok(())
}

/// A report that parses is a valid client name again, and is unchanged by that.
pub(super) fn proxy_report(input: &[u8], _: &mut Rng) -> Verdict {
    use vedette::base::model::proxy_status::ProxyStatus;
    let Some(report) = ProxyStatus::from_client_name(&String::from_utf8_lossy(input)) else { return Ok(()) };
    let name = report.to_client_name();
    let is_valid =
        name.bytes().all(|byte| byte.is_ascii_graphic()) && !report.host.contains(char::is_control);
    let is_unchanged = name.len() > 2048 || ProxyStatus::from_client_name(&name) == Some(report);
    if is_valid && is_unchanged { Ok(()) } else { Err(format!("the report becomes {name}")) }
}
