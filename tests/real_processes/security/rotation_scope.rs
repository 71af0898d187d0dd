//! `vedette rotate` in a fleet whose groups have different passwords.

use super::rotation::{accepts, ask, await_reply, fingerprint, login, server, tls_directives};
use super::tls_server::hangup;
use crate::support::fleet::Daemon;
use crate::support::{Authority, Wire, eventually, free_ports, vedette};
use std::fs;
use std::path::Path;
use std::process::Command;

#[track_caller]
fn rotate(dir: &Path, line: &str, status: i32) -> String {
    let mut command = Command::new(vedette());
    command.current_dir(dir).env("VEDETTE_CLI_CONFIG", dir.join("cli.yaml"));
    let output = command.args(["rotate", "--config-dir", "."]).args(line.split(' ')).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(status), "{line}: {text}");
    text
}

/// Runs the checks of a new host's `install` script on the folder `joining`.
#[track_caller]
fn join(dir: &Path, flags: &[&str], status: i32) -> String {
    let line = "host join 127.0.0.2 --before-start --config-dir joining";
    let output = Command::new(vedette()).current_dir(dir).args(line.split(' ')).args(flags).output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(status), "{text}");
    text
}

#[test]
fn step_checks_only_the_groups_that_use_the_secret() {
    let temporary = tempfile::tempdir().unwrap();
    let (dir, ports) = (temporary.path(), free_ports(6));
    let write = |name: &str, text: &str| {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let (data, extra) = (write("secrets/data.pass", "old\n"), write("secrets/data.extra", ""));
    let (own, admin) = (write("own.pass", "own\n"), write("secrets/sentinel.pass", "admin\n"));
    let admin_extra = write("secrets/sentinel.extra", "");
    write("new.pass", "new\n");
    write(
        "cli.yaml",
        &format!(
            "sentinels: [\"127.0.0.1:{}\"]\npassword-file: {admin}\nserver-password-file: {data}\n",
            ports[0]
        ),
    );
    let ca = Authority::new(dir, "ca");
    let pair = ca.issue("host");
    for (name, source) in [("ca.crt", &ca.ca), ("host.crt", &pair.certificate), ("host.key", &pair.key)] {
        write(&format!("tls/{name}"), &fs::read_to_string(source).unwrap());
    }

    let user = "user watcher on >own ~* &* +@all\n";
    let as_user = format!(", auth-user: watcher, auth-pass-file: {own}");
    // The name, the server's directives, and the sentinel's login.
    let groups = [
        ("main", format!("requirepass-file {data}\nrequirepass-extra-file {extra}\n"), String::new()),
        ("shared", format!("requirepass old\n{user}"), as_user.clone()),
        ("own", "requirepass own\n".to_owned(), format!(", auth-pass-file: {own}")),
        ("own-user", format!("requirepass own\n{user}"), format!("{as_user}, tls: no")),
    ];
    let mut text = format!(
        "requirepass-file: {admin}\nrequirepass-extra-file: {admin_extra}\nauth-pass-file: {data}\nmasters:\n"
    );
    let mut servers = Vec::new();
    for ((name, directives, login), port) in groups.iter().zip(&ports[1..]) {
        servers.push(server(dir, name, *port, directives));
        text += &format!("  - {{ name: {name}, quorum: 1, address: \"127.0.0.1:{port}\"{login} }}\n");
    }
    let tls = tls_directives(&ca, &pair, ports[0]);
    text.extend(Vec::from_iter(tls.split(' ')).chunks(2).map(|setting| setting.join(": ") + "\n"));
    text += &format!(
        "id: 1\ndir: {}/raft\npeers: [{{ id: 1, address: \"127.0.0.1:{}\" }}]\n",
        dir.display(),
        ports[0]
    );
    text += "tls-auth-clients: no\n";
    let args = vec!["sentinel".to_owned(), write("sentinel-1.yaml", &text)];
    let sentinel =
        Daemon::new("sentinel".into(), ports[0], vedette(), args, dir.join("sentinel.log")).started();
    await_reply(&sentinel);
    let mut operator = login(&sentinel, "admin");
    eventually("the groups are imported", || ask(&mut operator, "INFO rotation").contains("own-user="));
    let names =
        |text: &str, index: usize| text.contains(&format!("server 127.0.0.1:{}", servers[index].port));

    // A group that shares the password is checked even if the sentinel logs in to it as another user.
    rotate(dir, "data-password add new.pass", 0);
    hangup(&servers[0]);
    let refusal = rotate(dir, "data-password use --timeout 0", 1);
    assert!(names(&refusal, 1) && !names(&refusal, 2) && !names(&refusal, 3), "{refusal}");
    assert_eq!(ask(&mut login(&servers[1], "old"), "ACL SETUSER default >new"), "OK");
    eventually("the new password is accepted", || accepts(&servers[0], "new"));
    let mut main = login(&servers[0], "old");
    assert_eq!(ask(&mut main, "CONFIG SET share-users no"), "OK");
    assert_eq!(ask(&mut login(&servers[2], "own"), "ACL LOG"), "");

    // A server that has missed `use` does not block a host with the new password.
    write("joining/cli.yaml", &fs::read_to_string(dir.join("cli.yaml")).unwrap());
    write("joining/sentinel-2.yaml", "tls-ca-cert-file: /etc/vedette/tls/ca.crt\n");
    write("joining/secrets/data.pass", "new\n");
    join(dir, &[], 0);
    assert_eq!(ask(&mut login(&servers[2], "own"), "ACL LOG RESET"), "OK");

    let take_step = |step: &str, main: &mut Wire| {
        let output = rotate(dir, &format!("data-password {step}"), 0);
        assert!(output.contains("not asked: own, own-user."), "{output}");
        [&servers[0], &sentinel].into_iter().for_each(hangup);
        eventually("the new password is the main one", || {
            ask(main, "INFO rotation").contains(&format!("\npasswords:{}", fingerprint("new")))
        });
        output
    };
    // `use` names a further password that it removes.
    assert_eq!(ask(&mut main, "ACL SETUSER default >second"), "OK");
    let output = take_step("use", &mut main);
    assert!(output.contains(&format!("also has the password {}", fingerprint("second"))), "{output}");
    assert_eq!(ask(&mut login(&servers[2], "own"), "ACL LOG"), "");

    // A new host that lacks the password in use gets a warning.
    write("joining/secrets/data.pass", "old\n");
    assert!(join(dir, &[], 0).contains("the new data password"));
    write("joining/secrets/data.pass", "new\n");
    // A host with an outdated password cannot tell which groups have their own.
    assert_eq!(ask(&mut login(&servers[2], "own"), "ACL LOG RESET"), "OK");

    // `finish` cannot report the old password as revoked while an ACL rule keeps it.
    assert_eq!(ask(&mut main, "ACL SETUSER default >old"), "OK");
    assert!(
        rotate(dir, "data-password finish --timeout 0", 1).contains("would still accept the old password")
    );
    assert_eq!(ask(&mut main, "ACL SETUSER default <old"), "OK");
    take_step("finish", &mut main);
    eventually("the old password is refused", || !accepts(&servers[0], "old"));
    assert!(accepts(&servers[0], "new"));
    assert_eq!(ask(&mut login(&servers[2], "own"), "ACL LOG"), "", "it was sent another group's password");
    assert!(rotate(dir, "status", 0).contains("not asked: own, own-user."));
    rotate(dir, "status --server-password-file secrets/sentinel.pass", 1);

    // A group with its own password still depends on the certificates, unless it has its own TLS settings.
    let enable_tls = |index: usize, password: &str, ca: &Authority| {
        let directives = tls_directives(ca, &ca.issue(&format!("server-{index}")), servers[index].port);
        assert_eq!(ask(&mut login(&servers[index], password), &format!("CONFIG SET {directives}")), "OK");
    };
    enable_tls(0, "new", &ca);
    enable_tls(1, "new", &ca);
    enable_tls(2, "own", &Authority::new(dir, "other-ca"));
    let refusal = rotate(dir, "certificate tls --timeout 0", 1);
    assert!(names(&refusal, 2) && !names(&refusal, 3), "{refusal}");
    enable_tls(2, "own", &ca);
    assert!(rotate(dir, "certificate tls", 0).contains("does not apply to sentinel-1.yaml"));

    // A new host may not bring back what the fleet has revoked.
    write("joining/users.acl", "user watcher on >own\nuser deleted on >own\nuser disabled off >own\n");
    for (line, status, expected) in [
        ("aclfile /etc/vedette/users.acl", 1, "accepts: deleted."),
        ("user watcher on >revoked", 1, "accepts: watcher."),
        ("user watcher on >own", 0, ""),
    ] {
        write("joining/server-1.conf", line);
        assert!(join(dir, &["--server=shared=1"], status).contains(expected), "{line}");
    }
    assert_eq!(ask(&mut operator, "SENTINEL PAUSE shared"), "OK");
    assert!(join(dir, &["--server=shared=1"], 0).contains("vedette resume shared"));
    assert_eq!(ask(&mut operator, "SENTINEL RESUME shared"), "OK");
    for (extra, ca, is_current) in
        [("new\n", &ca, true), ("revoked\nnew\n", &Authority::new(dir, "old-ca"), false)]
    {
        write("joining/secrets/data.extra", extra);
        write("joining/tls/ca.crt", &fs::read_to_string(&ca.ca).unwrap());
        let text = join(dir, &[], i32::from(!is_current));
        assert!(
            is_current || text.contains("a password in secrets/data.extra, a CA in tls/ca.crt"),
            "{text}"
        );
    }

    let next_ca = Authority::new(dir, "next-ca");
    let next = next_ca.issue("next");
    for (name, source) in [("ca.crt", &next_ca.ca), ("host.crt", &next.certificate), ("host.key", &next.key)]
    {
        write(&format!("next-tls/{name}"), &fs::read_to_string(source).unwrap());
    }
    // Without client certificates, only the sentinel's report shows that it lacks the new CA.
    rotate(dir, "ca add next-tls", 0);
    let refusal = rotate(dir, "ca use next-tls --timeout 0", 1);
    assert!(refusal.contains(&format!("sentinel 127.0.0.1:{} does not trust", ports[0])), "{refusal}");
    for name in ["host.crt", "host.key"] {
        write(&format!("tls-again/{name}"), &fs::read_to_string(dir.join("tls").join(name)).unwrap());
    }
    write("tls-again/ca.crt", &fs::read_to_string(&ca.ca).unwrap());
    let with_clients = [&ca.ca, &next_ca.ca, &Authority::new(dir, "clients").ca]
        .map(|path| fs::read_to_string(path).unwrap());
    write("tls/ca.crt", &with_clients.concat());
    assert!(rotate(dir, "ca finish tls-again", 0).contains("warning: this step removes 2 CAs"));
    write("tls/ca.crt", &fs::read_to_string(&ca.ca).unwrap());

    // Even --force leaves no host with a certificate that its own CA file does not cover.
    for (step, status) in
        [("certificate", 1), ("ca add", 0), ("ca finish", 1), ("ca use", 0), ("ca finish", 0)]
    {
        rotate(dir, &format!("{step} next-tls --force"), status);
    }

    // The folder of a host that joined during the rotation still has the old CA.
    for name in ["tls/ca.crt", "next-tls/ca.crt"] {
        write(name, &with_clients[..2].concat());
    }
    assert!(rotate(dir, "ca finish next-tls --force", 0).contains("No CA was removed"));
    write("next-tls/ca.crt", &with_clients[1]);
    assert!(rotate(dir, "ca finish next-tls --force", 0).contains("no longer trusts"));

    // Daemons that verify clients need a certificate with clientAuth.
    let mut parameters = rcgen::CertificateParams::new(["127.0.0.1", "localhost"].map(String::from)).unwrap();
    parameters.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
    let key = rcgen::KeyPair::generate().unwrap();
    let pem = parameters.self_signed(&key).unwrap().pem();
    for (name, text) in [("ca.crt", &pem), ("host.crt", &pem), ("host.key", &key.serialize_pem())] {
        write(&format!("server-only/{name}"), text);
    }
    rotate(dir, "ca add server-only", 0);
    write("sentinel-1.yaml", &text.replace("clients: no", "clients: optional"));
    assert!(rotate(dir, "certificate server-only --force", 2).contains("clientAuth"));

    write(
        "tls/host.crt",
        &fs::read_to_string(ca.issue_for("expired", &["127.0.0.1"], 2002).certificate).unwrap(),
    );
    assert!(rotate(dir, "certificate next-tls --timeout 0", 1).contains("add --force"));
    rotate(dir, "certificate next-tls --force", 0);

    write("archive-main.env", "");
    // A retired server leaves its file behind.
    let retired = write("server-retired.conf", &format!("port {}\n", ports[5]));
    assert!(rotate(dir, "tls add tls", 0).contains("vedette-sentinel@1 vedette-archive@main"));
    assert!(fs::read_to_string(retired).unwrap().contains("tls-port"));

    drop(servers);
    assert!(rotate(dir, "status", 1).contains("--server-tls"));
    for step in ["add new.pass", "use", "finish"] {
        rotate(dir, &format!("sentinel-password {step}"), 0);
        hangup(&sentinel);
    }
}
