//! A real Alertmanager: a master that is down is an active alert there, and no longer when it is back.

use super::tools::{eventually, get_json, start};
use crate::support::fleet::Fleet;
use crate::support::free_port;
use serde_json::Value;

fn active(port: u16, name: &str) -> Vec<Value> {
    let alerts = get_json(port, "/api/v2/alerts?active=true").unwrap_or_default();
    let all = alerts.as_array().cloned().unwrap_or_default();
    all.into_iter().filter(|alert| alert["labels"]["alertname"] == name).collect()
}

#[test]
fn a_master_that_is_down_is_an_active_alert_until_it_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let config = dir.path().join("alertmanager.yml");
    std::fs::write(&config, "route: { receiver: nobody }\nreceivers: [{ name: nobody }]\n").unwrap();
    let args = vec![
        format!("--config.file={}", config.display()),
        format!("--storage.path={}", dir.path().join("data").display()),
        format!("--web.listen-address=127.0.0.1:{port}"),
        "--cluster.listen-address=".to_owned(),
    ];
    let mut alertmanager = start("alertmanager", port, "prometheus-alertmanager", args, dir.path());
    let report = || alertmanager.log();
    eventually("Alertmanager answers (Debian's package prometheus-alertmanager)", &report, || {
        get_json(port, "/api/v2/status").is_some()
    });
    let extra = format!(
        "webhooks:\n  - {{ name: am, url: \"http://127.0.0.1:{port}/api/v2/alerts\", format: alertmanager }}\n"
    );
    // Without a replica there is no failover, so the alert lasts until the master restarts.
    let mut fleet = Fleet::builder().nodes(1).extra(extra).start();
    let report = || format!("{}{}", alertmanager.log(), fleet.logs());
    eventually("no alert is active", &report, || active(port, "VedetteOdown").is_empty());
    fleet.data[0].stop();
    let mut alerts = Vec::new();
    // The problem `master-suspect` can open the alert before the sentinels agree.
    eventually("one critical alert is active", &report, || {
        alerts = active(port, "VedetteOdown");
        alerts.len() == 1 && alerts[0]["labels"]["severity"] == "critical"
    });
    let alert = alerts.remove(0);
    assert_eq!(alert["labels"]["group"], "mymaster");
    assert!(active(port, "VedetteFailoverAbortNoGoodSlave").is_empty());

    // Alertmanager forgets its alerts in a restart, and the sentinel that sent them is gone.
    alertmanager.kill();
    let leader = fleet.leader();
    fleet.sentinels[leader].kill();
    alertmanager.start();
    let report = || format!("{}{}", alertmanager.log(), fleet.logs());
    eventually("the new leader renews the alert", &report, || active(port, "VedetteOdown").len() == 1);

    fleet.data[0].resume();
    eventually("it is resolved", &report, || {
        let servers_are_up =
            active(port, "VedetteSdown").iter().all(|alert| alert["labels"]["sentinel"].is_string());
        active(port, "VedetteOdown").is_empty() && servers_are_up
    });
}
