//! `SORT ... BY ... ALPHA STORE` with missing and equal weights. A stock master replicates the command verbatim, so a
//! bundled replica or the replay of an archive must store the same list.

use super::executor::Executor;
use super::stock::Stock;
use crate::support::{Peer, Process};
use vedette::base::resp::Protocol;
use vedette::base::stdx::Rng;

/// Includes the lengths at which Redis changes how it chooses a pivot.
const LENGTHS: [usize; 7] = [3, 6, 7, 8, 40, 41, 100];
/// The command that creates a key, and the prefix of its elements.
const LIST: (&str, &str) = ("RPUSH", "m");
const INTSET: (&str, &str) = ("SADD", "");
const LISTPACK_SET: (&str, &str) = ("SADD", "m");

fn split(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(|argument| argument.as_bytes().to_vec()).collect()
}

fn commands(rng: &mut Rng, (create, prefix): (&str, &str), len: usize) -> Vec<String> {
    let mut elements = Vec::from_iter((0..len).map(|number| format!("{prefix}{number}")));
    rng.shuffle(&mut elements);
    let mut lines = vec![format!("{create} source {}", elements.join(" "))];
    for element in &elements {
        if rng.bool() {
            lines.push(format!("SET weight:{element} {}", rng.char('a'..='d')));
        }
    }
    for direction in ["ASC", "DESC"] {
        let random = format!(" LIMIT {} {}", rng.usize(..len), rng.usize(1..=len));
        for limit in ["", " LIMIT 0 1000", " LIMIT 1 -1", " LIMIT 0 2", random.as_str()] {
            lines.push(format!("SORT source BY weight:* ALPHA {direction}{limit} STORE sorted"));
            lines.push("LRANGE sorted 0 -1".to_owned());
        }
    }
    lines
}

fn assert_same_lists(stock: &mut Stock, sources: &[(&str, &str)]) {
    let mut rng = Rng::with_seed(1);
    for &source in sources {
        for len in LENGTHS.repeat(3) {
            let mut executor = Executor::new(1);
            stock.reset(Protocol::Resp2);
            let lines = commands(&mut rng, source, len);
            for (index, line) in lines.iter().enumerate() {
                let argv = split(line);
                let ours = executor.execute(&argv, Protocol::Resp2).escape_ascii().to_string();
                let theirs = stock.ask(&argv).escape_ascii().to_string();
                assert_eq!(ours, theirs, "{:?}", &lines[..=index]);
            }
        }
    }
}

/// Redis 7.0 keeps a small set of strings in a hash table, whose order is random.
#[test]
fn equal_weights_are_stored_as_in_redis_7() {
    assert_same_lists(&mut Stock::start(), &[LIST, INTSET]);
}

#[test]
fn equal_weights_are_stored_as_in_current_servers() {
    for peer in Peer::ALL {
        let Some(process) = Process::peer(peer, &[]) else { continue };
        assert_same_lists(&mut Stock::connect(process.port), &[LIST, INTSET, LISTPACK_SET]);
    }
}
