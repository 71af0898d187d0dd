//! What the kernel tells of this process and its machine, and what is asked of it for the whole process.

use crate::config::server::ServerConfig;
use crate::config::server::oom::OomConfig;
use crate::net::listener;
use crate::server::admin::Place;
use slog::{Logger, crit, error, warn};
use std::path::PathBuf;
use std::sync::OnceLock;

/// For files, links and listening sockets.
const OTHER_DESCRIPTORS: u64 = 61;
/// Its epoll, its alarm and its ring.
const IO_THREAD_DESCRIPTORS: usize = 3;

/// User and system time of this process, and of its first thread alone.
pub(super) fn cpu_seconds() -> [[f64; 2]; 2] {
    let first = format!("/proc/self/task/{}/stat", std::process::id());
    ["/proc/self/stat", &first].map(cpu_seconds_in)
}

fn cpu_seconds_in(path: &str) -> [f64; 2] {
    let [user, system, ..] = cpu_ms(path);
    [user, system].map(|ms| ms as f64 / 1000.0)
}

/// User and system time of a process or thread and of its ended children: fields 14 to 17 of its `stat`.
pub(super) fn cpu_ms(path: &str) -> [u64; 4] {
    /// The kernel's unit for user space is always a hundredth of a second.
    const TICK_MS: u64 = 10;
    let stat = std::fs::read_to_string(path).unwrap_or_default();
    // The name in parentheses may hold spaces; fields are counted behind it.
    let rest = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let ticks = |text: &str| text.parse::<u64>().unwrap_or(0);
    let mut fields = rest.split_whitespace().skip(11).map(ticks);
    std::array::from_fn(|_| fields.next().unwrap_or(0) * TICK_MS)
}

/// Memory of the machine.
pub(super) fn machine_bytes() -> u64 {
    let info = rustix::system::sysinfo();
    info.totalram.saturating_mul(u64::from(info.mem_unit))
}

/// Memory of this process that is in RAM, as the kernel tells it; 0 when it does not.
pub(super) fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kilobytes.unwrap_or(0) * 1024
}

/// Every client needs a descriptor; so do files and links.
fn descriptors_wanted(config: &ServerConfig) -> u64 {
    let handshakes = if config.tls_port == 0 { 0 } else { listener::handshakes_max(config.clients_max) };
    (config.clients_max + handshakes + config.io_threads * IO_THREAD_DESCRIPTORS) as u64 + OTHER_DESCRIPTORS
}

/// How many there are now, after as many as are wanted were asked for.
pub(super) fn raise_descriptors(wanted: u64) -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let have = limit.current.unwrap_or(u64::MAX);
    if have >= wanted {
        return have;
    }
    let reachable = limit.maximum.map_or(wanted, |maximum| maximum.min(wanted));
    let raised = setrlimit(Resource::Nofile, Rlimit { current: Some(reachable), maximum: limit.maximum });
    if raised.is_ok() { reachable } else { have }
}

/// Where there are fewer than `maxclients` needs, that is lowered, as Redis does: clients would take those of its
/// files, and no snapshot could be written.
pub(super) fn raise_descriptor_limit(config: &mut ServerConfig, logger: &Logger) {
    let wanted = descriptors_wanted(config);
    let have = raise_descriptors(wanted);
    if have < wanted {
        config.clients_max = spare_descriptors(config, have).max(1) as usize;
        warn!(logger, "maxclients is lowered: there are fewer descriptors than it needs; raise the limit (ulimit -n)";
            "wanted" => wanted, "have" => have, "maxclients" => config.clients_max);
    }
}

/// What is left for clients.
fn spare_descriptors(config: &ServerConfig, have: u64) -> u64 {
    have.saturating_sub(descriptors_wanted(config) - config.clients_max as u64)
}

/// The same while it runs: in Redis' words why not.
pub(super) fn has_descriptors_for(config: &ServerConfig) -> Result<(), String> {
    let wanted = descriptors_wanted(config);
    let have = raise_descriptors(wanted);
    if have >= wanted {
        return Ok(());
    }
    let spare = spare_descriptors(config, have);
    Err(format!(
        "The operating system is not able to handle the specified number of clients, try with {spare}"
    ))
}

/// How gladly the kernel ends this process when memory runs out.
pub(super) fn set_oom_score(config: &OomConfig, is_replica: bool) -> Result<(), String> {
    const PATH: &str = "/proc/self/oom_score_adj";
    // As it was before anybody changed it.
    static INITIAL: OnceLock<i32> = OnceLock::new();
    let read = || std::fs::read_to_string(PATH).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    let score = config.score(is_replica, *INITIAL.get_or_init(read));
    if score == read() {
        return Ok(());
    }
    std::fs::write(PATH, score.to_string()).map_err(|error| {
        format!("{PATH} does not take {score} ({error}); less than before needs CAP_SYS_RESOURCE")
    })
}

/// Memory comes in small pages from now on, as with Redis' `disable-thp`: the kernel clears a huge page when it
/// is first touched, and on a virtual machine that has never used that memory this takes ten milliseconds, in
/// the middle of somebody's command.
pub(super) fn forgo_huge_pages(logger: &Logger) {
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        warn!(logger, "huge pages stay on, which makes some answers slow ({error})");
    }
}

/// What INFO tells of where this process runs.
pub fn place_of(config: &ServerConfig) -> Place {
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let shown =
        |path: std::io::Result<PathBuf>| path.map_or(String::new(), |path| path.display().to_string());
    let is_supervised = config.stock.supervised != "no" && std::env::var_os("NOTIFY_SOCKET").is_some();
    Place {
        os: format!("Linux {} {}", kernel.trim(), std::env::consts::ARCH),
        executable: shown(std::env::current_exe()),
        config_file: config.file.as_ref().map_or(String::new(), |file| shown(std::path::absolute(file))),
        supervised: if is_supervised { "systemd" } else { "no" }.into(),
        monotonic_clock: "POSIX clock_gettime",
    }
}

/// The end that a drill asks for: the real one.
pub(super) fn crash(logger: &Logger) {
    crit!(logger, "a failover drill ends this process by SIGKILL");
    let own = rustix::process::getpid();
    if let Err(error) = rustix::process::kill_process(own, rustix::process::Signal::KILL) {
        error!(logger, "cannot end this process: {error}");
    }
}
