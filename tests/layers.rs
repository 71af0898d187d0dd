//! Architecture rules, checked by reading the source as text: which folder may import which, what a core may
//! not call, and how long a file may be.

mod source;

use source::{File, files, paths, without_comments, without_tests};

/// Top-level folders, lowest first, each with the folders that it may import.
const LAYERS: &[(&str, &str)] = &[
    ("stdx", ""),
    ("model", "stdx"),
    ("resp", "stdx model"),
    ("drill", "stdx model resp"),
    ("config", "stdx model resp"),
    ("store", "stdx model"),
    ("rdb", "stdx model store"),
    ("commands", "stdx model config resp store rdb"),
    ("backup", "stdx model resp store rdb commands"),
    ("session", "stdx model config resp"),
    ("server", "stdx model config resp store rdb commands session"),
    ("proxy", "stdx model resp commands session server"),
    ("archive", "stdx model config resp store rdb commands backup session server"),
    ("consensus", "stdx model"),
    ("sentinel", "stdx model config resp session consensus"),
    ("agent", "stdx model resp"),
    ("redlock", "stdx resp"),
    ("alerts", "stdx model config"),
    ("observe", "stdx model config"),
    ("net", "stdx model config resp rdb session server consensus sentinel alerts observe"),
    ("disk", "stdx model config resp store rdb server consensus"),
    (
        "daemon",
        "stdx model config resp store rdb commands session server consensus sentinel agent redlock alerts observe net disk drill backup archive proxy",
    ),
    ("lock", "stdx model resp redlock net"),
    ("cli", "stdx model config resp backup redlock alerts observe net disk daemon lock drill archive"),
];

/// The modules inside the three largest folders, lowest first. A module may import those before it, and the
/// types that the folder's `mod.rs` defines.
const INNER_LAYERS: &[(&str, &str)] = &[
    (
        "sentinel",
        "injected_bugs ledger monitor fleet rule shared_state replicas failover cluster group hooks drill archives api node",
    ),
    (
        "server",
        "injected_bugs shared metrics completion context messages memory supervised replication supervisor persistence durability cluster proxied pipeline blocking migrate script function restore group_state admin engine",
    ),
    ("daemon", "process secrets delivery data_client archive verify drill agent proxy server sentinel"),
];

const SHELLS: &[&str] = &["net", "disk", "daemon", "lock", "cli"];

/// Clocks, randomness, sockets, files and threads, which only shells may use.
const IMPURE: &[&str] = &[
    "SystemTime::now",
    "Instant::now",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "UnixStream",
    "ToSocketAddrs",
    "std::fs",
    "std::env",
    "std::process",
    "thread::sleep",
    "thread::spawn",
    "tokio::",
    "getrandom::",
    "rand::rng",
    "rand::thread_rng",
    "rand::random",
    "Rng::new()",
    "clock_gettime",
];

const LINES_MAX: usize = 600;

#[track_caller]
fn assert_none(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

/// Product code, without the compatibility aliases, which may point anywhere.
fn product_files() -> impl Iterator<Item = File> {
    files("src").into_iter().filter(|file| !file.module.is_empty() && !file.is_compat())
}

#[test]
fn top_level_imports_go_one_way() {
    let mut violations = Vec::new();
    for file in product_files() {
        let folder = &file.module[0];
        let Some((_, allowed)) = LAYERS.iter().find(|(name, _)| name == folder) else {
            violations.push(format!("src/{folder} has no row in LAYERS"));
            continue;
        };
        for (line, path) in paths(&without_comments(&file.text), "crate") {
            let used = &path[1];
            let known = LAYERS.iter().any(|(name, _)| name == used);
            if known && used != folder && !allowed.split(' ').any(|name| name == used) {
                violations.push(format!("{}:{line}: {folder} may not import {used}", file.path));
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn layer_table_has_no_cycle() {
    for (index, (name, allowed)) in LAYERS.iter().enumerate() {
        for used in allowed.split_whitespace() {
            let lower = LAYERS[..index].iter().any(|(lower, _)| *lower == used);
            assert!(lower, "{name} imports {used}, which is not listed before it");
        }
    }
    let allowed = |name: &str| LAYERS.iter().find(|row| row.0 == name).unwrap().1;
    assert!(!allowed("sentinel").split(' ').any(|used| used == "server"));
    assert!(!allowed("server").split(' ').any(|used| used == "sentinel"));
}

#[test]
fn imports_inside_large_folders_go_one_way() {
    let mut violations = Vec::new();
    for (folder, order) in INNER_LAYERS {
        let files: Vec<File> = product_files().filter(|file| file.module[0] == *folder).collect();
        let reexports = files.iter().find(|file| file.module.len() == 1).unwrap().reexports();
        let rank = |name: &str| order.split_whitespace().position(|listed| listed == name);
        for file in files.iter().filter(|file| file.module.len() > 1 && !file.is_tests()) {
            let own = &file.module[1];
            if rank(own).is_none() {
                violations.push(format!("{folder}::{own} is not listed in INNER_LAYERS"));
                continue;
            }
            for (line, path) in file.imports() {
                let [top, name, ..] = &path[..] else { continue };
                let home = reexports.get(name).unwrap_or(name);
                if top == folder && rank(home) > rank(own) {
                    violations.push(format!("{}:{line}: {own} may not import {home}", file.path));
                }
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn only_the_routing_folder_extends_sentinel() {
    let extends = |file: &File| file.text.lines().any(|line| line.starts_with("impl Sentinel "));
    let (inside, outside): (Vec<_>, Vec<_>) = product_files()
        .filter(extends)
        .map(|file| file.path)
        .filter(|path| path.starts_with("src/sentinel/"))
        .partition(|path| path.starts_with("src/sentinel/node/"));
    assert!(!inside.is_empty());
    assert_none(&outside);
}

/// Whether the code uses the type `Server`, and not a variant or an INFO section of that name.
fn names_server(file: &File) -> bool {
    let code = ["DocGroup::Server", "Run::Server", "Server(Handler)", "\"Server\""]
        .iter()
        .fold(without_comments(&file.text), |code, other| code.replace(other, ""));
    code.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == "Server")
}

#[test]
fn only_the_engine_names_server() {
    // `server/mod.rs` exports the type.
    let (inside, outside): (Vec<_>, Vec<_>) = product_files()
        .filter(|file| file.module[0] == "server" && file.module.len() > 1 && names_server(file))
        .map(|file| file.path)
        .partition(|path| path.starts_with("src/server/engine/"));
    assert_none(&outside);
    assert!((1..=25).contains(&inside.len()), "move logic into a component: {inside:#?}");
}

#[test]
fn server_has_only_private_fields_and_context_has_one_impl() {
    let engine = product_files().find(|file| file.path == "src/server/engine/mod.rs").unwrap();
    let (_, rest) = engine.text.split_once("pub struct Server {").unwrap();
    let fields = rest.lines().take_while(|line| *line != "}");
    assert_none(&Vec::from_iter(fields.filter(|line| line.starts_with("    pub")).map(str::to_owned)));

    let extends = |file: &File| file.module[0] == "server" && file.text.contains("impl Context ");
    let paths = Vec::from_iter(product_files().filter(extends).map(|file| file.path));
    assert_eq!(paths, ["src/server/context.rs"]);
}

/// The compiler does not warn about a deprecated re-export.
#[test]
fn product_code_uses_no_deprecated_alias() {
    let product: Vec<File> = product_files().collect();
    let mut violations = Vec::new();
    for compat in files("src").iter().filter(|file| file.is_compat()) {
        let folder = &compat.module[0];
        let mut aliases = compat.names_after(&["as", "mod"]);
        for file in product.iter().filter(|file| file.module[0] == *folder) {
            aliases =
                &aliases - &file.names_after(&["struct", "enum", "trait", "type", "const", "fn", "mod"]);
        }
        for file in &product {
            for (line, path) in file.imports() {
                let is_alias = path[0] == *folder && path[1..].iter().any(|name| aliases.contains(name));
                if is_alias && !path.iter().any(|name| name == "compat") {
                    violations.push(format!("{}:{line}: {} is deprecated", file.path, path.join("::")));
                }
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn cores_use_no_clock_randomness_or_io() {
    let mut violations = Vec::new();
    for file in product_files().filter(|file| !SHELLS.contains(&file.module[0].as_str())) {
        for (index, line) in without_comments(&without_tests(&file.text)).lines().enumerate() {
            for call in IMPURE.iter().filter(|call| line.contains(**call)) {
                violations.push(format!("{}:{}: a core may not use {call}", file.path, index + 1));
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn files_are_short_and_have_a_header() {
    let mut violations = Vec::new();
    for file in files("src").into_iter().chain(files("tests")) {
        let lines = file.text.lines().count();
        if lines > LINES_MAX {
            violations.push(format!("{}: {lines} lines; split it by job", file.path));
        }
        if !file.text.starts_with("//!") {
            violations.push(format!("{}: no `//!` header", file.path));
        }
    }
    assert_none(&violations);
}
