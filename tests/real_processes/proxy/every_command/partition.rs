//! Cuts a proxy off from a master that the sentinels still reach. The proxy asks a forwarder in place of the sentinel,
//! and so learns a port that drops all packets in place of the master's.

use crate::support::{ReadSome, free_port};
use socket2::{Domain, Socket, Type};
use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;
use vedette::base::resp::{Protocol, Reply, Writer, reply};

pub(super) struct Partition {
    /// The port to give to the proxy.
    pub(super) sentinel: u16,
    _full_listener: Socket,
}

impl Partition {
    pub(super) fn start(sentinel: u16, master: u16) -> Partition {
        let [own, dropping] = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], free_port())));
        // The kernel drops the packets of new connections while a listener's queue is full.
        let full_listener = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        full_listener.bind(&dropping.into()).unwrap();
        full_listener.listen(0).unwrap();
        while TcpStream::connect_timeout(&dropping, Duration::from_millis(200)).is_ok() {}

        let listener = TcpListener::bind(own).unwrap();
        // The proxy also connects to each sentinel that a sentinel lists.
        let replaced = [
            (master.to_string(), dropping.port().to_string()),
            (format!("127.0.0.1:{sentinel}"), own.to_string()),
        ];
        thread::spawn(move || {
            for proxy in listener.incoming().flatten() {
                let Ok(sentinel) = TcpStream::connect(("127.0.0.1", sentinel)) else { return };
                let (mut from, mut to) = (proxy.try_clone().unwrap(), sentinel.try_clone().unwrap());
                let replaced = replaced.clone();
                thread::spawn(move || std::io::copy(&mut from, &mut to));
                thread::spawn(move || forward_replies(sentinel, proxy, &replaced));
            }
        });
        Partition { sentinel: own.port(), _full_listener: full_listener }
    }
}

fn forward_replies(
    mut from: TcpStream,
    mut to: TcpStream,
    replaced: &[(String, String)],
) -> std::io::Result<()> {
    let (mut input, mut chunk) = (Vec::new(), [0; 16 * 1024]);
    while let count @ 1.. = from.read_some(&mut chunk)? {
        input.extend_from_slice(&chunk[..count]);
        let mut out = Vec::new();
        while let Some((reply, len)) = reply::parse(&input, 1 << 24).unwrap() {
            input.drain(..len);
            write(&reply, replaced, &mut Writer::new(&mut out, Protocol::Resp2));
        }
        to.write_all(&out)?;
    }
    Ok(())
}

fn write(reply: &Reply, replaced: &[(String, String)], out: &mut Writer<'_>) {
    match reply {
        Reply::Bulk(bytes) => {
            let replacement = replaced.iter().find(|(old, _)| old.as_bytes() == bytes.as_slice());
            out.bulk(replacement.map_or(bytes.as_slice(), |(_, new)| new.as_bytes()));
        }
        Reply::Array(items) => {
            out.array(items.len());
            items.iter().for_each(|item| write(item, replaced, out));
        }
        Reply::Simple(text) => out.simple(text),
        Reply::Error(text) => out.error(text),
        Reply::Integer(value) => out.integer(*value),
        Reply::Null => out.null(),
        other => panic!("the proxy speaks RESP2 to sentinels, but got {other:?}"),
    }
}
