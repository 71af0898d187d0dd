//! A sentinel started from a `sentinel.conf` listens on each `bind` address, or on all addresses if there is
//! none, as Redis Sentinel does.

use crate::support::fleet::Daemon;
use crate::support::{DEADLINE, eventually_with_logs, free_port, vedette};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

fn answers(host: &str, port: u16) -> bool {
    let Ok(mut stream) = TcpStream::connect((host, port)) else { return false };
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut reply = [0; 7];
    stream.write_all(b"PING\r\n").is_ok() && stream.read_exact(&mut reply).is_ok() && reply == *b"+PONG\r\n"
}

#[test]
fn sentinel_conf_binds_the_same_addresses_as_redis() {
    let dir = tempfile::tempdir().unwrap();
    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
    if !has_ipv6 {
        println!("NOT RUN: needs ipv6: enable IPv6 on the loopback interface");
    }
    let cases: [(&str, &str, &[&str], &[&str]); 2] = [
        ("silent", "", &["127.0.0.1", "127.0.0.3", "::1"], &[]),
        ("several", "bind 127.0.0.2 127.0.0.1 -192.0.2.1\n", &["127.0.0.2", "127.0.0.1"], &["127.0.0.3"]),
    ];
    for (name, bind, reachable, unreachable_hosts) in cases {
        let port = free_port();
        let home = dir.path().join(name);
        std::fs::create_dir_all(&home).unwrap();
        let file = home.join("sentinel.conf");
        let text =
            format!("{bind}port {port}\ndir {}\nsentinel monitor mymaster 127.0.0.1 1 1\n", home.display());
        std::fs::write(&file, text).unwrap();
        let peers = format!("1=127.0.0.1:{port}");
        let args = ["sentinel", file.to_str().unwrap(), "--id", "1", "--peers", &peers].map(str::to_owned);
        let mut one = Daemon::new(name.to_owned(), port, vedette(), args.to_vec(), home.join("log"));
        one.start();
        for host in reachable.iter().filter(|host| has_ipv6 || !host.contains(':')) {
            eventually_with_logs(&format!("{name}: listens on {host}"), || one.log(), || answers(host, port));
        }
        assert!(!unreachable_hosts.iter().any(|host| answers(host, port)), "{}", one.log());
    }
}
