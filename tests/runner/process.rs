//! Runs one test in its own process group, with a deadline and a known environment.

#![allow(unsafe_code, reason = "signal dispositions have no safe interface")]

use rustix::fs::Mode;
use rustix::process::{self, Pid, Resource, Rlimit, Signal, WaitId, WaitIdOptions, kill_process_group};
use std::io::{self, Read, Seek, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The variables that a test inherits. All others, such as proxies, credentials and the settings of an installed
/// Vedette, could change its result or send it to another host.
const INHERITED: &str = "HOME LOGNAME USER TMPDIR LD_LIBRARY_PATH LLVM_PROFILE_FILE CARGO_HOME RUSTUP_HOME \
    RUSTUP_TOOLCHAIN RUST_BACKTRACE PROPTEST_CASES PROPTEST_RNG_SEED MINIO_BIN REDIS6_BIN REDIS8_BIN VALKEY9_BIN";
/// The inherited `VEDETTE_*` variables, which only tests read. Those that end in `SEEDS` are inherited too.
const TEST_SETTINGS: &str = "ARCHIVE_FAILOVERS ARCHIVE_SEED BLESS BUG CLIENT DIFFERENTIAL_BATCH DIFFERENTIAL_COMMANDS \
    DIFFERENTIAL_FIRST DISABLE FAILOVERS FIRST FUZZ_SECONDS MINIMIZE PICTURES SAVE SCHEDULE SECONDS SEED SHAPE SHARDS \
    COMPARISON_SEEDS STORY STRIDE TEST_LOG WORKERS";
const FIXED: [(&str, &str); 4] =
    [("LANG", "C.UTF-8"), ("TZ", "UTC"), ("AWS_EC2_METADATA_DISABLED", "true"), ("VEDETTE_CLI_CONFIG", "")];

/// Time for scripts to remove their mounts and cgroups after SIGTERM.
const CLEANUP_TIME: Duration = Duration::from_secs(3);
const OUTPUT_BYTES_MAX: u64 = 4 << 20;

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

pub(crate) struct Finished {
    /// `None` if the process was killed at the deadline or on an interrupt.
    pub(crate) status: Option<ExitStatus>,
    pub(crate) output: String,
    /// Of the process, and of the descendants that were waited for.
    pub(crate) cpu_time: Duration,
}

/// The terminal's signals do not reach other process groups, so the runner has to end them itself.
pub(crate) fn handle_interrupts() {
    extern "C" fn record(_: libc::c_int) {
        interrupt();
    }
    for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM] {
        // SAFETY: the handler only stores to an atomic.
        unsafe {
            // A signal that `nohup` ignores stays ignored.
            if libc::signal(signal, libc::SIG_IGN) != libc::SIG_IGN {
                libc::signal(signal, record as *const () as libc::sighandler_t);
            }
        }
    }
}

/// Ends the running tests, and starts no more.
pub(crate) fn interrupt() {
    INTERRUPTED.store(true, Ordering::Relaxed);
}

pub(crate) fn is_interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

fn is_inherited(variable: &str) -> bool {
    match variable.strip_prefix("VEDETTE_") {
        Some(setting) => setting.ends_with("SEEDS") || TEST_SETTINGS.split(' ').any(|name| name == setting),
        None => INHERITED.split(' ').any(|name| name == variable),
    }
}

/// A command whose variables, signals, umask and file limit do not depend on how the runner was started.
pub(crate) fn isolated_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    let inherited = std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_inherited));
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    // Debian leaves these out for users other than root.
    path.push(":/usr/sbin:/sbin");
    // Without a seed, a property test draws new inputs and can fail an unrelated commit.
    command.env_clear().env("PROPTEST_RNG_SEED", "1").envs(inherited).envs(FIXED).env("PATH", path);
    let maximum = process::getrlimit(Resource::Nofile).maximum;
    let files = Rlimit { current: Some(maximum.unwrap_or(u64::MAX).min(65_536)), maximum };
    // SAFETY: the closure makes only async-signal-safe calls, and a zeroed `sigset_t` is the empty set.
    unsafe {
        command.pre_exec(move || {
            for signal in 1..=libc::SIGSYS {
                libc::signal(signal, libc::SIG_DFL);
            }
            libc::sigprocmask(libc::SIG_SETMASK, &std::mem::zeroed(), std::ptr::null_mut());
            process::umask(Mode::from_raw_mode(0o022));
            process::set_parent_process_death_signal(Some(Signal::KILL))?;
            Ok(process::setrlimit(Resource::Nofile, files)?)
        });
    }
    command
}

/// For a test that only computes, so that it does not delay those with real processes, which take longest.
pub(crate) fn lower_priority(command: &mut Command) {
    // SAFETY: the closure makes one system call.
    unsafe { command.pre_exec(|| Ok(process::nice(10).map(drop)?)) };
}

/// Leads a new process group, and kills it when its input closes. A runner that is killed cannot do that itself.
fn start_watchdog() -> io::Result<Child> {
    let script = "trap '' HUP TERM; read -r line; kill -s KILL 0";
    Command::new("/bin/sh").args(["-c", script]).stdin(Stdio::piped()).process_group(0).spawn()
}

/// Runs the command, and then kills whatever is left in its process group.
pub(crate) fn run(name: &str, mut command: Command, deadline: Duration, echo: bool) -> io::Result<Finished> {
    // Not a pipe, which a leftover process could keep open.
    let log = tempfile::Builder::new().append(true).tempfile()?;
    let mut reader = log.reopen()?;
    let log = log.into_file();
    let mut watchdog = start_watchdog()?;
    let group = Pid::from_child(&watchdog);
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    let mut child = command.process_group(group.as_raw_nonzero().get()).spawn()?;
    let (started, mut minutes) = (Instant::now(), 0);
    // The process is reaped only after its CPU time has been read.
    let without_reaping = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    let has_exited = loop {
        let has_exited = process::waitid(WaitId::Pid(Pid::from_child(&child)), without_reaping)?.is_some();
        if echo {
            let _ = io::copy(&mut reader, &mut io::stdout());
        }
        if has_exited || is_interrupted() || started.elapsed() >= deadline {
            break has_exited;
        }
        if started.elapsed().as_secs() / 60 > minutes {
            minutes += 1;
            print(&format!("still running after {minutes} min: {name}"));
        }
        std::thread::sleep(Duration::from_millis(10));
    };
    let cpu_time = cpu_time(&child)?;
    if !has_exited && kill_process_group(group, Signal::TERM).is_ok() {
        std::thread::sleep(CLEANUP_TIME);
    }
    let _ = kill_process_group(group, Signal::KILL);
    let status = has_exited.then_some(child.wait()?);
    watchdog.wait()?;

    reader.seek(io::SeekFrom::Start(reader.metadata()?.len().saturating_sub(OUTPUT_BYTES_MAX)))?;
    let mut output = Vec::new();
    reader.take(OUTPUT_BYTES_MAX).read_to_end(&mut output)?;
    Ok(Finished { status, output: String::from_utf8_lossy(&output).into_owned(), cpu_time })
}

/// Adds utime, stime, cutime and cstime, which Linux gives in hundredths of a second.
fn cpu_time(child: &Child) -> io::Result<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id()))?;
    let after_name = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let ticks: u64 = after_name.skip(11).take(4).filter_map(|field| field.parse::<u64>().ok()).sum();
    Ok(Duration::from_millis(ticks * 10))
}

/// Prints a line. A closed output ends the run like an interrupt, whereas a panic would leave processes behind.
pub(crate) fn print(line: &str) {
    if writeln!(io::stdout(), "{line}").is_err() {
        interrupt();
    }
}
