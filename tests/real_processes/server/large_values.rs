//! Large requests and replies: what unsent replies cost, and that they stay correct while their keys change.

use super::resident_memory::{MIB, info, repeat, status};
use crate::support::{Process, Wire, eventually};
use std::io::{Read, Write};
use std::net::TcpStream;

fn bulk(bytes: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat()
}

/// Sends the requests, and returns the connection once the server has run them all.
fn send_without_reading(server: &Process, wire: &mut Wire, requests: &[u8]) -> TcpStream {
    let mut client = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
    client.write_all(&[requests, b"RPUSH done 1\r\n"].concat()).unwrap();
    eventually("the requests have run", || wire.line("LPOP done").as_str().is_some());
    client
}

#[track_caller]
fn expect(client: &mut TcpStream, expected: &[u8]) {
    let mut received = vec![0; expected.len()];
    client.read_exact(&mut received).unwrap();
    assert!(received == expected);
}

#[test]
fn unsent_replies_take_about_their_own_size() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    wire.ask(&["SET", "a", &"x".repeat(2000)]);
    let before = status(&mut wire, "VmHWM:");
    let mut client = send_without_reading(&server, &mut wire, &b"GET a\r\n".repeat(50_000));
    let growth = status(&mut wire, "VmHWM:") - before;
    assert!(growth < 125_000_000, "{growth} bytes for 100 MB of replies");
    assert!(info(&mut wire, "mem_clients_normal") > 80 * MIB);
    expect(&mut client, &bulk(&[b'x'; 2000]).repeat(50_000));
}

#[test]
fn a_large_string_is_sent_without_a_copy_and_as_it_was_read() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    repeat(&mut wire, 4, "redis.call('SET', i, string.rep(i, 1000000))");
    let before = info(&mut wire, "used_memory");
    let mut client =
        send_without_reading(&server, &mut wire, &b"GET 1\r\nGET 2\r\nPING\r\nGET 3\r\nGET 4\r\n".repeat(15));
    assert!(info(&mut wire, "used_memory") < before + 4 * MIB);
    eventually("the strings count as data", || info(&mut wire, "used_memory_dataset") > 3 * MIB);
    wire.ask(&["SET", "1", &"y".repeat(1_000_000)]);
    for change in ["SETRANGE 2 5 y", "APPEND 3 y", "DEL 4"] {
        assert_eq!(wire.line(change).error(), None);
    }
    let [a, b, c, d] = (*b"1234").map(|digit| bulk(&vec![digit; 1_000_000]));
    expect(&mut client, &[a, b, b"+PONG\r\n".to_vec(), c, d].concat().repeat(15));
    assert_eq!(wire.line("GETRANGE 2 4 6").as_str(), Some("2y2"));
}

#[test]
fn a_pipeline_of_large_requests_of_any_size_is_stored_whole() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    let values: Vec<String> = (0..150).map(|n| format!("{n:03}").repeat(1 + n * n * 3)).collect();
    let set = |(n, value): (usize, &String)| {
        [b"*3\r\n".to_vec(), bulk(b"SET"), bulk(n.to_string().as_bytes()), bulk(value.as_bytes())].concat()
    };
    let requests = values.iter().enumerate().map(set).collect::<Vec<_>>().concat();
    let mut client = send_without_reading(&server, &mut wire, &requests);
    expect(&mut client, &b"+OK\r\n".repeat(values.len()));
    for (n, value) in values.iter().enumerate() {
        assert!(wire.ask(&["GET", &n.to_string()]).as_str() == Some(value), "{n}");
    }
}

#[test]
fn a_value_that_keeps_its_request_can_be_changed_saved_and_followed_by_more_requests() {
    let mut server = Process::vedette(&[]);
    let mut wire = server.connect();
    let values = Vec::from_iter((0..8).map(|n| format!("{n}abcdefghi").repeat(60_000 + n * 20_000)));
    let set = |(n, value): (usize, &String)| {
        let words = ["SET", &n.to_string(), value, "EX", "1000"].map(|word| bulk(word.as_bytes()));
        [b"*5\r\n".to_vec(), words.concat(), b"PING\r\n".to_vec()].concat()
    };
    let before = info(&mut wire, "used_memory");
    let requests = values.iter().enumerate().map(set).collect::<Vec<_>>().concat();
    let mut client = send_without_reading(&server, &mut wire, &requests);
    expect(&mut client, &b"+OK\r\n+PONG\r\n".repeat(values.len()));
    let growth = info(&mut wire, "used_memory") - before;
    assert!(growth < requests.len() as u64 * 11 / 10, "{growth} for {}", requests.len());
    for line in ["APPEND 0 !", "SETRANGE 1 0 !", "SAVE"] {
        assert_eq!(wire.line(line).error(), None);
    }
    let mut expected = values.clone();
    expected[0].push('!');
    expected[1].replace_range(..1, "!");
    for _ in 0..2 {
        for (n, value) in expected.iter().enumerate() {
            assert!(server.connect().ask(&["GET", &n.to_string()]).as_str() == Some(value), "{n}");
        }
        server.kill();
        server.restart();
    }
}
