//! Replays snippets whose results were recorded from redis-server 7.0.15. `recorded.txt` alternates a line of
//! Lua and its output. The differential tests compare generated snippets against a live `redis-server`.

use mlua::{Lua, LuaOptions, StdLib};

/// Formats any value as one line. `recorded.txt` was produced with the same code.
const SHOW: &str = include_str!("show.lua");

fn run_snippet(lua: &Lua, snippet: &str) -> String {
    let script = format!("{} return show(pcall(function() {snippet} end))", SHOW.trim_end());
    lua.load(script).set_name("@user_script").eval::<String>().unwrap()
}

#[test]
fn libraries_match_recorded_output() {
    let mut different = Vec::new();
    let mut lines = include_str!("recorded.txt").lines();
    while let (Some(snippet), Some(answer)) = (lines.next(), lines.next()) {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new()).unwrap();
        super::install(&lua).unwrap();
        let got = run_snippet(&lua, snippet);
        if got != answer {
            different.push(format!("{snippet}\n  Redis   {answer}\n  Vedette {got}"));
        }
    }
    assert!(different.is_empty(), "{} differ:\n{}", different.len(), different.join("\n"));
}
