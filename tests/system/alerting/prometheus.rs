//! Tests with real Prometheus and promtool: the metrics pass lint, the rule tests pass, every dashboard
//! expression is valid and uses existing metrics, an alert fires when a master dies, and fleets are kept apart.

use super::tools::{escape, eventually, get, get_json, http_port, repository, run, start, succeeded};
use crate::support::fleet::{Daemon, Fleet, GROUP};
use crate::support::{free_port, vedette};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;

#[test]
fn the_rules_pass_their_own_tests() {
    let folder = repository("docs/monitoring");
    let rules = folder.join("vedette.rules.yml").display().to_string();
    succeeded(&run("promtool", &["check", "rules", &rules], ""));
    let tests = folder.join("vedette.rules.test.yml").display().to_string();
    succeeded(&run("promtool", &["test", "rules", &tests], ""));
    let config = folder.join("prometheus.yml").display().to_string();
    succeeded(&run("promtool", &["check", "config", "--syntax-only", &config], ""));
}

/// Every expression of every panel and annotation, as Grafana would send it.
fn expressions(dashboard: &Value, out: &mut Vec<String>) {
    match dashboard {
        Value::Array(items) => items.iter().for_each(|item| expressions(item, out)),
        Value::Object(map) => {
            for (key, value) in map {
                match value.as_str() {
                    Some(text) if key == "expr" => {
                        let text = text.replace("$group", ".*").replace("$fleet", "production");
                        out.push(text.replace("$__rate_interval", "1m"));
                    }
                    _ => expressions(value, out),
                }
            }
        }
        _ => {}
    }
}

/// The names of metrics in an expression.
fn metrics(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':')
        .filter(|word| word.starts_with("vedette_") || word.starts_with("process_"))
}

#[test]
fn every_rule_and_panel_keeps_fleets_apart() {
    let rules = std::fs::read_to_string(repository("docs/monitoring/vedette.rules.yml")).unwrap();
    for line in rules.lines().filter(|line| !line.trim_start().starts_with('#')) {
        // The one rule for a Prometheus that scrapes no fleet at all.
        let line = line.replace("or on () absent(vedette_build_info)", "");
        for clause in [" by (", " on ("] {
            assert!(line.split(clause).skip(1).all(|labels| labels.starts_with("fleet")), "{line}");
        }
        for over_all in ["sum", "min", "max", "avg", "count", "group", "absent", "scalar"] {
            let is_called =
                [format!(" {over_all}("), format!("({over_all}(")].iter().any(|call| line.contains(call));
            assert!(!is_called, "{line}");
        }
        assert!(!line.contains("summary: \"") || line.contains("$labels.fleet"), "{line}");
    }
    for expr in dashboard_expressions() {
        assert_eq!(metrics(&expr).count(), expr.matches("{fleet=\"production\"").count(), "{expr}");
    }
}

fn dashboard_expressions() -> Vec<String> {
    let dashboard = std::fs::read_to_string(repository("docs/monitoring/grafana.json")).unwrap();
    let mut used = Vec::new();
    expressions(&serde_json::from_str(&dashboard).unwrap(), &mut used);
    assert!(used.len() > 20, "{}", used.len());
    used
}

/// Both fleets have the same job and the same group name, as two releases of the chart have.
#[test]
fn a_healthy_fleet_hides_no_alert_of_another() {
    let staging = Fleet::builder().start();
    let mut production = Fleet::builder().start();
    let targets = |name: &str, fleet: &Fleet| {
        let targets = Vec::from_iter((0..3).map(|index| format!("127.0.0.1:{}", http_port(fleet, index))));
        json!({"targets": targets, "labels": {"fleet": name}})
    };
    let dir = staging.dir.path();
    // The rules' own tests cover the delays.
    let rules = std::fs::read_to_string(repository("docs/monitoring/vedette.rules.yml")).unwrap();
    let rules = Vec::from_iter(rules.lines().filter(|line| !line.trim_start().starts_with("for:")));
    std::fs::write(dir.join("rules.yml"), rules.join("\n")).unwrap();
    let fleets = [targets("staging", &staging), targets("production", &production)];
    let config = json!({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["rules.yml"],
        "scrape_configs": [{"job_name": "vedette", "static_configs": fleets}],
    });
    let port = free_port();
    let prometheus = start_prometheus(&config.to_string(), port, dir);
    let query = |expr: &str| {
        let answer = get_json(port, &format!("/api/v1/query?query={}", escape(expr))).unwrap_or_default();
        answer["data"]["result"].as_array().cloned().unwrap_or_default()
    };
    let alerts = || -> BTreeSet<String> {
        let found = query("ALERTS{severity!=\"info\"}");
        let label = |alert: &Value, name: &str| alert["metric"][name].as_str().unwrap_or_default().to_owned();
        found
            .iter()
            .map(|alert| ["fleet", "alertname", "kind"].map(|name| label(alert, name)).join(" "))
            .collect()
    };
    let report = || format!("{:?}\n{}", alerts(), prometheus.log());
    let only_production_has = |names: &[&str]| {
        let alerts = alerts();
        names.iter().all(|name| alerts.iter().any(|alert| alert.trim() == format!("production {name}")))
            && alerts.iter().all(|alert| alert.starts_with("production "))
    };
    eventually("both fleets are healthy", &report, || {
        query("vedette:group_ok:min == 1").len() == 2 && alerts().is_empty()
    });

    production.sentinels[0].kill();
    eventually("a dead sentinel is one alert", &report, || {
        only_production_has(&["VedetteProblem sentinel-down"]) && alerts().len() == 1
    });
    production.sentinels[1].kill();
    eventually("the lost majority alerts", &report, || {
        only_production_has(&["VedetteProblem no-majority"]) && alerts().len() == 1
    });
    production.sentinels[2].kill();
    eventually("the lost fleet alerts", &report, || only_production_has(&["VedetteAbsent"]));
    let rules = get_json(port, "/api/v1/rules").unwrap().to_string();
    assert!(!rules.contains("lastError"), "{rules}");
}

fn start_prometheus(config: &str, port: u16, dir: &Path) -> Daemon {
    let path = dir.join("prometheus.yml");
    std::fs::write(&path, config).unwrap();
    let args = vec![
        format!("--config.file={}", path.display()),
        format!("--storage.tsdb.path={}", dir.join("tsdb").display()),
        format!("--web.listen-address=127.0.0.1:{port}"),
    ];
    start("prometheus", port, "prometheus", args, dir)
}

#[test]
fn prometheus_scrapes_a_fleet_and_its_alert_fires_when_a_master_dies() {
    let extra = "webhooks:\n  - { name: ops, url: \"http://127.0.0.1:9/\" }\n".to_owned();
    let mut fleet = Fleet::builder().extra(extra).start();
    let (proxy_port, proxy_http) = (free_port(), free_port());
    let args = format!(
        "proxy {GROUP} --mode transparent --sentinel 127.0.0.1:{} --listen 127.0.0.1:{proxy_port} \
         --http 127.0.0.1:{proxy_http}",
        fleet.sentinels[0].port
    );
    let args = args.split(' ').map(str::to_owned).collect();
    let proxy = start("proxy", proxy_port, vedette().to_str().unwrap(), args, fleet.dir.path());
    eventually("the proxy is ready", &|| proxy.log(), || {
        matches!(get(proxy_http, "/readyz"), Some((200, _)))
    });
    let exporters: Vec<u16> = (0..3).map(|index| http_port(&fleet, index)).chain([proxy_http]).collect();
    for &exporter in &exporters {
        let (code, text) = get(exporter, "/metrics").expect("the metrics");
        assert_eq!(code, 200);
        let checked = run("promtool", &["check", "metrics"], &text);
        let lint_output = succeeded(&checked);
        assert!(lint_output.trim().is_empty(), "promtool reported problems: {lint_output}");
    }

    let port = free_port();
    let targets: Vec<String> =
        (0..3).map(|index| format!("\"127.0.0.1:{}\"", http_port(&fleet, index))).collect();
    let documented = std::fs::read_to_string(repository("docs/monitoring/prometheus.yml")).unwrap();
    let rules = repository("docs/monitoring/vedette.rules.yml");
    // This fleet has no password and no TLS.
    let is_needed =
        |line: &&str| !["basic_auth:", "scheme:", "tls_config:"].iter().any(|key| line.contains(key));
    let config = documented
        .lines()
        .filter(is_needed)
        .collect::<Vec<_>>()
        .join("\n")
        .replace("5s", "1s")
        .replace("# - job_name", "- job_name")
        .replace("#   ", "  ")
        .replace(
            "\"10.0.0.1:26378\", \"10.0.0.2:26378\", \"10.0.0.3:26378\"",
            &format!("\"127.0.0.1:{proxy_http}\""),
        )
        .replace("vedette.rules.yml", &rules.display().to_string())
        .replace("\"10.0.0.1:26380\", \"10.0.0.2:26380\", \"10.0.0.3:26380\"", &targets.join(", "));
    assert!(config.contains(&targets[0]) && !config.contains("\"10.0.0."), "{config}");
    let prometheus = start_prometheus(&config, port, fleet.dir.path());
    let logs = fleet.logs();
    let report = || format!("{}{logs}", prometheus.log());
    let query = |expr: &str| get_json(port, &format!("/api/v1/query?query={}", escape(expr)));
    let value =
        |expr: &str| -> Option<f64> { query(expr)?["data"]["result"][0]["value"][1].as_str()?.parse().ok() };
    eventually("three sentinels are scraped (Debian's package prometheus)", &report, || {
        value("sum(up{job=\"vedette\"})") == Some(3.0) && value("min(vedette:group_ok:min)") == Some(1.0)
    });
    eventually("the proxy is scraped", &report, || {
        value("vedette_proxy_ready{job=\"vedette-proxy\"}") == Some(1.0)
    });

    let used = dashboard_expressions();
    for expr in &used {
        eventually(&format!("Prometheus understands {expr}"), &report, || {
            query(expr).is_some_and(|answer| answer["status"] == "success")
        });
    }
    // A missing metric would mean an empty panel or an alert that never fires. The last-failover metrics
    // exist only after a failover.
    let later = ["vedette_last_failover_outage_seconds", "vedette_last_failover_step_seconds"];
    let rules = std::fs::read_to_string(rules).unwrap();
    let rules = rules.lines().filter(|line| !line.trim_start().starts_with('#'));
    let rules: String = rules.collect::<Vec<_>>().join("\n");
    let mut names: BTreeSet<&str> =
        used.iter().flat_map(|expr| metrics(expr)).chain(metrics(&rules)).collect();
    // This fleet has no cluster. A unit test checks the names of the cluster metrics.
    names.retain(|name| !matches!(name.split('_').nth(1), Some("cluster" | "shard" | "move")));
    // It has no TLS, memory limit, AOF, archive or lost host either. Other tests check these names.
    let optional = ["certificate", "_tls_", "_memory_limit_", "_aof_last_", "_archive_", "_of_lost_host"];
    names.retain(|name| !optional.iter().any(|part| name.contains(part)));
    // Its group is asynchronous. A unit test checks the names of the durability metrics too.
    let synchronous = ["vedette_commit_", "_group_degraded", "_writes_refused", "_durability_in_force"];
    names.retain(|name| !synchronous.iter().any(|part| name.contains(part)));
    // Some metrics come only from the leader, and there may briefly be no leader.
    let missing = || -> Vec<&str> {
        let all: String = exporters.iter().filter_map(|&port| Some(get(port, "/metrics")?.1)).collect();
        let shown: BTreeSet<&str> =
            all.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect();
        names.iter().copied().filter(|name| !shown.contains(name) && !later.contains(name)).collect()
    };
    let report_missing = || format!("missing: {:?}\n{}", missing(), report());
    eventually("every referenced metric is exported", &report_missing, || missing().is_empty());

    let firing = |name: &str| {
        let alerts = get_json(port, "/api/v1/alerts").unwrap_or_default();
        let alerts = alerts["data"]["alerts"].as_array().cloned().unwrap_or_default();
        alerts.iter().any(|alert| alert["labels"]["alertname"] == name && alert["state"] == "firing")
    };
    assert!(!firing("VedetteFailedOver"));
    let old = fleet.master().unwrap();
    let index = fleet.index_of(old);
    fleet.data[index].kill();
    eventually("the failover alert fires", &report, || firing("VedetteFailedOver"));
    eventually("its steps are measured", &report, || {
        value("max(vedette_last_failover_step_seconds{step=\"published\"})").is_some_and(|s| s > 0.0)
            && value("max(vedette_last_failover_outage_seconds)").is_some_and(|s| s > 0.0)
    });
    // Kill every server so that no failover is possible.
    for data in &mut fleet.data {
        data.kill();
    }
    eventually("the outage alerts", &report, || {
        value("count(ALERTS{alertname=\"VedetteProblem\",severity=\"critical\",alertstate=\"firing\"})")
            .is_some()
    });
}
