//! Tests that the units in `systemd/` are hardened and that they work under a real systemd.
//!
//! All but the first boot systemd in temporary namespaces (`tests/lab/sandbox`), so they need root and the
//! packages that `tests/run` installs. Without them they fail with an explanation.

use crate::support::{external, require};
use std::path::{Path, PathBuf};
use std::process::Command;

const UNITS: [&str; 4] = [
    "vedette-archive@.service",
    "vedette-proxy@.service",
    "vedette-sentinel@.service",
    "vedette-server@.service",
];
/// On a scale to 10; `systemd-analyze` rates anything below 2 as "OK" or better.
const EXPOSURE_MAX: f64 = 2.0;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

#[test]
fn units_are_hardened() {
    for unit in UNITS {
        let path = root().join("systemd").join(unit);
        let output = external("systemd-analyze")
            .args(["security", "--offline=true", "--no-pager"])
            .arg(&path)
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let verdict =
            text.lines().find(|line| line.contains("Overall exposure level")).unwrap_or_else(|| {
                panic!("no verdict on {unit}: {text}{}", String::from_utf8_lossy(&output.stderr))
            });
        let level: f64 = verdict
            .rsplit(": ")
            .next()
            .and_then(|rest| rest.split(' ').next())
            .and_then(|number| number.parse().ok())
            .unwrap_or_else(|| panic!("no number in: {verdict}"));
        assert!(level < EXPOSURE_MAX, "{unit} is exposed {level}:\n{text}");
    }
}

#[test]
fn units_run_a_fleet_and_replace_what_dies_or_hangs() {
    require(&["root", "systemd", "ip", "redis-cli", "curl", "kill"]);
    let scratch = tempfile::Builder::new().prefix("vedette-units-").tempdir_in("/var/tmp").unwrap();
    // The units' dynamic users must be able to execute the binary, which has a non-standard path in the
    // sandbox. Only that path differs from the shipped units.
    let units = scratch.path().join("units");
    std::fs::create_dir(&units).unwrap();
    for unit in UNITS {
        let text = std::fs::read_to_string(root().join("systemd").join(unit)).unwrap();
        let changed = text.replace("ExecStart=/usr/bin/vedette ", "ExecStart=/run/vedette-test/vedette ");
        assert_ne!(text, changed, "{unit} does not start /usr/bin/vedette");
        std::fs::write(units.join(unit), changed).unwrap();
    }
    let binary = PathBuf::from(env!("CARGO_BIN_EXE_vedette"));
    let script = format!(
        "mkdir -m 755 /run/vedette-test && install {} /run/vedette-test/vedette && exec {} /run/vedette-test/vedette",
        binary.display(),
        root().join("tests/system/systemd_fleet").display()
    );
    let output = Command::new(root().join("tests/lab/sandbox"))
        .arg(&units)
        .args(["300", "bash", "-c", &script])
        .output()
        .expect("tests/lab/sandbox runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}\n{stdout}\n{stderr}", output.status);
    assert!(stdout.contains("ok: every unit stopped cleanly"), "{stdout}");
}

#[test]
fn documented_installation_with_tls_survives_the_loss_of_the_master() {
    require(&["root", "systemd", "ip", "nft", "python3", "redis-cli", "curl", "openssl", "kill"]);
    run_scenario("first_install");
}

#[test]
fn documented_client_code_logs_in_over_tls_and_follows_failovers() {
    require(&["root", "systemd", "ip", "python3", "redis-cli", "python-clients", "node-clients"]);
    run_scenario("client_code");
}

fn run_scenario(name: &str) {
    let output = external("python3")
        .args(["-m", "tests.lab", "install", name])
        .current_dir(root())
        // The hosts have their own /tmp.
        .env_remove("TMPDIR")
        .env("VEDETTE_BIN", env!("CARGO_BIN_EXE_vedette"))
        .output()
        .expect("python3 runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}\n{}", String::from_utf8_lossy(&output.stderr));
}
