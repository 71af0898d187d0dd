//! Certificates like those of Redis' `utils/gen-test-certs.sh`: RSA, a common name and no subjectAltName, and X.509
//! version 1 where no extension is given.

use super::tls_server::server;
use crate::support::fleet::{Daemon, GROUP};
use crate::support::{eventually_with_logs, external, free_ports, redis_cli, vedette};
use std::fs;
use std::path::Path;
use std::process::Command;
use vedette::base::config::tls_rules::{TlsRules, Versions};
use vedette::base::model::TlsFault;
use vedette::io::net::tls::{
    Acceptor, ClientAuth, ClientPems, Connector, ServerPems, TlsContextError, TlsError,
};

const ALT_NAME: &str = "subjectAltName=DNS:other.example";
const NO_ALT_NAME: &str = "keyUsage=digitalSignature,keyEncipherment";

struct Files(tempfile::TempDir);

impl Files {
    /// Creates the CAs `ca` and `stranger`, which have the same subject name.
    fn new() -> Self {
        let files = Files(tempfile::tempdir().unwrap());
        for ca in ["ca", "stranger"] {
            files.openssl(&format!(
                "req -x509 -newkey rsa:2048 -nodes -keyout {ca}.key -subj /CN=CA -out {ca}.crt"
            ));
        }
        files.openssl(
            "req -newkey rsa:2048 -nodes -keyout leaf.key -subj /O=Test/CN=Generic-cert -out leaf.csr",
        );
        files
    }

    fn openssl(&self, line: &str) {
        let output = external("openssl").args(line.split_whitespace()).current_dir(self.0.path()).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// A certificate for `leaf.key`; version 1 without an extension.
    fn issue(&self, name: &str, ca: &str, days: i32, extension: Option<&str>) {
        fs::write(self.path("extensions"), extension.unwrap_or_default()).unwrap();
        let extend = if extension.is_some() { "-extfile extensions" } else { "" };
        self.openssl(&format!(
            "x509 -req -in leaf.csr -CA {ca}.crt -CAkey {ca}.key -days {days} {extend} -out {name}.crt"
        ));
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap()
    }

    fn acceptor(&self, name: &str, key: &str, rules: &TlsRules) -> Result<Acceptor, TlsContextError> {
        Acceptor::new(&ServerPems {
            certificate: self.read(&format!("{name}.crt")),
            key: self.read(key),
            ca: Some(self.read("ca.crt")),
            clients: ClientAuth::Required,
            alpn: None,
            rules: rules.clone(),
        })
    }

    /// The faults that the server and the client see in one handshake.
    async fn handshake(
        &self,
        server: &str,
        client: &str,
        name: Option<&str>,
        rules: &TlsRules,
    ) -> [Option<TlsFault>; 2] {
        let acceptor = self.acceptor(server, "leaf.key", rules).unwrap();
        let identity = Some((self.read(&format!("{client}.crt")), self.read("leaf.key")));
        let pems = ClientPems { ca: self.read("ca.crt"), identity, rules: rules.clone() };
        let connector = Connector::new(&pems, name.map(str::to_owned)).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dialled = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let accepted = listener.accept().await.unwrap().0;
        let (served, connected) =
            tokio::join!(acceptor.accept(accepted), connector.connect(dialled, "Generic-cert"));
        [served.err(), connected.err()].map(|error| match error? {
            TlsError::Fault(fault) => Some(fault),
            TlsError::Io(_) => Some(TlsFault::Broken),
        })
    }
}

#[tokio::test]
async fn common_name_matches_only_if_configured_and_ca_is_always_verified() {
    let files = Files::new();
    files.issue("v1", "ca", 30, None);
    files.issue("v3", "ca", 30, Some(NO_ALT_NAME));
    files.issue("named", "ca", 30, Some(ALT_NAME));
    files.issue("foreign", "stranger", 30, None);
    files.issue("expired", "ca", -1, None);
    let name = Some("generic-cert");
    for versions in [Versions::Newest, Versions::Older] {
        let rules = TlsRules { versions, ..TlsRules::default() };
        for good in ["v1", "v3"] {
            assert_eq!(files.handshake(good, good, name, &rules).await, [None, None], "{good}");
            assert_eq!(files.handshake(good, good, None, &rules).await[1], Some(TlsFault::NoAltName));
            assert_eq!(
                files.handshake(good, good, Some("other"), &rules).await[1],
                Some(TlsFault::WrongName)
            );
        }
        assert_eq!(files.handshake("named", "v1", name, &rules).await[1], Some(TlsFault::WrongName));
        for (bad, fault) in [("foreign", TlsFault::UnknownCa), ("expired", TlsFault::Expired)] {
            assert_eq!(files.handshake(bad, "v1", name, &rules).await[1], Some(fault), "server {bad}");
            assert_eq!(files.handshake("v1", bad, name, &rules).await[0], Some(fault), "client {bad}");
        }
    }
    assert_eq!(files.acceptor("v1", "ca.key", &TlsRules::default()).err(), Some(TlsContextError::Mismatch));
}

fn vedette_output(args: &[&str]) -> String {
    let output = Command::new(vedette()).args(args).output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn check_makes_a_handshake_with_itself() {
    let files = Files::new();
    let new_ca = |name: &str, key: &str| {
        files.openssl(&format!(
            "req -x509 -newkey {key} -nodes -keyout {name}.key -subj /CN={name} -out {name}.crt"
        ));
    };
    new_ca("own", "ec -pkeyopt ec_paramgen_curve:P-256 -sha512");
    new_ca("p521", "ec -pkeyopt ec_paramgen_curve:P-521");
    files.issue("of-p521", "p521", 90, Some(NO_ALT_NAME));
    files.issue("foreign", "stranger", 90, Some(NO_ALT_NAME));
    for (certificate, key, ca, warning) in [
        ("own", "own", "own", None),
        ("of-p521", "leaf", "p521", Some("signed with an unsupported algorithm; issue it with")),
        ("p521", "p521", "p521", Some("ECDSA with P-256 or P-384")),
        ("foreign", "leaf", "ca", Some("not signed by a trusted CA")),
    ] {
        let [certificate, key, ca] =
            [format!("{certificate}.crt"), format!("{key}.key"), format!("{ca}.crt")]
                .map(|name| files.path(&name));
        let text = format!(
            "port 0\ntls-port {}\ntls-replication yes\ntls-cert-file {certificate}\ntls-key-file {key}\n\
             tls-ca-cert-file {ca}\n",
            free_ports(1)[0]
        );
        fs::write(files.path("server.conf"), text).unwrap();
        let output = vedette_output(&["check", &files.path("server.conf")]);
        let output = Vec::from_iter(output.split_whitespace()).join(" ");
        match warning {
            Some(warning) => assert!(output.contains(warning) && output.contains(&certificate), "{output}"),
            None => assert!(!output.contains("handshake") && !output.contains("algorithm"), "{output}"),
        }
    }
}

fn start_sentinel(dir: &Path, file: &str, port: u16, flags: &[&str]) -> Daemon {
    let args = ["sentinel", file].iter().chain(flags).map(|word| (*word).to_owned()).collect();
    Daemon::new("sentinel".into(), port, vedette(), args, dir.join(format!("{port}.log"))).started()
}

#[test]
fn certificates_without_a_name_need_the_optional_check() {
    let files = Files::new();
    files.issue("v1", "ca", 30, None);
    files.issue("named", "ca", 30, Some(ALT_NAME));
    let (dir, ports) = (files.0.path(), free_ports(5));
    let [crt, key, ca] = ["v1.crt", "leaf.key", "ca.crt"].map(|name| files.path(name));
    let tls = |port: u16, crt: &str| -> Vec<String> {
        let port = port.to_string();
        let args =
            ["--tls-port", &port, "--tls-cert-file", crt, "--tls-key-file", &key, "--tls-ca-cert-file", &ca];
        args.into_iter().chain(["--tls-replication", "yes"]).map(str::to_owned).collect()
    };
    let master = ports[0].to_string();
    let follow = ["--replicaof", "127.0.0.1", &master, "--tls-verify-name", "optional"];
    let _servers = [
        server("redis-server", dir, "stock", &tls(ports[0], &crt), &["--repl-diskless-sync-delay", "0"]),
        server("vedette", dir, "bundled", &tls(ports[1], &crt), &follow),
        server("vedette", dir, "misnamed", &tls(ports[2], &files.path("named.crt")), &[]),
    ];

    let conf = format!(
        "port 0\ntls-port {}\ntls-cert-file {crt}\ntls-key-file {key}\ntls-ca-cert-file {ca}\ntls-replication yes\ndir {}\n\
         sentinel monitor {GROUP} 127.0.0.1 {master} 1\nsentinel monitor misnamed 127.0.0.1 {} 1\n",
        ports[3],
        dir.display(),
        ports[2]
    );
    fs::write(files.path("sentinel.conf"), &conf).unwrap();
    let peers = format!("1=127.0.0.1:{}", ports[3]);
    let mut sentinel =
        start_sentinel(dir, &files.path("sentinel.conf"), ports[3], &["--id", "1", "--peers", &peers]);
    sentinel.await_log("has no subjectAltName");
    sentinel.kill();
    fs::write(files.path("sentinel.conf"), conf + "tls-verify-name optional\n").unwrap();
    sentinel.start();
    let flags = ["--tls", "--cacert", &ca, "--cert", &crt, "--key", &key];
    eventually_with_logs(
        "the replica is watched, and the server with another name is refused",
        || sentinel.log(),
        || {
            let replicas =
                redis_cli(sentinel.port, &flags.map(str::to_owned), &["SENTINEL", "REPLICAS", GROUP]);
            replicas.contains("master-link-status\nok") && sentinel.log().contains("is for another name")
        },
    );
    sentinel.await_log("tls-verify-name is optional");
    let address = format!("127.0.0.1:{}", sentinel.port);
    let status = |more: &[&str]| vedette_output(&[&["status", "-s", &address], &flags[..], more].concat());
    assert!(status(&[]).contains("has no subjectAltName"));
    assert!(status(&["--tls-verify-name", "optional"]).contains(GROUP));
    assert!(status(&["--sni", "Generic-cert"]).contains(GROUP));

    let yaml = format!(
        "id: 1\nport: {0}\ndir: {1}\ntls-cert-file: {crt}\ntls-key-file: {key}\ntls-ca-cert-file: {ca}\ntls-replication: yes\n\
         peers: [{{ id: 1, address: \"127.0.0.1:{0}\" }}]\nmasters: [{{ name: m, address: \"127.0.0.1:{master}\", quorum: 1 }}]\n",
        ports[4],
        files.path("strict")
    );
    let file = files.path("sentinel.yaml");
    fs::write(&file, yaml).unwrap();
    let checked = vedette_output(&["check", &file]);
    assert!(checked.contains("\"Generic-cert\"") && checked.contains("openssl x509"), "{checked}");
    let strict = start_sentinel(dir, &file, ports[4], &[]);
    eventually_with_logs(
        "the cause is logged",
        || strict.log(),
        || strict.log().contains("has no subjectAltName"),
    );
}
