//! Reads process and host statistics from the kernel, and sets process-wide limits.

use crate::base::config::server::ServerConfig;
use crate::base::config::server::oom::OomConfig;
use crate::io::net::listener;
use rustix::time::{ClockId, clock_gettime};
use slog::{Logger, crit, error, warn};
use std::fs::File;
use std::io::Read;
use std::sync::OnceLock;
use std::time::Duration;

/// Descriptors reserved for files, replication links and listening sockets.
const OTHER_DESCRIPTORS: u64 = 61;
/// Each I/O thread has an epoll instance, a wakeup descriptor and an `io_uring`.
const IO_THREAD_DESCRIPTORS: usize = 3;

/// Empty if the file cannot be read. These files report a size of 0, for which `fs::read_to_string` would need ten system
/// calls, and a server reads three of them up to ten times a second.
fn read_proc(path: &str) -> String {
    let mut text = String::with_capacity(4096);
    // `take` skips the query for the size.
    let read = File::open(path).and_then(|file| file.take(u64::MAX).read_to_string(&mut text));
    read.map(|_| text).unwrap_or_default()
}

/// The total CPU time of this process. Far cheaper to read than [`cpu_seconds`].
pub(crate) fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// User and system CPU time of this process and of its main thread.
pub(crate) fn cpu_seconds() -> [[f64; 2]; 2] {
    let first = format!("/proc/self/task/{}/stat", std::process::id());
    ["/proc/self/stat", &first].map(cpu_seconds_in)
}

fn cpu_seconds_in(path: &str) -> [f64; 2] {
    let [user, system, ..] = cpu_ms(path);
    [user, system].map(|ms| ms as f64 / 1000.0)
}

/// User and system CPU time of a process or thread and of its reaped children: fields 14 to 17 of its `stat`
/// file.
pub(crate) fn cpu_ms(path: &str) -> [u64; 4] {
    /// The clock tick that the kernel reports to user space is always 10 ms.
    const TICK_MS: u64 = 10;
    let stat = read_proc(path);
    // The name in parentheses may contain spaces, so count the fields that follow it.
    let rest = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let ticks = |text: &str| text.parse::<u64>().unwrap_or(0);
    let mut fields = rest.split_whitespace().skip(11).map(ticks);
    std::array::from_fn(|_| fields.next().unwrap_or(0) * TICK_MS)
}

/// Total RAM of the machine.
pub(crate) fn machine_bytes() -> u64 {
    let info = rustix::system::sysinfo();
    info.totalram.saturating_mul(u64::from(info.mem_unit))
}

/// Resident set size of this process, or 0 if it is unavailable.
pub(crate) fn resident_bytes() -> u64 {
    let status = read_proc("/proc/self/status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kilobytes.unwrap_or(0) * 1024
}

/// The number of descriptors needed for clients, TLS handshakes, I/O threads, files and links.
fn descriptors_wanted(config: &ServerConfig) -> u64 {
    let handshakes = if config.tls_port == 0 { 0 } else { listener::handshakes_max(config.clients_max) };
    (config.clients_max + handshakes + config.io_threads * IO_THREAD_DESCRIPTORS) as u64 + OTHER_DESCRIPTORS
}

/// Tries to raise the descriptor limit to `wanted`. Returns the resulting limit.
pub(crate) fn raise_descriptors(wanted: u64) -> u64 {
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

/// Raises the descriptor limit, and lowers `maxclients` if the limit is still too low, as Redis does.
/// Otherwise clients could use up the descriptors needed to write a snapshot.
pub(crate) fn raise_descriptor_limit(config: &mut ServerConfig, logger: &Logger) {
    let wanted = descriptors_wanted(config);
    let have = raise_descriptors(wanted);
    if have < wanted {
        config.clients_max = spare_descriptors(config, have).max(1) as usize;
        warn!(logger, "maxclients is lowered because the file descriptor limit is too low; raise the limit (ulimit -n)";
            "wanted" => wanted, "have" => have, "maxclients" => config.clients_max);
    }
}

/// Descriptors available for clients.
fn spare_descriptors(config: &ServerConfig, have: u64) -> u64 {
    have.saturating_sub(descriptors_wanted(config) - config.clients_max as u64)
}

/// Raises the descriptor limit for a run-time change. The error text matches Redis.
pub(crate) fn has_descriptors_for(config: &ServerConfig) -> Result<(), String> {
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

/// Sets the OOM killer score adjustment of this process.
pub(crate) fn set_oom_score(config: &OomConfig, is_replica: bool) -> Result<(), String> {
    const PATH: &str = "/proc/self/oom_score_adj";
    // The value at process start.
    static INITIAL: OnceLock<i32> = OnceLock::new();
    let read = || std::fs::read_to_string(PATH).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    let score = config.score(is_replica, *INITIAL.get_or_init(read));
    if score == read() {
        return Ok(());
    }
    std::fs::write(PATH, score.to_string()).map_err(|error| {
        format!("cannot write {score} to {PATH} ({error}); lowering the score needs CAP_SYS_RESOURCE")
    })
}

/// Disables transparent huge pages, like `disable-thp` in Redis. The kernel zeroes a huge page on first
/// access, which can stall a command for 10 ms on a VM that has not used that memory before. It also refills the
/// pages that deleted keys have freed, so that a sparse cache grows back.
pub(crate) fn disable_huge_pages(logger: &Logger) {
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        warn!(logger, "cannot disable transparent huge pages, which may increase latency ({error})");
    }
}

/// Kills this process with SIGKILL for a drill.
pub(crate) fn crash(logger: &Logger) {
    crit!(logger, "killing this process with SIGKILL for a failover drill");
    let own = rustix::process::getpid();
    if let Err(error) = rustix::process::kill_process(own, rustix::process::Signal::KILL) {
        error!(logger, "cannot kill this process: {error}");
    }
}

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The machine that this container runs on, from `VEDETTE_MACHINE`. A value that is no host name is ignored.
pub(crate) fn name() -> Option<&'static str> {
    static NAME: std::sync::LazyLock<Option<String>> = std::sync::LazyLock::new(|| {
        std::env::var("VEDETTE_MACHINE").ok().filter(|name| crate::base::model::Address::is_valid_host(name))
    });
    NAME.as_deref()
}
