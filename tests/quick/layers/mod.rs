//! Architecture rules, checked by reading the source as text: which folder may import which, and what a core
//! may not call.

mod levels;
mod source;

use source::{File, files, is_under, without_comments, without_tests};

/// Rows of a path below `src` and what the code there may import, lowest first.
type Layers = &'static [(&'static str, &'static str)];

/// The top-level folders.
const FOLDERS: Layers = &[
    ("base", ""),
    ("data", "base"),
    ("monitoring", "base"),
    ("io", "base monitoring"),
    ("server", "base data io"),
    ("client", "base data monitoring io"),
    ("lock", "base io"),
    ("proxy", "base data io server"),
    ("archive", "base data io server client"),
    ("ops", "base data io client archive"),
    ("sentinel", "base monitoring io client ops"),
    ("deploy", "base data io server client proxy archive ops sentinel"),
    ("cli", "base data monitoring io server client lock proxy archive ops sentinel deploy"),
];

/// Finer rules, which apply in addition. A file belongs to the row with the longest matching path, so `proxy`
/// excludes `proxy/io`. A folder without a row, such as `base`, stands for all rows inside it.
const PARTS: Layers = &[
    ("base/stdx", ""),
    ("base/model", "base/stdx"),
    ("base/resp", "base/stdx base/model"),
    ("base/config", "base/stdx base/model base/resp"),
    ("base/session", "base/stdx base/model base/resp base/config"),
    ("data/store", "base/stdx base/model"),
    ("data/rdb", "base/stdx base/model data/store"),
    ("data/commands", "base/stdx base/model base/resp base/config data/store data/rdb"),
    ("data/backup", "base/stdx base/model base/resp data/store data/rdb data/commands"),
    ("server", "base data/store data/rdb data/commands"),
    ("sentinel/consensus", "base/stdx base/model"),
    ("sentinel/agent", "base/stdx base/model base/resp"),
    ("sentinel", "base sentinel/consensus"),
    ("monitoring/alerts", "base/stdx base/model base/config"),
    ("monitoring/status", "base/stdx base/model base/config"),
    ("io/net", "base monitoring"),
    ("io/disk", "base/stdx base/model base/resp base/config"),
    ("io/process", "base io/net"),
    ("io/secrets", "base io/net io/disk io/process"),
    ("client", "base/stdx base/model base/resp base/config data/store data/backup monitoring io"),
    ("lock/redlock", "base/stdx base/resp"),
    ("lock", "base/stdx base/model base/resp io/net lock/redlock"),
    ("proxy", "base/stdx base/model base/resp base/session data/commands server"),
    ("proxy/io", "base io proxy"),
    ("archive", "base data server"),
    ("archive/io", "base data io client archive"),
    ("ops/drill/scoring", "base/stdx base/model base/resp"),
    ("ops", "base data/backup io client archive archive/io ops/drill/scoring"),
    ("server/io", "base data server io"),
    ("sentinel/io", "base sentinel/consensus sentinel/agent sentinel monitoring io client ops"),
    (
        "deploy",
        "base/stdx base/model base/resp base/config base/session data/backup io client proxy/io archive archive/io ops/drill/scoring ops server/io sentinel/io",
    ),
    (
        "cli",
        "base/stdx base/model base/resp base/config data/backup monitoring io client lock/redlock lock proxy/io archive archive/io ops server/io sentinel/io deploy",
    ),
];

/// The functions in `lib.rs` that are exempt from the order.
const ROOT_FUNCTIONS: &[&str] = &["all_commands", "sentinel_acl_entries"];

/// The modules inside a folder, lowest first. A module may import those before it, and the types that the
/// folder's `mod.rs` defines. `PARTS` orders the modules of the other folders.
const INNER_LAYERS: &[(&str, &str)] = &[
    (
        "server",
        "injected_bugs common metrics proxied/records context proxied/messages memory supervision/state replication supervision/orders supervision/readiness persistence durability cluster proxied/link pipeline blocking migrate script function restore shared_state admin engine io",
    ),
    (
        "sentinel",
        "consensus agent injected_bugs ledger monitor fleet rule shared_state replicas roles failover cluster group forecast hooks drill archives api node io",
    ),
    (
        "client",
        "failure duration print output confirm interrupt progress operator sentinel flags fleet data dataset",
    ),
    (
        "proxy",
        "close_reason buffer budget framing topology tracking channels scan_cursors commands cluster session masters shared replies request ordering subscriptions context link client io",
    ),
    ("archive", "format moment timeline failed_commands libraries record replay retention policy io"),
    ("ops", "drill/scoring drill/run failover cluster backup restore verify persistence migrate import"),
    (
        "deploy",
        "ca_file app_user config_files secret check comparison durability local_fleet drill up rotate init host kubernetes",
    ),
    (
        "cli",
        "small_heap help man check_aof lock inspect config admin cluster archive daemons conventions reference_pages",
    ),
];

const SHELLS: &[&str] =
    &["io", "client", "lock", "server/io", "sentinel/io", "proxy/io", "archive/io", "ops", "deploy", "cli"];
const CORES_INSIDE_SHELLS: &[&str] = &["lock/redlock", "ops/drill/scoring"];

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

#[track_caller]
fn assert_none(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

/// All source files except `lib.rs` and `main.rs`.
fn product_files() -> impl Iterator<Item = File> {
    files("src").into_iter().filter(|file| !file.module.is_empty())
}

/// The row with the longest path that contains this module or item.
fn row_of(layers: Layers, path: &[String]) -> Option<(&'static str, &'static str)> {
    layers.iter().copied().filter(|(name, _)| is_under(path, name)).max_by_key(|(name, _)| name.len())
}

/// The rows that a list of imports names.
fn rows_named(layers: Layers, list: &str) -> Vec<&'static str> {
    let names = || layers.iter().map(|(name, _)| *name);
    let mut rows = Vec::new();
    for listed in list.split_whitespace() {
        let before = rows.len();
        match names().find(|name| *name == listed) {
            Some(name) => rows.push(name),
            None => rows.extend(names().filter(|name| name.starts_with(&format!("{listed}/")))),
        }
        assert!(rows.len() > before, "{listed} has no row");
    }
    rows
}

/// Checks unit tests too, because they would keep a folder from being read or moved on its own.
fn forbidden_imports(layers: Layers) -> Vec<String> {
    let mut violations = Vec::new();
    for file in product_files() {
        let Some((own, allowed)) = row_of(layers, &file.module) else {
            // A folder such as `base` has no code outside its parts.
            let only_declares = |line: &str| line.is_empty() || line.starts_with("pub mod ");
            if !file.path.ends_with("/mod.rs") || !without_comments(&file.text).lines().all(only_declares) {
                violations.push(format!("{} belongs to no row", file.path));
            }
            continue;
        };
        let allowed = rows_named(layers, allowed);
        for (line, path) in file.imports_with_tests() {
            match row_of(layers, &path) {
                Some((used, _)) if used == own || allowed.contains(&used) => {}
                Some((used, _)) => {
                    violations.push(format!("{}:{line}: {own} may not import {used}", file.path))
                }
                None if ROOT_FUNCTIONS.contains(&path[0].as_str()) => {}
                None => {
                    violations.push(format!("{}:{line}: {} belongs to no row", file.path, path.join("::")))
                }
            }
        }
    }
    violations
}

#[test]
fn imports_between_folders_go_one_way() {
    assert_none(&forbidden_imports(FOLDERS));
}

#[test]
fn imports_between_parts_go_one_way() {
    assert_none(&forbidden_imports(PARTS));
}

#[test]
fn layer_tables_have_no_cycle() {
    for layers in [FOLDERS, PARTS] {
        for (index, (name, allowed)) in layers.iter().enumerate() {
            for used in rows_named(layers, allowed) {
                let lower = layers[..index].iter().any(|(lower, _)| *lower == used);
                assert!(lower, "{name} imports {used}, which is not listed before it");
            }
        }
    }
}

#[test]
fn sentinel_and_server_do_not_import_each_other_and_io_imports_neither() {
    let allowed = |name: &str| rows_named(FOLDERS, FOLDERS.iter().find(|row| row.0 == name).unwrap().1);
    assert!(!allowed("sentinel").contains(&"server"));
    assert!(!allowed("server").contains(&"sentinel"));
    assert!(!allowed("io").contains(&"server") && !allowed("io").contains(&"sentinel"));
}

#[test]
fn imports_inside_folders_go_one_way() {
    let mut violations = Vec::new();
    for (folder, order) in INNER_LAYERS {
        let files: Vec<File> = product_files().filter(|file| file.module[0] == *folder).collect();
        let reexports = files.iter().find(|file| file.module.len() == 1).unwrap().reexports();
        let order: Vec<&str> = order.split_whitespace().collect();
        // A parent such as `supervision` gives access to all its modules, so it ranks with the highest one.
        let rank = |path: &[String]| {
            let as_parent = format!("{}/", path.join("/"));
            order.iter().rposition(|listed| is_under(path, listed) || listed.starts_with(&as_parent))
        };
        for file in files.iter().filter(|file| file.module.len() > 1 && !file.is_tests()) {
            let Some(own) = rank(&file.module[1..]) else {
                violations.push(format!("{} is not listed in INNER_LAYERS", file.path));
                continue;
            };
            for (line, path) in file.imports() {
                let [top, name, ..] = &path[..] else { continue };
                let home = reexports.get(name).map_or(&path[1..], Vec::as_slice);
                if let Some(used) = rank(home).filter(|used| top == folder && *used > own) {
                    violations
                        .push(format!("{}:{line}: {} may not import {}", file.path, order[own], order[used]));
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

/// The variants of the sentinel's `Request` that change a server's role, stop its writes or disconnect its clients.
const ORDERS: &str = "Fence Promote Follow Supply Release NoSwitchover Freeze ReplicaOf ReplicaOfNoOne PauseWrites \
                      ResumeWrites Disconnect KillClient RewriteConfig SetMinReplicas SetMinReplicasLag SetPingPeriod \
                      SuspendPings";

/// The files outside `sentinel/roles` that recognize an order in a pattern, and the orders that each may name.
const ORDER_READERS: &[(&str, &str)] = &[
    ("monitor/request.rs", ORDERS),
    ("monitor/probe/requests.rs", "Follow"),
    ("rule/output.rs", "Freeze ReplicaOf"),
    ("shared_state/mod.rs", "Promote"),
    ("group/observe.rs", "ReplicaOf"),
    ("group/replies.rs", "Fence PauseWrites SetMinReplicas SetMinReplicasLag"),
];

#[test]
fn only_the_roles_folder_gives_orders_to_servers() {
    let lists = |list: &str, name: &str| list.split_whitespace().any(|listed| listed == name);
    let (mut violations, mut sent) = (Vec::new(), Vec::new());
    for file in
        product_files().filter(|file| file.module[0] == "sentinel" && is_core(file) && !file.is_tests())
    {
        let readable = ORDER_READERS.iter().find(|(path, _)| file.path == format!("src/sentinel/{path}"));
        let code = without_comments(&without_tests(&file.text));
        let paths = code.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
        for order in
            paths.filter_map(|path| Some(path.split_once("Request::")?.1)).filter(|it| lists(ORDERS, it))
        {
            if is_under(&file.module, "sentinel/roles") {
                sent.push(order.to_owned());
            } else if !readable.is_some_and(|(_, orders)| lists(orders, order)) {
                violations.push(format!("{}: only sentinel/roles may use Request::{order}", file.path));
            }
        }
    }
    let unused = ORDERS.split_whitespace().filter(|order| !sent.iter().any(|name| name == order));
    violations.extend(unused.map(|order| format!("sentinel/roles does not send {order}")));
    assert_none(&violations);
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
        .filter(|file| {
            file.module[0] == "server" && file.module.len() > 1 && is_core(file) && names_server(file)
        })
        .map(|file| file.path)
        .partition(|path| path.starts_with("src/server/engine/"));
    assert_none(&outside);
    assert!(!inside.is_empty());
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

fn is_core(file: &File) -> bool {
    let is_in = |folders: &[&str]| folders.iter().any(|folder| is_under(&file.module, folder));
    !is_in(SHELLS) || is_in(CORES_INSIDE_SHELLS)
}

#[test]
fn cores_use_no_clock_randomness_or_io() {
    let mut violations = Vec::new();
    for file in product_files().filter(is_core) {
        for (index, line) in without_comments(&without_tests(&file.text)).lines().enumerate() {
            for call in IMPURE.iter().filter(|call| line.contains(**call)) {
                violations.push(format!("{}:{}: a core may not use {call}", file.path, index + 1));
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn files_have_a_header() {
    let all = files("src").into_iter().chain(files("tests"));
    let without_header = all.filter(|file| !file.text.starts_with("//!"));
    assert_none(&Vec::from_iter(without_header.map(|file| format!("{}: no `//!` header", file.path))));
}
