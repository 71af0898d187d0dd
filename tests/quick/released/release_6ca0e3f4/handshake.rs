//! The peer handshake and its frames. A recording cannot be replayed, because each side picks a new nonce.
//! `transcript` therefore restates the protocol, and both the recording and the current code must match it.

use super::fixture;
use crate::released::raft_log::CLUSTER_SECRET;
use hmac::{Hmac, KeyInit, Mac};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use vedette::base::model::Address;
use vedette::sentinel::io::peer_link::{self, PeerIdentity, Secret};

const PREFACE: &[u8] = b"\0VEDETTE-PEER/1\n";
/// After the preface, the length and the kind. Both recorded hellos have the same length.
const HELLO: std::ops::Range<usize> = 19..172;
const NONCE_BYTES: usize = 32;
/// The first frames of both sides: the version, the sentinel's own settings, and a keepalive.
const BODIES: [&[u8]; 3] = [
    b"\x1f\x05\0\0\x000.4.0",
    b"\x04\0\0\0\0\0\0\0\0\x02\0\0\0\x0e\0\0\0LOCAL-SETTINGSY\0\0\0\
      [{\"rotation\":{\"accepts_both_passwords\":false,\"allows_plaintext\":false,\"trusted_cas\":[]}}]",
    b"",
];

fn hmac(key: &[u8], text: &[u8]) -> Vec<u8> {
    Hmac::<sha2::Sha256>::new_from_slice(key).unwrap().chain_update(text).finalize().into_bytes().to_vec()
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_le_bytes(), bytes].concat()
}

/// What one side sends: its handshake, and the frames of [`BODIES`].
fn transcript(side: &str, [dialler, acceptor]: [&[u8]; 2]) -> Vec<u8> {
    let prove = |label: &str, payload: &[u8]| {
        let parts = [label.as_bytes(), dialler, acceptor, payload].map(with_length).concat();
        hmac(CLUSTER_SECRET.as_bytes(), &[PREFACE, &parts].concat())
    };
    let mut messages = match side {
        "dialler" => vec![(1, dialler.to_vec()), (2, prove(side, &[]))],
        _ => vec![(1, acceptor.to_vec())],
    };
    messages.push((3, [vec![0], prove(&format!("verdict of the {side}"), &[0])].concat()));
    let mut bytes = PREFACE.to_vec();
    for (kind, message) in messages {
        bytes.extend(u16::try_from(message.len() + 1).unwrap().to_le_bytes());
        bytes.push(kind);
        bytes.extend(message);
    }
    let key = prove(&format!("frames of the {side}"), &[]);
    for (counter, frame) in (0_u64..).zip(BODIES) {
        bytes.extend(with_length(frame));
        bytes.extend(&hmac(&key, &[&counter.to_le_bytes(), frame].concat())[..16]);
    }
    bytes
}

#[tokio::test]
async fn the_released_dialler_is_accepted_and_exchanges_frames() {
    let (dialler, acceptor) = (fixture("peer-dialler.bin"), fixture("peer-acceptor.bin"));
    let hellos = [&dialler[HELLO], &acceptor[HELLO]];
    assert_eq!(transcript("dialler", hellos), dialler);
    assert_eq!(transcript("acceptor", hellos), acceptor);

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let current = async {
        let identity = PeerIdentity {
            cluster: String::new(),
            id: 2,
            uuid: "80be325f1615d4d6ccd320de007d2486".to_owned(),
            run_id: "6af67241cafa5fc7b5c1d0459a22cccee15dafa4".to_owned(),
            address: Some(Address::new("127.0.0.1", 3703)),
            log_version: 10,
        };
        let secret = Secret::new(CLUSTER_SECRET.as_bytes()).unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let mut link = peer_link::accept(stream.into(), &identity, &secret, &|_| Ok(())).await.unwrap();
        assert_eq!((link.peer.id, link.peer.log_version), (1, 10));
        assert_eq!(link.peer.uuid, "fa4710e9aa798a011ed9027ee2b1475a");
        assert_eq!(link.peer.address, Some(Address::new("127.0.0.1", 3701)));
        for body in BODIES {
            assert_eq!(link.reader.read_body().await.unwrap(), body);
            link.writer.put(body);
        }
        link.writer.flush().await.unwrap();
    };
    let released = async {
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        stream.write_all(&dialler[..HELLO.end]).await.unwrap();
        let mut received = vec![0; HELLO.end];
        stream.read_exact(&mut received).await.unwrap();
        let hello = received[HELLO].to_vec();
        assert_eq!(hello[NONCE_BYTES..], acceptor[HELLO][NONCE_BYTES..]);
        let hellos = [&dialler[HELLO], &hello];
        stream.write_all(&transcript("dialler", hellos)[HELLO.end..]).await.unwrap();
        stream.shutdown().await.unwrap();
        stream.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, transcript("acceptor", hellos));
    };
    tokio::join!(current, released);
}
