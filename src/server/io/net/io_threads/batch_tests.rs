//! Many clients in one turn, with and without io_uring. Uses Unix sockets, because their writes arrive
//! immediately.

use super::*;
use std::os::unix::net::UnixStream;

fn connect_clients(count: usize, has_ring: bool) -> (Harness, Vec<UnixStream>) {
    let mut harness = Harness::new();
    if has_ring {
        harness.thread.handle.send(ThreadMessage::OpenRing);
    }
    let join = |_| {
        let (client, served) = UnixStream::pair().unwrap();
        [&client, &served].into_iter().for_each(|end| end.set_nonblocking(true).unwrap());
        socket2::SockRef::from(&served).set_send_buffer_size(4096).unwrap();
        harness.thread.handle.send(ThreadMessage::Serve(Accepted::Unix(served, "crowd".into())));
        client
    };
    let clients = (0..count).map(join).collect();
    harness.turn();
    (harness, clients)
}

fn send(mut client: &UnixStream, request: &str) {
    client.write_all(request.as_bytes()).unwrap();
}

fn read_available(mut client: &UnixStream) -> String {
    let mut bytes = Vec::new();
    let end = if client.read_to_end(&mut bytes).is_ok() { "(closed)" } else { "" };
    String::from_utf8(bytes).unwrap() + end
}

#[test]
fn batch_handles_a_disconnect_and_a_partial_request() {
    for has_ring in [false, true] {
        let (mut harness, clients) = connect_clients(20, has_ring);
        clients[0].shutdown(std::net::Shutdown::Write).unwrap();
        send(&clients[1], "*1\r\n$2\r\n0");
        (2..20).for_each(|number| send(&clients[number], &format!("{number:02}\r\n")));
        harness.turn();
        assert_eq!(*harness.thread.service.batch_sizes.lock(), [16, 4]);
        assert_eq!(*harness.thread.service.ended.lock(), [0]);
        send(&clients[1], "1\r\n");
        harness.turn();
        (1..20).for_each(|number| {
            assert_eq!(read_available(&clients[number]), format!("$2\r\n{number:02}\r\n"))
        });
    }
}

#[test]
fn write_gate_is_checked_for_each_client_in_a_batch() {
    use GateDecision::{Never, Open, Unwritten, Wait};
    for has_ring in [false, true] {
        let (mut harness, clients) = connect_clients(5, has_ring);
        let service = harness.thread.service.clone();
        service.gate_overrides.lock().extend([(1, Wait), (2, Never), (3, Unwritten)]);
        // The lease ends while the log is written.
        service.gate_overrides_after_log.lock().extend([(3, Open), (4, Wait)]);
        clients.iter().for_each(|client| send(client, "x\r\n"));
        harness.turn();
        let replies = || clients.iter().map(read_available).collect::<Vec<_>>();
        assert_eq!(replies(), ["$1\r\nx\r\n", "", "(closed)", "$1\r\nx\r\n", ""]);
        service.gate_overrides.lock().clear();
        service.waiting.lock().drain(..).for_each(Waker::wake);
        harness.turn();
        assert_eq!(replies(), ["", "$1\r\nx\r\n", "(closed)", "", "$1\r\nx\r\n"]);
    }
}

#[test]
fn partial_writes_are_completed_later() {
    let (mut harness, clients) = connect_clients(4, true);
    let word: String = (10_000..13_000).map(|number| number.to_string()).collect();
    // Also larger than one read.
    clients.iter().for_each(|client| send(client, &format!("{word}\r\n").repeat(2)));
    harness.turn();
    let mut received: Vec<_> = clients.iter().map(read_available).collect();
    assert!(received.iter().all(|part| (1..word.len()).contains(&part.len())));
    for _ in 0..20 {
        harness.turn();
        received.iter_mut().zip(&clients).for_each(|(received, client)| *received += &read_available(client));
    }
    assert!(received.iter().all(|whole| *whole == format!("$15000\r\n{word}\r\n").repeat(2)));
}

/// Full sync steps must not run between an acknowledgement and the stream to the other replicas.
#[test]
fn idle_period_starts_after_output_is_sent_and_ends_without_wakeups() {
    let (mut harness, clients) = connect_clients(2, true);
    let service = harness.thread.service.clone();
    send(&clients[0], "write\r\n");
    harness.turn();
    service.outboxes.lock()[1].push("stream".into(), 100);
    harness.turn();
    assert_eq!(
        (read_available(&clients[1]), service.idle_steps.load(Ordering::Relaxed)),
        ("stream".into(), 0)
    );
    harness.run_without_wakeups_until(|thread| !thread.idle.is_active());
    assert_eq!(service.idle_steps.load(Ordering::Relaxed), 2, "the steps of one idle period");
}
