//! `vedette lock NAME -- CMD`: runs a command while holding a lock, with the options of flock(1).
//!
//! | status | when |
//! |---|---|
//! | the command's | it ran with the lock held throughout (128 + N: killed by signal N) |
//! | 1, or `-E N` | another client holds the lock (`-n`, or `-w` expired) |
//! | 2 | invalid command line |
//! | 69 | no majority of the servers was reachable (`-n`, or `-w` expired) |
//! | 75 | the lock was lost while the command ran; the command was stopped |
//! | 126, 127 | the command could not be run, or was not found |

pub(super) mod child;

use crate::base::model::Address;
use crate::client::Failure;
use crate::client::progress::note;
use crate::client::sentinel::read_password;
use crate::client::sentinel::transport::TlsOptions;
use crate::io::net::dial::Dialer;
use crate::io::net::probe_link::Route;
use crate::lock::redlock::{Plan, Wait};
use crate::lock::{Access, Auth, Keeper, NotHeld, Place, State};
use child::{Child, Signals};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const UNAVAILABLE: u8 = 69;

#[derive(clap::Args, Clone, Debug)]
#[command(override_usage = "vedette lock [OPTIONS] NAME -- COMMAND [ARGUMENT...]\n       \
                            vedette lock [OPTIONS] NAME -c 'COMMAND LINE'")]
pub(super) struct LockOptions {
    /// Lock name, used as the key on every server
    name: String,
    /// The command to run, and its arguments
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    args: Vec<OsString>,
    /// Run this command line with the shell ($SHELL, or /bin/sh) instead
    #[arg(short, long, value_name = "LINE", conflicts_with = "args")]
    command: Option<OsString>,
    /// Three or five independent masters [env: VEDETTE_LOCK_SERVERS, used if neither this nor --group is
    /// given]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', conflicts_with = "group")]
    server: Vec<Address>,
    /// Use the masters of these groups instead; they are looked up through the sentinels and followed across
    /// failovers
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    group: Vec<String>,
    /// Sentinels that monitor the groups of --group
    #[arg(
        long,
        short,
        env = "VEDETTE_SENTINEL",
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        value_parser = crate::client::sentinel::options::sentinel_address,
        default_value = "127.0.0.1:26379"
    )]
    sentinel: Vec<Address>,
    /// Time until the lock expires if this process or its machine stops responding; renewed every third of
    /// this time
    #[arg(long, default_value = "30", value_name = "DURATION", value_parser = seconds)]
    ttl: Duration,
    /// Fail instead of waiting if another client holds the lock
    #[arg(short, long, visible_alias = "nb", conflicts_with = "wait")]
    nonblock: bool,
    /// Maximum time to wait for the lock; without -w or -n, wait indefinitely
    #[arg(short, long, visible_alias = "timeout", value_name = "DURATION", value_parser = seconds)]
    wait: Option<Duration>,
    /// Exit status if another client holds the lock
    #[arg(short = 'E', long, default_value_t = 1, value_name = "STATUS")]
    conflict_exit_code: u8,
    /// Time between SIGTERM and SIGKILL when the lock is about to be lost [default: a sixth of the ttl]
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    grace: Option<Duration>,
    /// Ignore servers with less uptime than this, because they may have lost a lock in a restart. Use the
    /// longest ttl of any client of this lock, or 0 if servers never lose data [default: the ttl]
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    restart_guard: Option<Duration>,
    /// Number of replicas of each server that must have the key before the server counts [default: 0, or 1
    /// with --group]
    #[arg(long, value_name = "N")]
    replicas: Option<usize>,
    /// Report on stderr when the lock is acquired and released
    #[arg(short, long)]
    verbose: bool,
    /// At the end, print the result as one line of JSON on stderr; stdout belongs to the command
    #[arg(long)]
    json: bool,
    /// File with the password of the servers
    #[arg(long, env = "VEDETTE_LOCK_PASSWORD_FILE", value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Log in to the servers as this user instead of the default one
    #[arg(long, env = "VEDETTE_LOCK_USER", value_name = "NAME", requires = "password_file")]
    user: Option<String>,
    /// File with the password of the sentinels
    #[arg(long, env = "VEDETTE_PASSWORD_FILE", value_name = "FILE")]
    sentinel_password_file: Option<PathBuf>,
    /// Log in to the sentinels as this user
    #[arg(long, env = "VEDETTE_USER", value_name = "NAME")]
    sentinel_user: Option<String>,
    #[command(flatten)]
    tls: TlsOptions,
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    const YEAR: Duration = Duration::from_secs(366 * 24 * 3600);
    let duration = crate::client::duration::parse(text).ok_or("expected a duration such as 30s or 500ms")?;
    if duration <= YEAR { Ok(duration) } else { Err("it must be at most a year") }
}

impl LockOptions {
    fn argv(&self) -> Result<Vec<OsString>, Failure> {
        match &self.command {
            Some(line) => {
                let shell = std::env::var_os("SHELL").filter(|shell| !shell.is_empty());
                Ok(vec![shell.unwrap_or_else(|| "/bin/sh".into()), "-c".into(), line.clone()])
            }
            None if self.args.is_empty() => {
                Err(Failure::usage("no command: vedette lock NAME -- COMMAND [ARGUMENT...], or -c 'LINE'"))
            }
            None => Ok(self.args.clone()),
        }
    }

    /// The servers from the command line. The environment applies only if neither `--server` nor `--group` is
    /// given.
    fn servers(&self, environment: Option<&str>) -> Result<Vec<Address>, Failure> {
        let listed =
            environment.filter(|text| !text.is_empty() && self.server.is_empty() && self.group.is_empty());
        let Some(listed) = listed else { return Ok(self.server.clone()) };
        let read = |text: &str| {
            text.parse().map_err(|error| Failure::usage(format!("VEDETTE_LOCK_SERVERS: '{text}': {error}")))
        };
        listed.split(',').map(read).collect()
    }

    fn access(&self) -> Result<Access, Failure> {
        let servers = self.servers(std::env::var("VEDETTE_LOCK_SERVERS").ok().as_deref())?;
        let places: Vec<Place> = match (servers.as_slice(), self.group.as_slice()) {
            ([], []) => {
                return Err(Failure::usage(
                    "no servers: name three or five independent masters with --server HOST:PORT, or groups with --group NAME",
                ));
            }
            ([], groups) => {
                let place =
                    |name: &String| Place::Group { name: name.clone(), sentinels: self.sentinel.clone() };
                groups.iter().map(place).collect()
            }
            (servers, _) => servers.iter().cloned().map(Place::Server).collect(),
        };
        let mut access = Access::open(places);
        let route = Route { ways: Dialer::plain(), tls: self.tls.connector()?.map(Arc::new) };
        access.data_auth = login(self.password_file.as_deref(), self.user.as_deref())?;
        access.sentinel_auth = login(self.sentinel_password_file.as_deref(), self.sentinel_user.as_deref())?;
        access.data_route = route.clone();
        access.sentinel_route = route;
        access.replicas = self.replicas.unwrap_or(access.replicas);
        Ok(access)
    }

    fn plan(&self, servers: usize) -> Result<Plan, Failure> {
        let usage = |error: crate::lock::redlock::BadPlan| Failure::usage(error.to_string());
        let mut plan = Plan::new(servers, self.ttl).map_err(usage)?;
        plan.restart_guard = self.restart_guard.unwrap_or(self.ttl);
        plan.stop_margin = self.grace.unwrap_or(plan.stop_margin);
        plan.wait = match self.wait {
            _ if self.nonblock => Wait::No,
            Some(wait) => Wait::For(wait),
            None => Wait::Forever,
        };
        plan.check().map_err(usage)?;
        Ok(plan)
    }

    fn log_verbose(&self, text: &str) {
        if self.verbose {
            eprintln!("vedette: {}: {text}", self.name);
        }
    }
}

fn login(file: Option<&Path>, user: Option<&str>) -> Result<Option<Auth>, Failure> {
    let Some(file) = file else { return Ok(None) };
    let password = read_password(file)?;
    Ok(Some(Auth { user: user.map(str::to_owned), password, command: None }))
}

/// Rejects `vedette lock -- COMMAND`, which would use the command as the lock name and run its first
/// argument.
fn check_name(name: &str, args: &[OsString]) -> Result<(), Failure> {
    let Some(dashes) = args.iter().position(|arg| arg == "--") else { return Ok(()) };
    match args[..dashes].iter().any(|arg| arg == name) {
        true => Ok(()),
        false => Err(Failure::usage("the name of the lock is missing: vedette lock NAME -- COMMAND")),
    }
}

pub(super) fn run(options: &LockOptions) -> Result<(), Failure> {
    check_name(&options.name, &std::env::args_os().collect::<Vec<_>>())?;
    let (argv, access) = (options.argv()?, options.access()?);
    let plan = options.plan(access.places.len())?;
    // The parent-death signal fires when the spawning thread exits, so spawn from the main thread.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut fence = None;
    let ended = runtime.block_on(hold(options, access, plan, &argv, &mut fence));
    let Failure { status, message } = ended.map_or_else(|failure| failure, Failure::silent);
    if options.json {
        let result = serde_json::json!({
            "lock": options.name,
            "acquired": fence.is_some(),
            "fencing_token": fence,
            "exit_status": status,
            "error": (!message.is_empty()).then_some(&message),
        });
        note(&result.to_string());
    }
    match status {
        0 => Ok(()),
        _ if options.json => Err(Failure::silent(status)),
        _ => Err(Failure { status, message }),
    }
}

/// Returns the exit status. Sets `fence` to the fencing token once the lock is held.
async fn hold(
    options: &LockOptions,
    access: Access,
    plan: Plan,
    argv: &[OsString],
    fence: &mut Option<u64>,
) -> Result<u8, Failure> {
    let mut signals = Signals::listen()?;
    if let Some(group) = access.unknown_group().await {
        return Err(Failure::usage(format!(
            "the sentinels monitor no group named '{group}'; vedette status lists their groups"
        )));
    }
    let grace = plan.stop_margin;
    let usage = |error: crate::lock::StartError| Failure::usage(error.to_string());
    let mut keeper = Keeper::start(access, &options.name, plan).map_err(usage)?;
    if let Some(status) = wait(options, &mut keeper, &mut signals).await? {
        keeper.release().await;
        return Ok(status);
    }
    let (State::Held(grant) | State::Expiring(grant)) = keeper.state() else {
        keeper.release().await;
        return Err(lost(options, "before the command began"));
    };
    *fence = Some(grant.fence);
    options.log_verbose(&format!("held, fencing token {}", grant.fence));
    let env = [
        ("VEDETTE_LOCK_NAME", options.name.clone()),
        ("VEDETTE_LOCK_TOKEN", grant.token),
        ("VEDETTE_FENCING_TOKEN", grant.fence.to_string()),
    ];
    let mut child = Child::start(argv, &env)?;
    let ended = child::watch(&mut child, &mut keeper, &mut signals, grace).await;
    keeper.release().await;
    let (status, stopped) = ended?;
    if let Some(why) = stopped {
        return Err(lost(options, &format!("{why}; the command was stopped")));
    }
    options.log_verbose("released");
    Ok(status)
}

fn lost(options: &LockOptions, how: &str) -> Failure {
    Failure { status: child::LOST, message: format!("the lock {} was lost: {how}", options.name) }
}

/// Waits for the lock. Returns `None` once it is held, or else the exit status.
async fn wait(
    options: &LockOptions,
    keeper: &mut Keeper,
    signals: &mut Signals,
) -> Result<Option<u8>, Failure> {
    let mut reported: Vec<String> = Vec::new();
    while let State::Waiting(errors) = keeper.state() {
        for problem in errors {
            // Print each error once, so that a long wait shows its cause without flooding stderr.
            if !options.nonblock && !reported.contains(&problem) && reported.len() < 64 {
                eprintln!("vedette: {}: {problem}", options.name);
                reported.push(problem);
            }
        }
        tokio::select! {
            _ = keeper.changed() => {}
            signal = signals.next() => return Ok(Some(child::status_of_signal(signal.as_raw()))),
        }
    }
    match keeper.acquired().await {
        Ok(_) => Ok(None),
        Err(NotHeld::Conflict) => {
            options.log_verbose("held by another client");
            Ok(Some(options.conflict_exit_code))
        }
        Err(error @ NotHeld::Unreachable(_)) => {
            Err(Failure { status: UNAVAILABLE, message: format!("{}: {error}", options.name) })
        }
        Err(NotHeld::Over) => Err(lost(options, "before the command began")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        options: LockOptions,
    }

    #[test]
    fn command_line_servers_override_environment() {
        let servers = |args: &[&str]| {
            let line = <Line as clap::Parser>::parse_from(["lock", "name"].iter().chain(args));
            let found = line.options.servers(Some("10.0.0.1:1,10.0.0.2:1"));
            found.map(|servers| servers.len()).map_err(|failure| failure.status)
        };
        assert_eq!(servers(&[]), Ok(2));
        assert_eq!(servers(&["--server", "10.0.0.3:1"]), Ok(1));
        assert_eq!(servers(&["--group", "a,b,c"]), Ok(0));
        let line = <Line as clap::Parser>::parse_from(["lock", "name"]);
        assert_eq!(line.options.servers(Some("nonsense")).unwrap_err().status, 2);
    }

    #[test]
    fn lock_name_must_precede_dashes() {
        let check = |line: &str| {
            let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let name = args.iter().skip(2).find(|arg| !arg.to_string_lossy().starts_with('-')).unwrap();
            check_name(&name.to_string_lossy(), &args).is_ok()
        };
        assert!(check("vedette lock nightly -- backup /data"));
        assert!(check("vedette lock nightly backup /data"));
        assert!(!check("vedette lock -n -- backup /data"));
    }

    #[test]
    fn seconds_accept_fractions_and_are_bounded() {
        assert_eq!(seconds("0.5"), Ok(Duration::from_millis(500)));
        assert_eq!(seconds("30m"), Ok(Duration::from_secs(1800)));
        for bad in ["", "-1", "367d", "soon", "inf", "NaN", "1e300", "99999999"] {
            assert!(seconds(bad).is_err(), "{bad}");
        }
    }
}
