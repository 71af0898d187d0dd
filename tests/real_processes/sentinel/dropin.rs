//! Compares Vedette with Redis Sentinel: replies before and after a failover, and published events. Types,
//! shapes, field names and order, flags, error texts and event payloads must match; numbers, run-specific
//! names and times are masked. Intended differences are listed with reasons in [`KNOWN_DIFFERENCES`] and
//! [`REDIS_ONLY_EVENTS`].

use crate::support::fleet::{Daemon, Data, Fleet, GROUP, field};
use crate::support::{Wire, free_ports};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use vedette::base::resp::Reply;

/// Longer than Redis Sentinel's retry delay after a split vote, which is twice the failover-timeout.
const PATIENCE: Duration = Duration::from_secs(120);

/// Used by both fleets. Longer than the scheduling stalls of a busy machine.
const DOWN_AFTER_MS: u64 = 3000;

struct KnownDifference {
    request: &'static str,
    /// Expected prefix of Vedette's masked reply.
    ours: &'static str,
    reason: &'static str,
}

const KNOWN_DIFFERENCES: &[KnownDifference] = &[
    KnownDifference {
        request: "SENTINEL PRIMARIES",
        ours: "[%{name=",
        reason: "the aliases that Valkey 8 added are taken too",
    },
    KnownDifference {
        request: "SENTINEL GET-MASTER-ADDR mymaster",
        ours: "[",
        reason: "so is the short form that people type",
    },
    KnownDifference {
        request: "QUIT",
        ours: "+OK",
        reason: "clients of the data port say it and wait for the answer",
    },
    KnownDifference { request: "ECHO x", ours: "$", reason: "a probe of some clients" },
    KnownDifference {
        request: "SELECT 0",
        ours: "+OK",
        reason: "clients that were given a database number ask for it",
    },
    KnownDifference { request: "RESET", ours: "+RESET", reason: "pools give connections back with it" },
    KnownDifference {
        request: "SENTINEL MONITOR mymaster 127.0.0.1 $M 2",
        ours: "+OK",
        reason: "automation tells each sentinel in turn, and the first one told them all",
    },
    KnownDifference {
        request: "SENTINEL SET mymaster quorum x",
        ours: "-ERR Invalid argument 'x' for SENTINEL SET 'quorum': expected",
        reason: "says what would be right",
    },
    KnownDifference {
        request: "SENTINEL SET mymaster parallel-syncs -1",
        ours: "-ERR Invalid argument '-1' for SENTINEL SET 'parallel-syncs': expected",
        reason: "says what would be right",
    },
    KnownDifference {
        request: "SENTINEL CONFIG GET *",
        ours: "%{resolve-hostnames=$;announce-hostnames=$;announce-ip=$;announce-port=$;sentinel-user=$;sentinel-pass=$;",
        reason: "and loglevel, as Redis 7.2 has it",
    },
    KnownDifference {
        request: "SENTINEL CONFIG DANCE x",
        ours: "-ERR Only SENTINEL CONFIG GET <param> [<param> <param> ...] / SET",
        reason: "the text of Redis 7.2, which takes several",
    },
    KnownDifference {
        request: "SENTINEL CONFIG SET announce-ip",
        ours: "-ERR Only SENTINEL CONFIG GET <param>",
        reason: "the text of Redis 7.2, which takes several",
    },
    KnownDifference {
        request: "SENTINEL DEBUG",
        ours: "%{INFO-PERIOD=$;PING-PERIOD=$;ASK-PERIOD=$;PUBLISH-PERIOD=$;DEFAULT-DOWN-AFTER=$;DEFAULT-FAILOVER-TIMEOUT=$;TILT-TRIGGER=$;TILT-PERIOD=$;SLAVE-RECONF-TIMEOUT=$;MIN-LINK-RECONNECT-PERIOD=$;ELECTION-TIMEOUT=$;SCRIPT-MAX-RUNTIME=$;SCRIPT-RETRY-DELAY=$;",
        reason: "then the timers of the agreement",
    },
    KnownDifference {
        request: "SENTINEL FAILOVER mymaster extra",
        ours: "-ERR Unknown failover option specified",
        reason: "options may follow the name, as in Valkey 9",
    },
    KnownDifference {
        request: "SENTINEL INFO-CACHE mymaster",
        ours: "[$,[[:,$],[:,$],[:,$]]]",
        reason: "the last INFO of a dead master is kept for those who look into its death",
    },
];

const REDIS_ONLY_EVENTS: &[(&str, &str)] = &[
    ("+config-update-from", "the new master is agreed, not picked up from gossip"),
    ("-failover-abort-not-elected", "a leader is there before a failover begins"),
    ("+failover-end-for-timeout", "depends on the pace of its polling"),
    ("+fix-slave-config", "depends on the pace of its polling"),
    ("+convert-to-slave", "depends on the pace of its polling"),
];

/// `|`-separated requests; `$M` is the master's port.
const REQUESTS: &str = "PING|PING a b|ROLE|ROLE x|HELLO|SENTINEL|SENTINEL NOTHING|SENTINEL MYID|SENTINEL HELP x|\
SENTINEL MASTERS|SENTINEL MASTERS x|SENTINEL PRIMARIES|SENTINEL MASTER|SENTINEL MASTER mymaster|SENTINEL MASTER nobody|\
SENTINEL REPLICAS mymaster|SENTINEL SLAVES mymaster|SENTINEL REPLICAS nobody|SENTINEL SENTINELS mymaster|\
SENTINEL SENTINELS nobody|SENTINEL GET-MASTER-ADDR-BY-NAME mymaster|SENTINEL GET-MASTER-ADDR-BY-NAME nobody|\
SENTINEL GET-MASTER-ADDR mymaster|SENTINEL GET-MASTER-ADDR-BY-NAME|SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 $M 0 *|\
SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 x 0 *|SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 $M x *|SENTINEL CKQUORUM mymaster|\
SENTINEL CKQUORUM nobody|SENTINEL PENDING-SCRIPTS|SENTINEL FLUSHCONFIG|SENTINEL INFO-CACHE mymaster|SENTINEL INFO-CACHE nobody|\
SENTINEL INFO-CACHE|SENTINEL SIMULATE-FAILURE help|SENTINEL SIMULATE-FAILURE nothing|SENTINEL DEBUG|SENTINEL DEBUG info-period|\
SENTINEL DEBUG info-period x|SENTINEL DEBUG info-period 0|SENTINEL DEBUG nothing 9000|SENTINEL CONFIG GET *|\
SENTINEL CONFIG GET announce-ip|SENTINEL CONFIG GET nothing|SENTINEL CONFIG SET announce-ip|SENTINEL CONFIG SET nothing 1|\
SENTINEL CONFIG SET resolve-hostnames maybe|SENTINEL CONFIG SET resolve-hostnames yes|SENTINEL CONFIG SET announce-port x|\
SENTINEL CONFIG DANCE x|SENTINEL CONFIG|SENTINEL MONITOR mymaster 127.0.0.1 $M 2|SENTINEL MONITOR other 127.0.0.1 7000 0|\
SENTINEL MONITOR other 127.0.0.1 7000 x|SENTINEL MONITOR other 127.0.0.1 x 2|SENTINEL MONITOR other 127.0.0.1 70000 2|\
SENTINEL MONITOR x 127.0.0.1|SENTINEL SET mymaster quorum|SENTINEL SET mymaster quorum x|SENTINEL SET mymaster parallel-syncs -1|\
SENTINEL SET mymaster colour red|SENTINEL SET mymaster quorum 2 parallel-syncs|SENTINEL SET nobody quorum 2|\
SENTINEL SET mymaster notification-script /bin/true|SENTINEL SET mymaster parallel-syncs 2|SENTINEL SET mymaster parallel-syncs 1|SENTINEL REMOVE nobody|\
SENTINEL SET mymaster rename-command|SENTINEL SET mymaster rename-command PING|\
SENTINEL SET mymaster rename-command OBJECT THING|SENTINEL SET mymaster rename-command OBJECT OBJECT quorum 2|\
SENTINEL SET mymaster master-reboot-down-after-period 500|SENTINEL SET mymaster master-reboot-down-after-period 0|\
SENTINEL FAILOVER nobody|SENTINEL FAILOVER mymaster extra|SENTINEL RESET nobody|SHUTDOWN x y z|PUBLISH other hi|\
PUBLISH __sentinel__:hello hi|SELECT 0|ECHO x|RESET|COMMAND NOTHING|COMMAND GETKEYS ping|COMMAND DOCS nothing|\
COMMAND INFO nothing|CLIENT ID|CLIENT GETNAME|CLIENT SETNAME x|CLIENT NOTHING|AUTH x|GET x|NOTHING a b|CONFIG GET x|\
SUBSCRIBE|INFO nothing|QUIT";

/// Fields whose values must match, not just be present.
const EXACT: &[&str] = &[
    "flags",
    "ip",
    "quorum",
    "failover-timeout",
    "parallel-syncs",
    "down-after-milliseconds",
    "num-slaves",
    "num-other-sentinels",
    "role-reported",
    "master-host",
    "slave-priority",
    "replica-announced",
    "link-refcount",
    "server",
    "mode",
];

/// Renders a reply with run-specific values masked.
fn masked(reply: &Reply) -> String {
    match reply {
        Reply::Error(text) => format!("-{}", numbers_masked(text)),
        Reply::Simple(text) => format!("+{text}"),
        Reply::Integer(_) => ":".to_owned(),
        Reply::Bulk(_) => "$".to_owned(),
        Reply::Text(_) => "=".to_owned(),
        Reply::Null => "_".to_owned(),
        Reply::Set(items) => format!("~{}", items.len()),
        Reply::Map(pairs) => {
            let mut text = "%{".to_owned();
            for (name, value) in pairs {
                let name = name.as_str().unwrap_or("?");
                if name.starts_with("vedette-") {
                    continue;
                }
                let shown = match value.as_str() {
                    // Redis Sentinel reports the master as down for a few seconds after the switch.
                    Some(value) if name == "flags" => value.replace(",master_down", ""),
                    Some(value) if EXACT.contains(&name) => value.to_owned(),
                    // The link status depends on whether the sentinel has noticed the fault yet.
                    _ if name == "master-link-status" => "$".to_owned(),
                    _ => masked(value),
                };
                text.push_str(&format!("{name}={shown};"));
            }
            text + "}"
        }
        Reply::Array(items) | Reply::Push(items) => {
            let mut parts: Vec<String> = items.iter().map(masked).collect();
            // Their order is unspecified.
            if items.iter().all(|item| matches!(item, Reply::Map(_))) {
                parts.sort();
            }
            format!("[{}]", parts.join(","))
        }
        other => format!("{other:?}"),
    }
}

/// Converts RESP2 name/value arrays back to maps, so that names are compared and our extra fields skipped as
/// in RESP3. An array with one name and no plain value is not a map.
fn with_maps(reply: Reply) -> Reply {
    let Reply::Array(items) = reply else { return reply };
    let items: Vec<Reply> = items.into_iter().map(with_maps).collect();
    let is_name = |item: &Reply| {
        let Reply::Bulk(name) = item else { return false };
        name.first().is_some_and(u8::is_ascii_alphabetic)
            && name.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
    };
    let are_pairs = items.len().is_multiple_of(2) && items.iter().step_by(2).all(is_name);
    match items.as_slice() {
        [_, Reply::Bulk(_)] | [_, _, _, _, ..] if are_pairs => Reply::Map(
            items.as_chunks::<2>().0.iter().map(|pair| (pair[0].clone(), pair[1].clone())).collect(),
        ),
        _ => Reply::Array(items),
    }
}

fn numbers_masked(text: &str) -> String {
    let port = |word: &str| word.len() > 3 && word.bytes().all(|b| b.is_ascii_digit());
    text.split(' ').map(|word| if port(word) { "N" } else { word }).collect::<Vec<_>>().join(" ")
}

fn ask(port: u16, protocol: &str, request: &str) -> Reply {
    let args: Vec<String> = request.split(' ').map(|word| word.trim_matches('"').to_owned()).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let mut wire = Wire::with_timeout(port, Duration::from_secs(10)).expect("a sentinel that listens");
    wire.try_ask(&["HELLO", protocol]).expect("HELLO is answered");
    wire.try_ask(&args).unwrap_or_else(|| panic!("{request} is not answered on port {port}"))
}

/// A fleet of stock Redis servers and Redis Sentinels.
struct Stock {
    data: Vec<Daemon>,
    sentinels: Vec<Daemon>,
}

impl Stock {
    fn start(dir: &Path) -> Self {
        let ports = free_ports(6);
        let (data_ports, sentinel_ports) = ports.split_at(3);
        let process = |name: String, port: u16, args: Vec<String>| {
            let log = dir.join(format!("{name}.log"));
            Daemon::new(name, port, "redis-server".into(), args, log).started()
        };
        let data = data_ports.iter().enumerate().map(|(index, port)| {
            let name = format!("stock-data-{index}");
            let home = dir.join(&name);
            std::fs::create_dir_all(&home).unwrap();
            let mut words =
                format!("--port {port} --bind 127.0.0.1 --appendonly no --dir {}", home.display())
                    .split(' ')
                    .map(str::to_owned)
                    .collect::<Vec<_>>();
            words.extend(["--save".to_owned(), String::new()]);
            if index > 0 {
                words.extend(["--replicaof".to_owned(), format!("127.0.0.1 {}", data_ports[0])]);
            }
            process(name, *port, words)
        });
        let data: Vec<Daemon> = data.collect();
        let sentinels = sentinel_ports.iter().enumerate().map(|(index, port)| {
            let name = format!("stock-sentinel-{index}");
            let home = dir.join(&name);
            std::fs::create_dir_all(&home).unwrap();
            let file = home.join("sentinel.conf");
            let text = format!(
                "port {port}\nbind 127.0.0.1\ndir {}\nsentinel monitor {GROUP} 127.0.0.1 {} 2\nsentinel down-after-milliseconds {GROUP} {DOWN_AFTER_MS}\nsentinel failover-timeout {GROUP} 20000\n",
                home.display(),
                data_ports[0]
            );
            std::fs::write(&file, text).unwrap();
            process(name, *port, vec![file.display().to_string(), "--sentinel".to_owned()])
        });
        let sentinels = sentinels.collect();
        Stock { data, sentinels }
    }

    fn master(&self) -> Option<u16> {
        named_by(self.sentinels[0].port)
    }
}

fn named_by(port: u16) -> Option<u16> {
    let reply = Wire::once(port, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP])?;
    reply.as_array()?.get(1)?.as_integer().map(|port| port as u16)
}

fn wait(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "never happened: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The sorted flags of all replicas, according to the sentinel at `port`.
fn replica_flags(port: u16) -> Vec<String> {
    let reply = ask(port, "2", "SENTINEL REPLICAS mymaster");
    let maps = reply.as_array().unwrap_or_default().iter();
    let mut flags: Vec<String> = maps.filter_map(|map| field(map, "flags")).collect();
    flags.sort();
    flags
}

fn replica_and_sentinel_counts(port: u16) -> (usize, usize) {
    let count = |request: &str| ask(port, "2", request).as_array().map_or(0, <[Reply]>::len);
    (count("SENTINEL REPLICAS mymaster"), count("SENTINEL SENTINELS mymaster"))
}

fn compare(when: &str, stock: (u16, u16), ours: (u16, u16), differences: &mut Vec<String>) {
    for protocol in ["2", "3"] {
        for request in REQUESTS.split('|') {
            let ask = |(sentinel, master): (u16, u16)| {
                let reply = ask(sentinel, protocol, &request.replace("$M", &master.to_string()));
                masked(&if protocol == "2" { with_maps(reply) } else { reply })
            };
            let wanted = KNOWN_DIFFERENCES.iter().find(|wanted| wanted.request == request);
            let is_match = |theirs: &str, ours: &str| match wanted {
                Some(wanted) => ours.starts_with(wanted.ours),
                None => theirs == ours,
            };
            let (mut theirs, mut ours_now) = (ask(stock), ask(ours));
            // On a busy machine a link in either fleet may drop briefly, which changes a flag.
            let deadline = Instant::now() + Duration::from_secs(20);
            while !is_match(&theirs, &ours_now) && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(200));
                (theirs, ours_now) = (ask(stock), ask(ours));
            }
            let ours = ours_now;
            if !is_match(&theirs, &ours) {
                let why = wanted.map_or("", |wanted| wanted.reason);
                differences.push(format!(
                    "{when}, RESP{protocol}, {request} {why}\n  theirs {theirs}\n  ours   {ours}"
                ));
            }
        }
    }
    let theirs = info_fields(stock.0);
    let ours = info_fields(ours.0);
    for (section, fields) in &theirs {
        let own = ours.get(section).cloned().unwrap_or_default();
        let shared: Vec<&String> = own.iter().filter(|field| fields.contains(field)).collect();
        if shared != fields.iter().collect::<Vec<_>>() {
            differences.push(format!("{when}, INFO {section}\n  theirs {fields:?}\n  ours   {own:?}"));
        }
    }
}

fn info_fields(port: u16) -> BTreeMap<String, Vec<String>> {
    let reply = ask(port, "2", "INFO");
    let (mut sections, mut section) = (BTreeMap::new(), String::new());
    for line in reply.as_str().expect("INFO is text").lines() {
        if let Some(title) = line.strip_prefix("# ") {
            section = title.trim().to_owned();
        } else if let Some((name, _)) = line.split_once(':') {
            sections.entry(section.clone()).or_insert_with(Vec::new).push(name.to_owned());
        }
    }
    sections
}

/// Sentinel port, event name and payload.
type ReceivedEvent = (u16, String, String);

/// Collects the events that sentinels publish.
struct Listener {
    events: Arc<Mutex<Vec<ReceivedEvent>>>,
}

impl Listener {
    fn subscribe(ports: impl IntoIterator<Item = u16>) -> Self {
        let heard = Arc::new(Mutex::new(Vec::new()));
        for port in ports {
            let mut wire = Wire::with_timeout(port, PATIENCE * 4).expect("a sentinel that listens");
            wire.try_ask(&["PSUBSCRIBE", "*"]).expect("the subscription is confirmed");
            let heard = heard.clone();
            // Ends when its sentinel does.
            std::thread::spawn(move || {
                while let Some(reply) = wire.next() {
                    let args = reply.as_array().unwrap_or_default();
                    let word =
                        |at: usize| args.get(at).and_then(Reply::as_str).unwrap_or_default().to_owned();
                    heard.lock().unwrap().push((port, word(2), word(3)));
                }
            });
        }
        Listener { events: heard }
    }

    fn has(&self, name: &str) -> bool {
        self.count(name) > 0
    }

    fn count(&self, name: &str) -> usize {
        self.events.lock().unwrap().iter().filter(|(_, heard, _)| heard == name).count()
    }

    fn shapes(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut shapes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (_, name, payload) in self.events.lock().unwrap().iter() {
            if name.starts_with("__") {
                continue;
            }
            shapes.entry(name.clone()).or_default().insert(payload.split(' ').map(word_shape).collect());
        }
        shapes
    }

    fn first(&self, name: &str) -> Option<usize> {
        self.events.lock().unwrap().iter().position(|(_, heard, _)| heard == name)
    }

    /// Whether one sentinel published these events in this order, ignoring others in between.
    fn published_in_order(&self, port: u16, order: &[&str]) -> bool {
        let heard = self.events.lock().unwrap();
        let mut names = heard.iter().filter(|(from, _, _)| *from == port).map(|(_, name, _)| name);
        order.iter().all(|wanted| names.any(|name| name == wanted))
    }
}

fn word_shape(word: &str) -> String {
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let shape = match word.split_once(['/', ':']) {
        Some((a, b)) if digits(a) && digits(b) => "N/N",
        Some((host, port)) if host == "127.0.0.1" && digits(port) => "A:N",
        _ if digits(word) => "N",
        _ if word.len() == 40 && word.bytes().all(|b| b.is_ascii_hexdigit()) => "ID",
        _ => word,
    };
    format!("{shape} ")
}

#[test]
fn replies_and_events_match_redis_sentinel() {
    let mut ours = Fleet::builder().data(Data::Stock).down_after_ms(DOWN_AFTER_MS).start();
    let mut stock = Stock::start(ours.dir.path());
    let (their_port, our_port) = (stock.sentinels[0].port, ours.sentinels[0].port);
    let healthy = vec!["slave".to_owned(); 2];
    wait("both fleets have discovered all replicas and sentinels", || {
        stock.sentinels.iter().all(|sentinel| {
            Wire::once(sentinel.port, &["PING"]).is_some()
                && replica_and_sentinel_counts(sentinel.port) == (2, 2)
        }) && replica_and_sentinel_counts(our_port) == (2, 2)
            && replica_flags(their_port) == healthy
            && replica_flags(our_port) == healthy
    });
    let mut differences = Vec::new();
    let first = (stock.master().unwrap(), ours.master().unwrap());
    compare("healthy", (their_port, first.0), (our_port, first.1), &mut differences);

    let their_events = Listener::subscribe(stock.sentinels.iter().map(|sentinel| sentinel.port));
    let our_events = Listener::subscribe([our_port]);
    // A replica is killed and restarted.
    stock.data[2].kill();
    ours.data[2].kill();
    wait("+sdown of the replica", || their_events.count("+sdown") >= 3 && our_events.has("+sdown"));
    stock.data[2].start();
    ours.data[2].start();
    wait("-sdown of the replica", || {
        their_events.count("-sdown") >= 3 && our_events.has("-sdown") && our_events.has("+reboot")
    });
    // The master is killed.
    stock.data[0].kill();
    let old = ours.index_of(first.1);
    ours.data[old].kill();
    wait("both switched", || {
        their_events.count("+switch-master") >= 3
            && our_events.has("+switch-master")
            && our_events.has("+failover-end")
    });
    let down = vec!["s_down,slave,disconnected".to_owned(), "slave".to_owned()];
    wait("the old master is shown to be down", || {
        replica_flags(their_port) == down && replica_flags(our_port) == down
    });
    let second = (stock.master().unwrap(), ours.master().unwrap());
    compare("after a failover", (their_port, second.0), (our_port, second.1), &mut differences);

    // An operator changes settings and then requests a manual failover.
    for port in [their_port, our_port] {
        wait("SENTINEL SET is accepted", || {
            ask(port, "2", "SENTINEL SET mymaster quorum 1 down-after-milliseconds 3500").is_ok()
        });
    }
    wait("the +set events are published", || {
        their_events.count("+set") >= 2 && our_events.count("+set") >= 2
    });
    for (port, heard, switches) in [(their_port, &their_events, 6), (our_port, &our_events, 2)] {
        wait("SENTINEL FAILOVER is accepted", || {
            let reply = ask(port, "2", "SENTINEL FAILOVER mymaster");
            // The sentinel's server information may briefly be stale.
            reply.is_ok() || reply.error().is_some_and(|text| text.starts_with("INPROG"))
        });
        wait("the planned failover ends", || {
            heard.count("+switch-master") >= switches && heard.count("+failover-end") >= 2
        });
    }
    for port in [their_port, our_port] {
        wait("SENTINEL RESET is accepted", || ask(port, "2", "SENTINEL RESET *").as_integer() == Some(1));
        let (host, mut named) = ("127.0.0.1", None);
        wait("a master is named", || {
            named = named_by(port);
            named.is_some()
        });
        let master = named.unwrap();
        wait("SENTINEL REMOVE is accepted", || ask(port, "2", "SENTINEL REMOVE mymaster").is_ok());
        wait("SENTINEL MONITOR is accepted", || {
            ask(port, "2", &format!("SENTINEL MONITOR mymaster {host} {master} 2")).is_ok()
        });
    }
    for heard in [&their_events, &our_events] {
        wait("the group is watched again", || {
            heard.has("+reset-master")
                && heard.has("-monitor")
                && heard.has("+monitor")
                && heard.has("+slave")
        });
    }

    let own = our_events.shapes();
    for (name, shapes) in their_events.shapes() {
        if REDIS_ONLY_EVENTS.iter().any(|(known, _)| *known == name) {
            continue;
        }
        let known = own.get(&name).cloned().unwrap_or_default();
        // Vedette does not publish the new name of a renamed command, because it is meant to be secret.
        let is_published = |shape: &&String| !shape.contains(" rename-command ");
        let missing: Vec<&String> = shapes.difference(&known).filter(is_published).collect();
        if !missing.is_empty() {
            differences.push(format!("event {name}\n  theirs {missing:?}\n  ours   {known:?}"));
        }
    }
    // Vedette publishes the switch once clients may use the new master; the Redis Sentinel leader does so
    // when the failover ends.
    let order = [
        "+odown",
        "+new-epoch",
        "+try-failover",
        "+vote-for-leader",
        "+elected-leader",
        "+failover-state-select-slave",
        "+selected-slave",
        "+failover-state-send-slaveof-noone",
        "+failover-state-wait-promotion",
        "-role-change",
        "+promoted-slave",
        "+failover-state-reconf-slaves",
        "+slave-reconf-sent",
    ];
    let positions: Vec<Option<usize>> = order.iter().map(|name| our_events.first(name)).collect();
    if positions.contains(&None) || !positions.is_sorted() {
        differences.push(format!("order of events: {positions:?} of {order:?}"));
    }
    // Only the Redis Sentinel leader publishes the full sequence, possibly after split votes.
    if !stock.sentinels.iter().any(|sentinel| their_events.published_in_order(sentinel.port, &order)) {
        differences.push(format!("no Redis Sentinel published {order:?}"));
    }
    // Alternative event names that two client libraries subscribe to.
    for also in ["switch-master", "+replica-reconf-done"] {
        assert!(our_events.has(also), "{also} is published too");
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
