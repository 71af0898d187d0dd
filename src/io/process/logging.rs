//! Sets up the single asynchronous log drain of the process.
//!
//! A slow terminal or a full pipe never blocks a loop: records that overflow the queue are dropped and their
//! count is logged. Colour is used only on a terminal. Logs go to stderr or to the data server's `logfile`,
//! which keeps stdout free for command output.

use super::log_lines::SingleLine;
use crate::base::stdx::text::one_line;
use slog::{Drain, Level, Logger, Never, OwnedKVList, Record, o};
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Capacity of the writer's queue: about 1 s of very heavy logging.
const QUEUE_RECORDS: usize = 4096;

/// How a record is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum LogFormat {
    /// `journal` when started by systemd with its journal on stderr, else `terminal`.
    Auto,
    /// Human-readable lines; coloured only on a terminal.
    Terminal,
    /// One JSON object per line.
    Json,
    /// A line with the `<N>` priority prefix that journald reads.
    Journal,
}

/// The minimum level to log. Also accepts the Redis names `debug`, `verbose`, `notice` and `warning`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogLevel(pub Level);

impl FromStr for LogLevel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let level = match text.to_ascii_lowercase().as_str() {
            "critical" => Level::Critical,
            "error" => Level::Error,
            "warning" | "warn" => Level::Warning,
            "notice" | "info" => Level::Info,
            "verbose" | "debug" => Level::Debug,
            "trace" => Level::Trace,
            other => {
                return Err(format!(
                    "'{other}' is not a valid log level; choose error, warning, info, debug or trace"
                ));
            }
        };
        Ok(LogLevel(level))
    }
}

/// The process-wide log level, which can change at run time.
static LEVEL: AtomicUsize = AtomicUsize::new(4);

/// The tag of a record whose sender has already compared it with the level.
pub(crate) const UNFILTERED: &str = "unfiltered";

pub(crate) fn set_level(level: LogLevel) {
    LEVEL.store(level.0.as_usize(), Ordering::Relaxed);
}

/// The Redis name of the current log level.
pub(crate) fn level_name() -> &'static str {
    match Level::from_usize(LEVEL.load(Ordering::Relaxed)) {
        None | Some(Level::Critical | Level::Error) => "nothing",
        Some(Level::Warning) => "warning",
        Some(Level::Info) => "notice",
        Some(Level::Debug) => "verbose",
        Some(Level::Trace) => "debug",
    }
}

/// Parses a Redis log level name. In Redis, `debug` logs more than `verbose`.
pub(crate) fn level_named(name: &str) -> Option<LogLevel> {
    Some(LogLevel(match name.to_ascii_lowercase().as_str() {
        "debug" => Level::Trace,
        "verbose" => Level::Debug,
        "notice" => Level::Info,
        "warning" => Level::Warning,
        "nothing" => Level::Critical,
        _ => return None,
    }))
}

/// Flushes queued records when dropped. Keep it until the process exits.
#[must_use = "queued records are lost without it"]
pub(crate) struct LogGuard {
    _writer: slog_async::AsyncGuard,
}

/// Starts the log writer, which writes to stderr.
pub(crate) fn start(format: LogFormat, level: LogLevel) -> (Logger, LogGuard) {
    let format = match format {
        LogFormat::Auto if stderr_is_the_journal() => LogFormat::Journal,
        LogFormat::Auto => LogFormat::Terminal,
        chosen => chosen,
    };
    if format == LogFormat::Terminal && io::stderr().is_terminal() {
        return spawn_text(slog_term::TermDecorator::new().stderr().build(), level);
    }
    spawn_without_colour(io::stderr(), format, level)
}

/// Starts the log writer for a `logfile`, without colour. As in Redis, the file is reopened for each line, so
/// log rotation needs no signal.
pub(crate) fn start_in_file(
    path: PathBuf,
    format: LogFormat,
    level: LogLevel,
) -> io::Result<(Logger, LogGuard)> {
    let file = LogFile(path);
    file.open()?;
    Ok(spawn_without_colour(file, format, level))
}

/// The formatters write each word separately, which would cost a system call each and mix the lines of processes.
fn spawn_without_colour(
    out: impl Write + Send + 'static,
    format: LogFormat,
    level: LogLevel,
) -> (Logger, LogGuard) {
    match format {
        LogFormat::Json => spawn(slog_json::Json::default(io::LineWriter::new(out)).ignore_res(), level),
        LogFormat::Journal => spawn(Journal::new(out).ignore_res(), level),
        // The decorator flushes after each record.
        LogFormat::Terminal | LogFormat::Auto => {
            spawn_text(slog_term::PlainDecorator::new(io::BufWriter::new(out)), level)
        }
    }
}

fn spawn_text(decorator: impl slog_term::Decorator + Send + 'static, level: LogLevel) -> (Logger, LogGuard) {
    let lines = slog_term::FullFormat::new(SingleLine(decorator)).use_utc_timestamp().use_original_order();
    spawn(lines.build().ignore_res(), level)
}

struct LogFile(PathBuf);

impl LogFile {
    fn open(&self) -> io::Result<File> {
        File::options().append(true).create(true).open(&self.0)
    }
}

impl Write for LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.open()?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn spawn<D>(drain: D, level: LogLevel) -> (Logger, LogGuard)
where
    D: Drain<Ok = (), Err = Never> + Send + 'static,
{
    let (queue, writer) = slog_async::Async::new(drain)
        .chan_size(QUEUE_RECORDS)
        .overflow_strategy(slog_async::OverflowStrategy::DropAndReport)
        .thread_name("log".to_owned())
        .build_with_guard();
    set_level(level);
    let drain = slog::Filter::new(queue, |record: &Record| {
        record.level().as_usize() <= LEVEL.load(Ordering::Relaxed) || record.tag() == UNFILTERED
    });
    (Logger::root(drain.ignore_res(), o!()), LogGuard { _writer: writer })
}

/// `JOURNAL_STREAM` holds the device and inode of the journal socket. Compare them with stderr, because the
/// variable may be inherited from an unrelated parent.
fn stderr_is_the_journal() -> bool {
    let Ok(named) = std::env::var("JOURNAL_STREAM") else { return false };
    let Ok(stat) = rustix::fs::fstat(rustix::stdio::stderr()) else { return false };
    named == format!("{}:{}", stat.st_dev, stat.st_ino)
}

/// `<N>message key=value ...`: N is the syslog priority.
struct Journal<W> {
    out: std::cell::RefCell<W>,
}

impl<W: Write> Journal<W> {
    fn new(out: W) -> Self {
        Journal { out: std::cell::RefCell::new(out) }
    }
}

impl<W: Write> Drain for Journal<W> {
    type Ok = ();
    type Err = io::Error;

    fn log(&self, record: &Record, values: &OwnedKVList) -> io::Result<()> {
        let priority = match record.level() {
            Level::Critical => 2,
            Level::Error => 3,
            Level::Warning => 4,
            Level::Info => 6,
            Level::Debug | Level::Trace => 7,
        };
        let mut line = format!("<{priority}>{}", record.msg());
        let mut pairs = Pairs(&mut line);
        slog::KV::serialize(&record.kv(), record, &mut pairs).map_err(io::Error::other)?;
        slog::KV::serialize(values, record, &mut pairs).map_err(io::Error::other)?;
        // A line break would start a record without priority.
        let mut line = one_line(&line).into_owned();
        line.push('\n');
        self.out.borrow_mut().write_all(line.as_bytes())
    }
}

struct Pairs<'a>(&'a mut String);

impl slog::Serializer for Pairs<'_> {
    fn emit_arguments(&mut self, key: slog::Key, value: &std::fmt::Arguments) -> slog::Result {
        use std::fmt::Write;
        write!(self.0, " {key}={value}").map_err(|_| slog::Error::Other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};

    /// Keeps each write.
    #[derive(Clone, Default)]
    struct Shared(Arc<Mutex<Vec<Vec<u8>>>>);

    impl Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().push(bytes.to_vec());
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn journal_lines_carry_priority_and_never_break() {
        let out = Shared::default();
        let (logger, guard) = spawn(Journal::new(out.clone()).ignore_res(), LogLevel(Level::Info));
        slog::warn!(logger, "two\nlines"; "master" => "127.0.0.1:1");
        slog::debug!(logger, "not wanted");
        drop(logger);
        drop(guard);
        let text = String::from_utf8(out.0.lock().unwrap().concat()).unwrap();
        assert_eq!(text, "<4>two\\nlines master=127.0.0.1:1\n");
    }

    #[test]
    fn each_record_takes_one_write() {
        for format in [LogFormat::Terminal, LogFormat::Json, LogFormat::Journal] {
            let out = Shared::default();
            let (logger, guard) = spawn_without_colour(out.clone(), format, LogLevel(Level::Info));
            slog::warn!(logger, "+switch-master"; "epoch" => 21, "event" => 33);
            drop((logger, guard));
            let writes = out.0.lock().unwrap();
            assert!(writes.len() == 1 && writes[0].ends_with(b"\n"), "{format:?}: {writes:?}");
        }
    }

    #[test]
    fn redis_and_slog_level_names_are_accepted() {
        assert_eq!("notice".parse(), Ok(LogLevel(Level::Info)));
        assert_eq!("WARN".parse(), Ok(LogLevel(Level::Warning)));
        assert!("loud".parse::<LogLevel>().unwrap_err().contains("choose"));
    }
}
