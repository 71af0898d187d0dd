//! Runs scripts and hooks as child processes or HTTP requests, driven by the hook job queue.
//!
//! Each child gets its own process group, which is killed on timeout. The child is always reaped. Requests
//! follow the webhook address rules (`monitoring::alerts::destination_guard`): no redirects, no proxy, no second DNS
//! lookup. No call blocks the sentinel loop.

use super::guarded_http::{self, GuardedClient};
use crate::base::config::hooks::HookConfig;
use crate::base::model::Epoch;
use crate::base::model::event::{Event, EventKind};
use crate::base::stdx::time::{Duration, Instant};
use crate::io::process::memory_meter::SMALL_HEAP_ENV;
use crate::monitoring::alerts::target::Endpoint;
use crate::sentinel::Verdict;
use crate::sentinel::api::ScriptFacts;
use crate::sentinel::hooks::job::HookJob;
use crate::sentinel::hooks::queue::{Action, Done, Ending, HookQueue, Input, JobId, ScriptTimers, State};
use slog::{Logger, info, warn};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::sync::mpsc;

/// A job event sent back to the sentinel loop.
#[derive(Debug)]
pub(crate) enum HookEvent {
    Started { job: JobId, pid: u32 },
    Ended { job: JobId, ending: Ending },
    Answered { group: String, epoch: Epoch, verdict: Verdict },
}

/// A result that the loop must pass to the sentinel core.
#[derive(Debug)]
pub(crate) enum Report {
    Progress(Done),
    Emit { kind: EventKind, payload: String },
}

/// Maximum bytes kept from a hook's standard output or HTTP response.
const ANSWER_BYTES_MAX: u64 = 4096;
/// Time to wait for remaining output after a program exits.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

pub(crate) struct HookRunner {
    jobs: HookQueue,
    events: mpsc::UnboundedSender<HookEvent>,
    logger: Logger,
}

impl HookRunner {
    pub(crate) fn new(logger: Logger) -> (Self, mpsc::UnboundedReceiver<HookEvent>) {
        crate::io::net::tls::install_provider();
        let (events, queue) = mpsc::unbounded_channel();
        (HookRunner { jobs: HookQueue::default(), events, logger }, queue)
    }

    pub(crate) fn next_wakeup(&self) -> Option<Instant> {
        self.jobs.next_wakeup()
    }

    pub(crate) fn handle(&mut self, now: Instant, timers: ScriptTimers, input: Input) -> Vec<Report> {
        let mut actions = Vec::new();
        self.jobs.handle(now, timers, input, &mut actions);
        let mut reports = Vec::new();
        for action in actions {
            match action {
                Action::Run { job, event, hook_job, limit } => self.run(job, &event, *hook_job, limit),
                Action::Progress(done) => reports.push(Report::Progress(done)),
                Action::Emit { kind, payload } => {
                    warn!(self.logger, "{} {}", kind.name(), payload);
                    reports.push(Report::Emit { kind, payload });
                }
            }
        }
        reports
    }

    fn run(&self, job: JobId, event: &Event, hook_job: HookJob, limit: Duration) {
        let (events, logger) = (self.events.clone(), self.logger.clone());
        let body = serde_json::to_vec(event).unwrap_or_default();
        info!(logger, "running"; "program" => hook_job.name(), "event" => event.id, "what" => event.kind.name());
        tokio::spawn(async move {
            let started = |pid| drop(events.send(HookEvent::Started { job, pid }));
            let ending = match hook_job {
                HookJob::Script { argv, .. } => {
                    let (path, args) = argv.split_first().map_or(("", &argv[..]), |(p, w)| (p.as_str(), w));
                    ending_of(run_program(Path::new(path), args, &[], limit, started).await, &logger)
                }
                HookJob::Hook { hook, .. } => match &hook.program {
                    Some(path) => ending_of(run_program(path, &[], &body, limit, started).await, &logger),
                    None => match post(&hook, body).await {
                        Ok((200..=299, _)) => Ending::Exit(0),
                        // A 4xx response is an explicit rejection, so do not retry.
                        Ok((400..=499, _)) => Ending::Exit(2),
                        Ok(_) | Err(_) => Ending::Exit(1),
                    },
                },
            };
            // The receiving loop lives as long as this runner.
            let _ = events.send(HookEvent::Ended { job, ending });
        });
    }

    /// Runs a pre-failover hook. The result arrives as [`HookEvent::Answered`] within the hook's deadline.
    pub(crate) fn ask(&self, group: String, epoch: Epoch, hook: HookConfig, body: Vec<u8>) {
        let (events, logger) = (self.events.clone(), self.logger.clone());
        tokio::spawn(async move {
            let verdict = match &hook.program {
                Some(path) => match run_program(path, &[], &body, hook.deadline(), |_| {}).await {
                    Err(why) => Verdict::Failed(why),
                    Ok(Run { ending: Ending::Exit(0), .. }) => Verdict::Allow,
                    Ok(Run { ending: Ending::Exit(status), output }) => {
                        denied(&output, &format!("status {status}"))
                    }
                    Ok(Run { ending: Ending::Signal(signal), .. }) => {
                        Verdict::Failed(format!("ended by signal {signal}"))
                    }
                    Ok(Run { ending: Ending::TimedOut, .. }) => {
                        Verdict::Failed("no answer in time".to_owned())
                    }
                },
                None => match post(&hook, body).await {
                    Ok((200..=299, _)) => Verdict::Allow,
                    Ok((status @ 400..=499, output)) => denied(&output, &format!("HTTP status {status}")),
                    Ok((status, _)) => Verdict::Failed(format!("HTTP status {status}")),
                    Err(why) => Verdict::Failed(why),
                },
            };
            if verdict != Verdict::Allow {
                warn!(logger, "pre-failover hook"; "group" => &group, "epoch" => epoch, "verdict" => ?verdict);
            }
            let _ = events.send(HookEvent::Answered { group, epoch, verdict });
        });
    }

    /// The jobs listed by SENTINEL PENDING-SCRIPTS. `done` is the replicated record of completed jobs.
    pub(crate) fn facts(&self, now: Instant, done: &Done) -> Vec<ScriptFacts> {
        let scripts = self.jobs.jobs().map(|job| {
            let (pid, time) = match job.state {
                State::Running { since, pid } => (Some(pid), now.since(since)),
                State::Waiting { until } => (None, until.since(now)),
            };
            let argv = job_argv(&job.hook_job);
            ScriptFacts { argv, pid, time_ms: time.as_millis() as u64, retries: job.retries }
        });
        // Only the leader knows the progress of these jobs.
        let others = self.jobs.of_others(done).map(|(_, hook_job)| ScriptFacts {
            argv: job_argv(hook_job),
            pid: None,
            time_ms: 0,
            retries: 0,
        });
        scripts.chain(others).collect()
    }
}

fn job_argv(hook_job: &HookJob) -> Vec<String> {
    match hook_job {
        HookJob::Script { argv, .. } => argv.clone(),
        HookJob::Hook { .. } => vec![hook_job.name().to_owned()],
    }
}

fn ending_of(run: Result<Run, String>, logger: &Logger) -> Ending {
    match run {
        Ok(run) => run.ending,
        Err(why) => {
            warn!(logger, "{}", why);
            // As in Redis, a program that cannot be executed is not retried.
            Ending::Exit(2)
        }
    }
}

/// Uses the first non-empty line of output as the reason, or `otherwise` if there is none.
fn denied(output: &str, otherwise: &str) -> Verdict {
    let line = output.lines().map(str::trim).find(|line| !line.is_empty());
    Verdict::Deny(line.unwrap_or(otherwise).to_owned())
}

struct Run {
    ending: Ending,
    output: String,
}

/// Kills the process group on drop, unless the PID has been cleared.
struct ProcessGroupGuard(Option<rustix::process::Pid>);

impl ProcessGroupGuard {
    fn kill(&mut self) {
        if let Some(pid) = self.0.take() {
            // The process group may have exited already.
            let _ = rustix::process::kill_process_group(pid, rustix::process::Signal::KILL);
        }
    }
}

impl Drop for ProcessGroupGuard {
    fn drop(&mut self) {
        self.kill();
    }
}

async fn run_program(
    path: &Path,
    args: &[String],
    input: &[u8],
    limit: Duration,
    started: impl FnOnce(u32),
) -> Result<Run, String> {
    let failed = |error: std::io::Error| format!("cannot run {}: {error}", path.display());
    let mut command = Command::new(path);
    // These options are meant for the sentinel, and would slow down a hook that also uses mimalloc.
    for (name, _) in SMALL_HEAP_ENV {
        command.env_remove(name);
    }
    let mut child = command
        .args(args)
        .stdin(if input.is_empty() { Stdio::null() } else { Stdio::piped() })
        .stdout(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let pid = child.id().unwrap_or(0);
    started(pid);
    let mut group = ProcessGroupGuard(i32::try_from(pid).ok().and_then(rustix::process::Pid::from_raw));
    let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
    let mut output = Vec::new();
    let pipe_io = async {
        let write = async {
            if let Some(mut stdin) = stdin {
                // A program that does not need the input may close its stdin.
                let _ = stdin.write_all(input).await;
            }
        };
        let read = async {
            if let Some(mut stdout) = stdout {
                let _ = (&mut stdout).take(ANSWER_BYTES_MAX).read_to_end(&mut output).await;
                // Drain the rest: writing to a closed pipe would kill the child with SIGPIPE.
                let _ = tokio::io::copy(&mut stdout, &mut tokio::io::sink()).await;
            }
        };
        tokio::join!(write, read);
    };
    let work = async {
        let mut pipe_io = std::pin::pin!(pipe_io);
        let mut pipes_open = true;
        let status = loop {
            tokio::select! {
                () = &mut pipe_io, if pipes_open => pipes_open = false,
                status = child.wait() => break status,
            }
        };
        if pipes_open {
            // The child's exit ends the job, even if a descendant still holds its stdout.
            let _ = tokio::time::timeout(OUTPUT_DRAIN_TIMEOUT, pipe_io).await;
        }
        status
    };
    let status = match tokio::time::timeout(limit, work).await {
        Err(_) => {
            group.kill();
            // Reap the child. It exits promptly after SIGKILL.
            let _ = child.wait().await;
            return Ok(Run { ending: Ending::TimedOut, output: String::new() });
        }
        Ok(status) => status.map_err(failed)?,
    };
    // Leave the rest of the process group running: a script may start a daemon.
    group.0 = None;
    let ending = status.code().map_or_else(|| Ending::Signal(status.signal().unwrap_or(0)), Ending::Exit);
    Ok(Run { ending, output: String::from_utf8_lossy(&output).into_owned() })
}

/// POSTs JSON and returns the status and the start of the response body. Errors never contain the URL.
async fn post(hook: &HookConfig, body: Vec<u8>) -> Result<(u16, String), String> {
    let endpoint = Endpoint::parse(hook.url.as_deref().unwrap_or_default()).map_err(str::to_owned)?;
    let (limit, describe) = (hook.deadline(), |error| guarded_http::describe(&error, hook.deadline()));
    let resolver = GuardedClient { host: endpoint.host().clone(), allow_private: hook.allow_private };
    let client = resolver.client(&endpoint, None, None, limit).map_err(describe)?;
    let request = client
        .post(endpoint.reveal())
        .header("content-type", "application/json")
        .header("user-agent", concat!("vedette/", env!("CARGO_PKG_VERSION")))
        .body(body);
    let mut response = request.send().await.map_err(describe)?;
    let status = response.status().as_u16();
    let mut output = Vec::new();
    while let Ok(Some(chunk)) = response.chunk().await {
        output.extend_from_slice(&chunk);
        if output.len() as u64 >= ANSWER_BYTES_MAX {
            break;
        }
    }
    Ok((status, String::from_utf8_lossy(&output).into_owned()))
}

#[cfg(test)]
#[path = "hook_runner_tests.rs"]
mod tests;
