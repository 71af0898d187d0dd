//! `vedette verify`. The comparison itself is in `crate::ops::verify`.

mod repair;
mod report;

use crate::base::model::Address;
use crate::base::model::status::{GroupStatus, Status};
use crate::client::data::access::ServerAccessOptions;
use crate::client::dataset::Dataset;
use crate::client::dataset::find_group;
use crate::client::flags::GivenFlags;
use crate::client::fleet::{FleetClient, refuse_observers};
use crate::client::operator::Operator;
use crate::client::{Failure, SentinelOptions, duration, print_result};
use crate::ops::verify::result::{GroupResult, Verdict};
use crate::ops::verify::{self, Context, Plan, RETRY_SECONDS};
use report::Report;
use std::path::PathBuf;
use std::time::Duration;

const EXIT_DIFFERENT: u8 = 1;
const EXIT_UNVERIFIED: u8 = 3;

#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "Exit status: 0 if all replicas are identical, 1 if any differs, 3 if the comparison is incomplete, also if no sentinel answers"
)]
pub(crate) struct VerifyOptions {
    #[command(flatten)]
    given: GivenFlags,
    /// Name of a group, cluster or shard; optional if the fleet has only one group or cluster
    name: Option<String>,
    /// Compare only these replicas
    #[arg(long, visible_alias = "server", value_delimiter = ',', value_name = "HOST:PORT,...")]
    replica: Vec<Address>,
    /// Save the data of each replica that differs to a file, resynchronize the replica, and verify again
    #[arg(long)]
    repair: bool,
    /// Directory for the files that --repair saves [default: the current directory]
    #[arg(long, value_name = "DIR", requires = "repair")]
    save_dir: Option<PathBuf>,
    /// With stock servers, pause writes for up to 100 ms at a time to compare keys that keep changing
    #[arg(long)]
    pause_writes: bool,
    /// How long to retry a comparison that a failover, a full sync or a snapshot prevents
    #[arg(long, value_name = "DURATION", default_value_t = RETRY_SECONDS, value_parser = duration::seconds(0..=u64::MAX))]
    retry: u64,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten, next_help_heading = "Access to the sentinels")]
    sentinel: SentinelOptions,
    #[command(flatten)]
    access: ServerAccessOptions,
}

impl VerifyOptions {
    /// The command that repairs `name`, with the flags that it needs to find the same differences.
    fn repair_command(&self, name: &str, flags: &[&str]) -> String {
        let mut words = [&["verify", name, "--repair"][..], flags].concat();
        words.extend(self.pause_writes.then_some("--pause-writes"));
        if let Some(directory) = self.save_dir.as_ref().and_then(|path| path.to_str()) {
            words.extend(["--save-dir", directory]);
        }
        self.given.command::<ServerAccessOptions>(&self.sentinel, &words)
    }
}

struct Verifier {
    session: FleetClient,
    operator: Operator,
    warnings: Vec<String>,
}

pub(crate) fn run(options: &VerifyOptions) -> Result<(), Failure> {
    match verify_all(options) {
        Ok(Verdict::Identical) => Ok(()),
        Ok(Verdict::Different) => Err(Failure::silent(EXIT_DIFFERENT)),
        Ok(Verdict::Unverified) => Err(Failure::silent(EXIT_UNVERIFIED)),
        // A script must not mistake an unreachable sentinel for a difference.
        Err(failure) if failure.status == EXIT_DIFFERENT => {
            Err(Failure { status: EXIT_UNVERIFIED, ..failure })
        }
        Err(failure) => Err(failure),
    }
}

fn verify_all(options: &VerifyOptions) -> Result<Verdict, Failure> {
    if let Some(path) = options.save_dir.as_ref().filter(|path| !path.is_dir()) {
        return Err(Failure::usage(format!("--save-dir: {} is not a directory; create it", path.display())));
    }
    let operator = Operator::new(true)?;
    let plan = Plan {
        access: options.access.load(&options.sentinel)?,
        replicas: options.replica.clone(),
        pause_writes: options.pause_writes,
        retry_period: Duration::from_secs(options.retry),
    };
    let mut session = FleetClient::open(&options.sentinel, None, operator.interrupt())?;
    let status = session.status()?;
    if options.repair {
        refuse_observers(&status)?;
    }
    let (name, names) = select_groups(&status, options)?;
    let mut verifier = Verifier { session, operator, warnings: Vec::new() };
    let (mut groups, mut repairs) = (Vec::new(), Vec::new());
    let mut suggests_repair = !options.repair;
    for name in &names {
        let mut group = verifier.verify(name, &plan)?;
        let is_confirmed = options.repair && !options.replica.is_empty();
        if !is_confirmed && let Some(warning) = verifier.master_warning(&group, options) {
            let outcome = if options.repair { " was not repaired" } else { "" };
            verifier.warnings.push(format!("{name}{outcome}: {warning}"));
            suggests_repair = false;
        } else if options.repair {
            let done = verifier.repair(&group, &plan, &options.save_dir.clone().unwrap_or_default());
            if !done.is_empty() {
                group = verifier.verify(name, &plan)?;
            }
            repairs.extend(done);
        }
        groups.push(group);
    }
    verifier.operator.clear_status();
    verifier.warnings.iter().for_each(|warning| verifier.operator.note(&format!("warning: {warning}")));
    let result = groups.iter().map(GroupResult::verdict).max().unwrap_or(Verdict::Unverified);
    let repair_command = suggests_repair.then(|| options.repair_command(&name, &[]));
    let report = Report { name, result, groups, repairs, warnings: verifier.warnings, repair_command };
    print_result(options.json, &report, report.to_string())?;
    Ok(result)
}

/// Returns the name of what is verified, and the names of its groups.
fn select_groups(status: &Status, options: &VerifyOptions) -> Result<(String, Vec<String>), Failure> {
    let (name, mut groups) = match options.name.as_deref().and_then(|name| find_group(status, name).ok()) {
        Some(group) => (group.name.clone(), vec![group.clone()]),
        None => {
            let dataset = Dataset::find(status, options.name.as_deref())?;
            (dataset.name, dataset.shards.into_iter().map(|shard| shard.group).collect())
        }
    };
    let has = |group: &GroupStatus, address: &Address| group.replicas.iter().any(|it| it.address == *address);
    if let Some(address) = options.replica.iter().find(|at| !groups.iter().any(|group| has(group, at))) {
        let status = options.sentinel.command(&["status"]);
        return Err(Failure::usage(format!("{address} is not a replica of {name}; `{status}` lists them")));
    }
    groups.retain(|group| options.replica.is_empty() || options.replica.iter().any(|at| has(group, at)));
    Ok((name, groups.into_iter().map(|group| group.name).collect()))
}

impl Verifier {
    /// Compares one group and tells the sentinels the result.
    fn verify(&mut self, name: &str, plan: &Plan) -> Result<GroupResult, Failure> {
        let result = verify::run(name, plan, self).map_err(Failure::new)?;
        self.operator.check_interrupt().map_err(Failure::new)?;
        if let Err(failure) =
            self.session.request(&result.report_command(false).each_ref().map(String::as_str))
        {
            let reason = failure.message;
            self.warnings.push(format!("status and alerts will not show the result for {name}: {reason}"));
        }
        Ok(result)
    }
}

impl Context for Verifier {
    fn group(&mut self, name: &str) -> Result<GroupStatus, String> {
        self.session
            .status()
            .and_then(|status| find_group(&status, name).cloned())
            .map_err(|failure| failure.message)
    }

    fn progress(&mut self, text: &str) -> Result<(), String> {
        self.operator.check_interrupt()?;
        self.operator.status(text);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::flags::parse;

    #[test]
    fn the_repair_command_repeats_the_access_flags() {
        let line = "--server 127.0.0.1:2 --retry 2m --pause-writes --server-user=-u -s 127.0.0.1:1";
        let options: VerifyOptions = parse(line).unwrap();
        assert_eq!((options.replica.len(), options.retry), (1, 120));
        assert_eq!(
            options.repair_command("m", &[]),
            "vedette verify m --repair --pause-writes --server-user=-u --sentinel 127.0.0.1:1"
        );
    }
}
