//! Fuzzes the text of a shared user.

use super::{Target, Verdict};
use crate::support::bench::Bench;
use vedette::model::shared_state::{Entry, SharedState, SharedUser};
use vedette::stdx::Rng;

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
