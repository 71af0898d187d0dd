//! Tests against real TLS receivers on loopback: a valid one, and one for each certificate error.

use super::tests::{event, from, soon, start, webhook};
use super::*;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    file: tempfile::NamedTempFile,
}

impl Authority {
    fn new(name: &str) -> Authority {
        let mut parameters = CertificateParams::new(Vec::<String>::new()).unwrap();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), parameters.self_signed(&key).unwrap().pem()).unwrap();
        Authority { issuer: Issuer::new(parameters, key), file }
    }
}

/// A TLS acceptor whose certificate expires in year `end`. It is self-signed if `by` is `None`.
fn acceptor(name: &str, end: i32, by: Option<&Authority>) -> TlsAcceptor {
    crate::io::net::tls::install_provider();
    let mut parameters = CertificateParams::new(vec![name.to_owned()]).unwrap();
    parameters.not_before = rcgen::date_time_ymd(2001, 1, 1);
    parameters.not_after = rcgen::date_time_ymd(end, 1, 1);
    let key = KeyPair::generate().unwrap();
    let certificate = match by {
        Some(authority) => parameters.signed_by(&key, &authority.issuer).unwrap(),
        None => parameters.self_signed(&key).unwrap(),
    };
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(crate::io::net::tls::base_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key)
        .unwrap();
    TlsAcceptor::from(Arc::new(config))
}

/// Replies 200 to every client that completes the handshake, and forwards the request to the test.
async fn receiver(acceptor: TlsAcceptor) -> (u16, mpsc::UnboundedReceiver<String>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (got, requests) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (acceptor, got) = (acceptor.clone(), got.clone());
            tokio::spawn(async move {
                let Ok(mut stream) = acceptor.accept(stream).await else { return };
                let mut text = Vec::new();
                let mut chunk = [0; 4096];
                // The body is JSON, so a read that ends with `}` is taken as the end of the request.
                while !text.ends_with(b"}") {
                    match stream.read(&mut chunk).await {
                        Ok(count) if count > 0 => text.extend_from_slice(&chunk[..count]),
                        _ => return,
                    }
                }
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
                let _ = stream.flush().await;
                let _ = got.send(String::from_utf8_lossy(&text).into_owned());
            });
        }
    });
    (port, requests)
}

fn private(port: u16, authority: &Authority) -> WebhookConfig {
    let mut config = webhook("ops", &format!("https://localhost:{port}/hook?key=hunter2"));
    config.ca_file = Some(authority.file.path().to_owned());
    config
}

#[tokio::test]
async fn private_ca_is_trusted_with_ca_file() {
    let authority = Authority::new("ours");
    let (port, mut requests) = receiver(acceptor("localhost", 2090, Some(&authority))).await;
    let (sender, mut progress) = start(&[private(port, &authority)]);
    sender.own("ops", from(1));
    sender.event(event(1));
    let request = soon(requests.recv()).await;
    assert!(request.starts_with("POST /hook?key=hunter2 HTTP/1.1\r\n") && request.contains("+switch-master"));
    assert_eq!(soon(progress.recv()).await.up_to, 1);
}

#[tokio::test]
async fn self_signed_certificate_is_trusted_as_its_own_ca_file() {
    let mut parameters = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let (key, file) = (KeyPair::generate().unwrap(), tempfile::NamedTempFile::new().unwrap());
    let certificate = parameters.self_signed(&key).unwrap();
    std::fs::write(file.path(), certificate.pem()).unwrap();
    crate::io::net::tls::install_provider();
    let private_key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(crate::io::net::tls::base_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let config = config.with_single_cert(vec![certificate.der().clone()], private_key).unwrap();
    let (port, mut requests) = receiver(TlsAcceptor::from(Arc::new(config))).await;
    let (sender, _progress) =
        start(&[private(port, &Authority { issuer: Issuer::new(parameters, key), file })]);
    sender.own("ops", from(1));
    sender.event(event(1));
    assert!(soon(requests.recv()).await.contains("+switch-master"));
}

#[tokio::test]
async fn https_is_tunnelled_through_the_proxy_and_only_the_proxy_sees_its_password() {
    let authority = Authority::new("ours");
    let (port, mut requests) = receiver(acceptor("localhost", 2090, Some(&authority))).await;
    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut config = private(port, &authority);
    config.proxy = Some(format!("http://me:pw@localhost:{}", proxy.local_addr().unwrap().port()));
    let (sender, mut progress) = start(&[config]);
    sender.own("ops", from(1));
    sender.event(event(1));

    let (mut client, _) = soon(async { proxy.accept().await.ok() }).await;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(char::from(client.read_u8().await.unwrap()));
    }
    assert!(head.starts_with(&format!("CONNECT localhost:{port} ")), "{head}");
    assert!(head.contains("Basic bWU6cHc=") && !head.contains("hunter2"), "{head}");
    let mut upstream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut upstream).await });

    let request = soon(requests.recv()).await;
    assert!(request.contains("+switch-master") && !request.contains("bWU6cHc="), "{request}");
    assert_eq!(soon(progress.recv()).await.up_to, 1);
}

#[tokio::test]
async fn invalid_certificates_are_reported_without_url_secrets() {
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    for (acceptor, reason) in [
        (acceptor("localhost", 2002, Some(&ours)), "has expired"),
        (acceptor("other.example", 2090, Some(&ours)), "does not match the URL's host name"),
        (acceptor("localhost", 2090, None), "signed by an untrusted CA"),
        (acceptor("localhost", 2090, Some(&theirs)), "signed by an untrusted CA"),
    ] {
        let (port, mut requests) = receiver(acceptor).await;
        let (sender, _progress) = start(&[private(port, &ours)]);
        sender.own("ops", from(1));
        sender.event(event(1));
        let mut status = sender.status();
        let last_error = soon(async {
            status.wait_for(|all| all.first().is_some_and(|hook| hook.last_error.is_some())).await.ok()
        });
        let last_error = last_error.await[0].last_error.clone().unwrap();
        assert!(last_error.contains(reason), "{last_error}");
        assert!(!last_error.contains("hunter2"), "{last_error}");
        assert!(requests.try_recv().is_err(), "no request was sent");
    }
}

#[tokio::test]
async fn only_system_cas_are_trusted_without_ca_file() {
    let authority = Authority::new("ours");
    let (port, _requests) = receiver(acceptor("localhost", 2090, Some(&authority))).await;
    let mut config = private(port, &authority);
    config.ca_file = None;
    let (sender, _progress) = start(&[config]);
    sender.own("ops", from(1));
    sender.event(event(1));
    let mut status = sender.status();
    let last_error = soon(async {
        status.wait_for(|all| all.first().is_some_and(|hook| hook.last_error.is_some())).await.ok()
    });
    let last_error = last_error.await[0].last_error.clone().unwrap();
    assert!(last_error.contains("certificate"), "{last_error}");
}
