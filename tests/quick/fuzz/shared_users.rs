//! Fuzzes the text of a shared user, the updates that a server gets, and the file in which it stores them.

use super::{Target, Verdict};
use crate::support::bench::Bench;
use vedette::base::model::shared_state::{Entry, SharedState, SharedUser};
use vedette::base::stdx::Rng;
use vedette::server::Action;

fn shared_user(input: &[u8], _: &mut Rng) -> Verdict {
    let value = Some(SharedUser::Rules(String::from_utf8_lossy(input).into_owned()));
    let mut state = SharedState::default();
    state.users.insert("app".to_owned(), Entry { revision: 1, value });
    state.revision = 1;
    let mut bench = Bench::new();
    let is_refused = bench.ask(&[b"VEDETTE", b"SETSHARED", b"g", &state.encode()]).starts_with(b"-");
    let is_reported = String::from_utf8_lossy(&bench.ask(&[b"INFO", b"vedette"])).contains("cannot apply");
    let exists = bench.ask(&[b"ACL", b"USERS"]).starts_with(b"*2");
    if exists == (is_refused || is_reported) {
        Err("expected either the user or an error".into())
    } else {
        Ok(())
    }
}

#[test]
fn shared_users() {
    Target { name: "shared_users", mutations: 100, memory_max: 32 << 20, judge: shared_user }.run();
}

/// The input is tried as a file, and then each of its lines as an update and as a query.
fn shared_file(input: &[u8], _: &mut Rng) -> Verdict {
    let mut bench = Bench::new();
    let mut file = match bench.server.restore_shared_file(input, true) {
        Ok(()) => input.to_vec(),
        Err(error) if error.is_empty() => return Err("an empty error".into()),
        Err(_) => Vec::new(),
    };
    for line in input.split(|byte| *byte == b'\n') {
        bench.ask(&[b"VEDETTE", b"SETSHARED", b"g", line]);
        bench.ask(&[b"VEDETTE", b"GETSHARED", b"g", b"NEEDED", line]);
        bench.ask(&[b"VEDETTE", b"SETSHARED", b"g", b"EDITS", line]);
        bench.ask(&[b"VEDETTE", b"CHECKUSERS", b"g", b"LOGIN", line, line]);
        for action in bench.server.take_actions() {
            match action {
                Action::StoreSharedState(content) => file = content.unwrap_or_default().to_vec(),
                Action::AppendSharedState(more) => file.extend(more),
                _ => {}
            }
        }
    }
    let mut restarted = Bench::new();
    if !file.is_empty() {
        restarted.server.restore_shared_file(&file, true)?;
    }
    let state = |bench: &mut Bench| bench.ask(&[b"VEDETTE", b"GETSHARED", b"g"]);
    if state(&mut bench) == state(&mut restarted) {
        Ok(())
    } else {
        Err("a restart changes the state".into())
    }
}

#[test]
fn shared_files() {
    Target { name: "shared_files", mutations: 100, memory_max: 32 << 20, judge: shared_file }.run();
}
