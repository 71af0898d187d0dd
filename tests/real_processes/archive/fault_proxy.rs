//! An HTTP proxy on loopback that records requests and injects the faults of an object store.

use parking_lot::{Condvar, Mutex};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Fault {
    #[default]
    None,
    /// Closes each connection without a response.
    Outage,
    /// Leaves each request unanswered until the fault changes.
    Silence,
    /// Answers 503 SlowDown to the first attempt of each request.
    Throttle,
    /// Closes the connection after 1 MiB of a response.
    CutResponses,
    /// Answers 403 to the second part of each multipart upload.
    RefuseSecondPart,
    /// Refuses objects and parts without a checksum, as S3 does under Object Lock.
    RequireChecksum,
    /// Refuses bulk deletion and checksum headers.
    BasicApi,
    /// Refuses to delete objects.
    RefuseDeletion,
    /// Stores each segment but loses the response, and then refuses to overwrite the segment.
    RefuseOverwrite,
    /// Refuses every object, as a policy does that requires an encryption header.
    RequireEncryption,
    /// Refuses to read snapshots, as S3 does after a transition to Glacier.
    Glacier,
}

#[derive(Default)]
struct Shared {
    fault: Mutex<Fault>,
    changed: Condvar,
    requests: Mutex<Vec<String>>,
}

pub(super) struct FaultProxy {
    pub(super) port: u16,
    shared: Arc<Shared>,
}

impl FaultProxy {
    pub(super) fn start(upstream: u16) -> FaultProxy {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = FaultProxy { port: listener.local_addr().unwrap().port(), shared: Arc::default() };
        let shared = Arc::downgrade(&proxy.shared);
        std::thread::spawn(move || {
            while let (Ok((client, _)), Some(shared)) = (listener.accept(), shared.upgrade()) {
                std::thread::spawn(move || shared.serve(&client, upstream));
            }
        });
        proxy
    }

    pub(super) fn set(&self, fault: Fault) {
        *self.shared.fault.lock() = fault;
        self.shared.changed.notify_all();
    }

    /// The path and query of each request with this method that contains `text`.
    pub(super) fn requests(&self, method: &str, text: &str) -> Vec<String> {
        let requests = self.shared.requests.lock();
        let matching = requests.iter().filter(|line| line.starts_with(method) && line.contains(text));
        matching.filter_map(|line| line.split(' ').nth(1)).map(str::to_owned).collect()
    }
}

impl Shared {
    /// Serves one request and closes the connection, so responses need no parsing.
    fn serve(&self, mut client: &TcpStream, upstream: u16) -> io::Result<()> {
        let mut input = BufReader::new(client);
        let head =
            Vec::from_iter(input.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
        let Some(request) = head.first() else { return Ok(()) };
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        input.read_exact(&mut body)?;
        let is_repeated = self.requests.lock().contains(request);
        self.requests.lock().push(request.clone());
        let fault = *self.fault.lock();
        let has_header = |prefix: &str| head.iter().any(|line| line.starts_with(prefix));
        let (is_put, is_bulk_delete) = (request.starts_with("PUT"), request.contains("?delete"));
        let is_segment_put = is_put && request.contains("/segments/");
        match fault {
            Fault::Outage => return Ok(()),
            Fault::Silence => {
                self.changed.wait_while(&mut self.fault.lock(), |fault| *fault == Fault::Silence);
                return Ok(());
            }
            Fault::Throttle if !is_repeated => return refuse(client, 503, "SlowDown"),
            Fault::RefuseSecondPart if request.contains("partNumber=2") => {
                return refuse(client, 403, "AccessDenied");
            }
            Fault::RequireChecksum if is_put && !has_header("x-amz-checksum-") => {
                let message = "Object Lock requires a Content-MD5 or x-amz-checksum- header.";
                return refuse_with(client, 400, "InvalidRequest", message);
            }
            Fault::BasicApi if is_bulk_delete || has_header("x-amz-checksum-") => {
                return refuse(client, 400, "InvalidArgument");
            }
            Fault::RefuseDeletion if is_bulk_delete => {
                let body = String::from_utf8_lossy(&body);
                let key = body.split(['<', '>']).skip_while(|text| *text != "Key").nth(1).unwrap();
                let error = format!("<Key>{key}</Key><Code>AccessDenied</Code><Message>Locked.</Message>");
                return respond(client, 200, &format!("<DeleteResult><Error>{error}</Error></DeleteResult>"));
            }
            Fault::RefuseDeletion if request.starts_with("DELETE") => {
                return refuse(client, 403, "RetentionPolicyNotMet");
            }
            Fault::RefuseOverwrite if is_segment_put && is_repeated => {
                return refuse(client, 403, "RetentionPolicyNotMet");
            }
            Fault::RequireEncryption if is_put && !has_header("x-amz-server-side-encryption") => {
                return refuse(client, 403, "AccessDenied");
            }
            Fault::Glacier
                if request.starts_with("GET") && request.contains(".rdb.zst ") && !request.contains('?') =>
            {
                return refuse(client, 403, "InvalidObjectState");
            }
            _ => {}
        }
        let mut server = TcpStream::connect(("127.0.0.1", upstream))?;
        server
            .write_all(&[head.join("\r\n").as_bytes(), b"\r\nconnection: close\r\n\r\n", &body].concat())?;
        if fault == Fault::RefuseOverwrite && is_segment_put {
            return io::copy(&mut server, &mut io::sink()).map(drop);
        }
        let limit = if fault == Fault::CutResponses { 1 << 20 } else { u64::MAX };
        io::copy(&mut server.take(limit), &mut client).map(drop)
    }
}

fn refuse(client: &TcpStream, status: u16, code: &str) -> io::Result<()> {
    refuse_with(client, status, code, "Injected fault.")
}

fn refuse_with(client: &TcpStream, status: u16, code: &str, message: &str) -> io::Result<()> {
    respond(client, status, &format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>"))
}

fn respond(mut client: &TcpStream, status: u16, body: &str) -> io::Result<()> {
    write!(
        client,
        "HTTP/1.1 {status} Injected\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}
