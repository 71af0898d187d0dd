//! Blocking stream reads: clients are served in order and get an error when their group is removed.

use crate::support::{Process, Wire, eventually};
use vedette::base::resp::Reply;

fn waiting(wire: &mut Wire, count: usize) {
    let want = format!("blocked_clients:{count}\r\n");
    eventually(&want, || wire.line("INFO clients").as_str().unwrap_or_default().contains(&want));
}

/// The ids in a reply of XREAD to one stream.
fn ids(reply: &Reply) -> Vec<String> {
    let part = |reply: &Reply, at: usize| reply.as_array().and_then(|parts| parts.get(at).cloned());
    let entries = part(reply, 0).and_then(|stream| part(&stream, 1)).unwrap_or(Reply::Null);
    let entries = entries.as_array().unwrap_or(&[]);
    entries.iter().filter_map(|entry| part(entry, 0)?.as_str().map(str::to_owned)).collect()
}

#[test]
fn blocked_stream_readers_are_served_on_xadd() {
    let server = Process::vedette(&[]);
    let (mut first, mut second, mut writer) = (server.connect(), server.connect(), server.connect());
    writer.line("XADD s 1-1 a 1");
    writer.line("XADD t 7-0 a 1");
    first.send(&["XREAD", "BLOCK", "0", "STREAMS", "s", "t", "$", "$"]);
    waiting(&mut writer, 1);
    second.send(&["XREAD", "COUNT", "1", "BLOCK", "0", "STREAMS", "s", "1-1"]);
    waiting(&mut writer, 2);
    writer.line("MULTI");
    writer.line("XADD s 2-1 a 1");
    writer.line("XADD s 2-2 a 1");
    writer.line("EXEC");
    assert_eq!(ids(&first.next().unwrap()), ["2-1", "2-2"], "the entries after the ID that $ resolved to");
    assert_eq!(ids(&second.next().unwrap()), ["2-1"], "XREAD does not consume entries");

    assert_eq!(first.line("XREAD BLOCK 50 STREAMS s $"), Reply::Null);
    assert_eq!(ids(&first.line("XREAD BLOCK 50 STREAMS s 2-1")), ["2-2"]);
    first.line("MULTI");
    first.line("XREAD BLOCK 0 STREAMS s $");
    assert_eq!(first.line("EXEC").as_array(), Some(&[Reply::Null][..]), "no waiting inside a transaction");
    // The client stays blocked while the key has another type or does not exist.
    first.send(&["XREAD", "BLOCK", "0", "STREAMS", "u", "$"]);
    waiting(&mut writer, 1);
    writer.line("SET u x");
    writer.line("DEL u");
    writer.line("XADD u 1-1 a 1");
    assert_eq!(ids(&first.next().unwrap()), ["1-1"]);
    first.send(&["XREAD", "BLOCK", "0", "STREAMS", "u", "$"]);
    waiting(&mut writer, 1);
    first.close();
    waiting(&mut writer, 0);
}

#[test]
fn blocked_consumers_are_served_in_order_and_notified_of_group_removal() {
    let server = Process::vedette(&[]);
    let (mut first, mut second, mut writer) = (server.connect(), server.connect(), server.connect());
    writer.line("XGROUP CREATE s g $ MKSTREAM");
    let read = |wire: &mut Wire, name: &str| {
        wire.send(&["XREADGROUP", "GROUP", "g", name, "COUNT", "1", "BLOCK", "0", "STREAMS", "s", ">"]);
    };
    read(&mut first, "one");
    waiting(&mut writer, 1);
    read(&mut second, "two");
    waiting(&mut writer, 2);
    writer.line("XADD s 1-1 a 1");
    assert_eq!(ids(&first.next().unwrap()), ["1-1"]);
    waiting(&mut writer, 1);
    writer.line("XADD s 1-2 a 1");
    assert_eq!(ids(&second.next().unwrap()), ["1-2"]);
    let pending = writer.line("XPENDING s g - + 10 one");
    assert_eq!(pending.as_array().map(<[Reply]>::len), Some(1));

    let no_stream = "UNBLOCKED the stream key no longer exists";
    let answers = [
        ("XGROUP DESTROY s g", "NOGROUP the consumer group this client was blocked on no longer exists"),
        ("DEL s", no_stream),
        ("SET s x", no_stream),
        ("PEXPIRE s 5", no_stream),
        ("FLUSHALL", no_stream),
    ];
    for (command, answer) in answers {
        writer.line("DEL s");
        writer.line("XGROUP CREATE s g $ MKSTREAM");
        read(&mut first, "one");
        waiting(&mut writer, 1);
        writer.line(command);
        let reply = first.next().unwrap();
        assert_eq!(reply.error(), Some(answer), "{command}");
    }
}
