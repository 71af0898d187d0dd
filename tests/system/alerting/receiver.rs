//! A mock webhook receiver that records requests, sends a configurable response and can go offline.

use crate::support::ReadSome;
use crate::support::free_port;
use serde_json::Value;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

#[derive(Clone)]
pub(super) struct ReceivedRequest {
    /// `webhook-id`.
    pub id: String,
    /// The request line and the headers.
    pub head: String,
    pub event: Value,
}

#[derive(Default)]
struct Response {
    text: String,
    /// Events of this type get a 400 instead.
    rejected_type: Option<&'static str>,
}

pub(super) struct Receiver {
    pub port: u16,
    requests: Arc<Mutex<Vec<ReceivedRequest>>>,
    response: Arc<Mutex<Response>>,
    open: Option<(Arc<AtomicBool>, JoinHandle<()>)>,
}

impl Receiver {
    pub(super) fn start() -> Receiver {
        // Avoid ephemeral ports, because the port must still be free after an offline period.
        let bind = || TcpListener::bind(("127.0.0.1", free_port())).ok();
        let listener = (0..10).find_map(|_| bind()).expect("a free port");
        let port = listener.local_addr().unwrap().port();
        let mut receiver = Receiver { port, requests: Arc::default(), response: Arc::default(), open: None };
        receiver.set_status(200);
        receiver.serve(listener);
        receiver
    }

    fn serve(&mut self, listener: TcpListener) {
        let stop = Arc::new(AtomicBool::new(false));
        let (stopped, got, response) = (stop.clone(), self.requests.clone(), self.response.clone());
        listener.set_nonblocking(true).unwrap();
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::SeqCst) {
                match listener.accept() {
                    Ok((stream, _)) => drop(answer(stream, &got, &response)),
                    Err(_) => std::thread::sleep(Duration::from_millis(5)),
                }
            }
        });
        self.open = Some((stop, thread));
    }

    /// Responds to every later request with this status. A 503 asks for a retry after 1 hour.
    pub(super) fn set_status(&self, code: u16) {
        self.answer_with(code, if code == 503 { "retry-after: 3600\r\n" } else { "" }, "");
    }

    /// Each line of `headers` ends with CRLF.
    pub(super) fn answer_with(&self, code: u16, headers: &str, body: &str) {
        *self.response.lock().unwrap() =
            Response { text: response_text(code, headers, body), rejected_type: None };
    }

    /// Lasts until the next status is set. Other events, which a stall can cause at any time, do not hold up the queue.
    pub(super) fn reject_only(&self, event_type: &'static str) {
        self.response.lock().unwrap().rejected_type = Some(event_type);
    }

    /// Closes the listener, so connections are refused.
    pub(super) fn stop_listening(&mut self) {
        if let Some((stop, thread)) = self.open.take() {
            stop.store(true, Ordering::SeqCst);
            thread.join().unwrap();
        }
    }

    pub(super) fn resume_listening(&mut self) {
        let listener = (0..200).find_map(|_| {
            let bound = TcpListener::bind(("127.0.0.1", self.port)).ok();
            if bound.is_none() {
                std::thread::sleep(Duration::from_millis(100));
            }
            bound
        });
        self.serve(listener.expect("its own port is free again"));
    }

    pub(super) fn requests(&self) -> Vec<ReceivedRequest> {
        self.requests.lock().unwrap().clone()
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.stop_listening();
    }
}

fn answer(
    mut stream: TcpStream,
    got: &Mutex<Vec<ReceivedRequest>>,
    response: &Mutex<Response>,
) -> std::io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut bytes = Vec::new();
    let mut chunk = [0; 4096];
    let (head, body) = loop {
        let count = stream.read_some(&mut chunk)?;
        if count == 0 {
            return Ok(());
        }
        bytes.extend_from_slice(&chunk[..count]);
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
        let length = header(head, "content-length").and_then(|value| value.parse().ok()).unwrap_or(0);
        if body.len() >= length {
            break (head.to_owned(), body.to_owned());
        }
    };
    let id = header(&head, "webhook-id").unwrap_or_default();
    let event: Value = serde_json::from_str(&body).unwrap_or(Value::Null);
    let answer = match &*response.lock().unwrap() {
        Response { rejected_type: Some(name), .. } if event["type"] == *name => response_text(400, "", ""),
        Response { text, .. } => text.clone(),
    };
    got.lock().unwrap().push(ReceivedRequest { id, head, event });
    stream.write_all(answer.as_bytes())
}

fn response_text(code: u16, headers: &str, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {code} so\r\n{headers}content-length: {length}\r\nconnection: close\r\n\r\n{body}")
}

fn header(head: &str, name: &str) -> Option<String> {
    head.lines().find_map(|line| {
        let (key, value) = line.split_once(':')?;
        key.eq_ignore_ascii_case(name).then(|| value.trim().to_owned())
    })
}
