//! The systemd units of this machine that `vedette host restart` restarts.

use super::fleet::{Fleet, State, is_stock, note};
use super::machine::Machine;
use crate::base::model::{Address, NodeId};
use crate::client::Failure;
use std::process::Command;

/// In the order of their restart. Clients use a proxy at once, so it comes when the others are back.
const TEMPLATES: [&str; 5] = ["sentinel", "server", "agent", "archive", "proxy"];

/// The units that run or should run. Stock servers come first, because their sentinel can then still watch them.
pub(super) fn find(fleet: &Fleet, state: &State, machine: &Machine) -> Result<Vec<String>, Failure> {
    let stock = machine.servers(state).filter(|(group, server)| is_stock(group, server));
    let mut units: Vec<_> =
        stock.map(|(_, server)| unit_of(fleet, &server.address)).collect::<Result<_, _>>()?;
    for template in TEMPLATES {
        units.extend(list(template, "active,activating,reloading")?);
        // It may have failed in an earlier run of this command.
        units.extend(list(template, "failed")?.into_iter().filter(|unit| is_enabled(unit)));
    }
    if units.is_empty() { Err(by_hand("no Vedette unit runs on this machine")) } else { Ok(units) }
}

pub(super) fn of_sentinel(id: NodeId) -> String {
    format!("vedette-sentinel@{id}.service")
}

/// An enabled proxy, archiver or agent that does not run. The sentinels do not know where those should run.
pub(super) fn stopped_helper() -> Option<String> {
    let stopped = |template| list(template, "activating,failed,inactive").unwrap_or_default();
    ["agent", "archive", "proxy"].into_iter().flat_map(stopped).find(|unit| is_enabled(unit))
}

fn list(template: &str, states: &str) -> Result<Vec<String>, Failure> {
    let pattern = format!("vedette-{template}@*.service");
    let text = systemctl(&["list-units", "--plain", "--no-legend", "--full", "--state", states, &pattern])?;
    Ok(text.lines().filter_map(|line| line.split(' ').next().map(str::to_owned)).collect())
}

fn is_enabled(unit: &str) -> bool {
    systemctl(&["is-enabled", unit]).is_ok()
}

pub(super) fn restart(units: &[String]) -> Result<(), Failure> {
    for unit in units {
        systemctl(&["restart", unit]).map_err(|failure| {
            Failure::new(format!(
                "{unit} did not restart: {}\nThe host stays in maintenance, so no other host goes on. See `journalctl -u \
                 {unit}`, correct the cause, start the unit, and repeat the command",
                failure.message
            ))
        })?;
        note(&format!("restarted {unit}"));
    }
    Ok(())
}

fn systemctl(args: &[&str]) -> Result<String, Failure> {
    let output = Command::new("systemctl").arg("--no-ask-password").args(args).output();
    let output = output.map_err(|error| by_hand(&format!("cannot run systemctl: {error}")))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(Failure::new(String::from_utf8_lossy(&output.stderr).trim_end())),
    }
}

/// The unit of a stock server, whose name depends on its package.
fn unit_of(fleet: &Fleet, address: &Address) -> Result<String, Failure> {
    let info = fleet.server(address).info_section("server");
    let pid = info.map_err(|error| by_hand(&error.problem))?.number("process_id");
    let read = |file| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    // The ID that a server in a container reports can be that of any process here.
    let is_server = ["redis", "valkey"].iter().any(|name| read("comm").starts_with(name));
    let unit = service_in(&read("cgroup")).filter(|_| is_server);
    unit.ok_or_else(|| by_hand(&format!("the server at {address} is no systemd service of this machine")))
}

fn service_in(cgroups: &str) -> Option<String> {
    let path = cgroups.lines().find_map(|line| line.strip_prefix("0::/system.slice/"))?;
    path.rsplit('/').next().filter(|name| name.ends_with(".service")).map(str::to_owned)
}

fn by_hand(problem: &str) -> Failure {
    Failure::usage(format!(
        "{problem}. Nothing was changed. Run `vedette host drain`, restart the host's processes yourself, and then run \
         `vedette host return`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_system_service_is_a_unit() {
        for (cgroups, unit) in [
            ("0::/system.slice/redis-server.service\n", Some("redis-server.service")),
            ("1:net_cls:/\n0::/system.slice/system-redis.slice/redis@a.service\n", Some("redis@a.service")),
            ("0::/system.slice/docker-1f.scope\n", None),
            ("0::/user.slice/user-0.slice/user@0.service/app.slice/redis.service\n", None),
        ] {
            assert_eq!(service_in(cgroups).as_deref(), unit);
        }
    }
}
