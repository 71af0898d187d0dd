//! Real sentinels with mock receivers: secrets that change, a proxy, error responses, missing CA certificates.

use super::receiver::{ReceivedRequest, Receiver};
use super::tools::{eventually, run, start, succeeded};
use crate::support::fleet::{Daemon, Fleet, GROUP};
use crate::support::{DEADLINE, Wire, free_port, vedette};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

/// A fleet of one sentinel without groups, on a system without CA certificates.
struct Sentinel {
    process: Daemon,
}

impl Sentinel {
    fn start(dir: &Path, webhooks: &str) -> Sentinel {
        let port = free_port();
        let text = format!(
            "id: 1\nbind: 127.0.0.1\nport: {port}\ndir: {}/state\npeers: [{{ id: 1, address: \"127.0.0.1:{port}\" }}]\n\
             webhooks:\n{webhooks}",
            dir.display()
        );
        std::fs::write(dir.join("sentinel.yaml"), text).unwrap();
        std::fs::write(dir.join("no-certificates.pem"), "").unwrap();
        std::fs::create_dir(dir.join("no-certificates")).unwrap();
        Sentinel { process: start("sentinel", port, "env", arguments(dir, &["sentinel", "--config"]), dir) }
    }

    fn wait(&self, what: &str, condition: impl FnMut() -> bool) {
        eventually(what, &|| self.process.log(), condition);
    }

    fn test(&self, webhook: &str) {
        let ask = || Wire::once(self.process.port, &["SENTINEL", "WEBHOOKS", "TEST", webhook]);
        self.wait("the test event is accepted", || ask().is_some_and(|reply| reply.error().is_none()));
    }

    /// Waits for this field of a webhook's status.
    fn status_text(&self, webhook: &str, field: &str) -> String {
        let read = || {
            let reply = Wire::once(self.process.port, &["SENTINEL", "STATUS"])?;
            let status: Value = serde_json::from_str(reply.as_str()?).ok()?;
            let found = status["webhooks"].as_array()?.iter().find(|hook| hook["name"] == webhook)?;
            found[field].as_str().map(str::to_owned)
        };
        let mut text = None;
        self.wait(&format!("{webhook} has a {field}"), || {
            text = read();
            text.is_some()
        });
        text.unwrap()
    }

    fn await_request(&self, receiver: &Receiver) -> ReceivedRequest {
        self.wait("a request arrives", || !receiver.requests().is_empty());
        receiver.requests().remove(0)
    }
}

/// Arguments for `env` that run `vedette ARGS sentinel.yaml` with an empty CA store.
fn arguments(dir: &Path, args: &[&str]) -> Vec<String> {
    let dir = dir.display();
    let mut arguments = vec![
        format!("SSL_CERT_FILE={dir}/no-certificates.pem"),
        format!("SSL_CERT_DIR={dir}/no-certificates"),
        vedette().display().to_string(),
    ];
    arguments.extend(args.iter().map(|value| (*value).to_owned()));
    arguments.push(format!("{dir}/sentinel.yaml"));
    arguments
}

fn write(dir: &Path, name: &str, text: &str) -> String {
    std::fs::write(dir.join(name), text).unwrap();
    dir.join(name).display().to_string()
}

#[test]
fn url_key_and_header_files_are_read_again() {
    let (dir, old, new) = (tempfile::tempdir().unwrap(), Receiver::start(), Receiver::start());
    let write_files = |receiver: &Receiver, value: &str| {
        let url = write(dir.path(), "url", &format!("http://127.0.0.1:{}/{value}\n", receiver.port));
        let key = write(dir.path(), "key", &value.repeat(4));
        let token = write(dir.path(), "token", &format!("Bearer {value}\n"));
        format!("url-file: {url}, key-file: {key}, header-files: {{ Authorization: {token} }}")
    };
    let files = write_files(&old, "oldvalue");
    let sentinel = Sentinel::start(dir.path(), &format!("  - {{ name: pd, format: pagerduty, {files} }}\n"));
    old.set_status(503);
    sentinel.test("pd");
    assert!(sentinel.await_request(&old).head.contains("Bearer oldvalue"));
    sentinel.status_text("pd", "last_error");

    write_files(&new, "newvalue");
    let is_new = |got: &ReceivedRequest| {
        got.head.starts_with("POST /newvalue ")
            && got.head.contains("Bearer newvalue")
            && got.event["routing_key"] == "newvalue".repeat(4)
    };
    assert!(is_new(&sentinel.await_request(&new)));

    write(dir.path(), "url", "not a url");
    sentinel
        .wait("the bad file is reported", || sentinel.process.log().contains("keeping the previous secrets"));
    sentinel.test("pd");
    sentinel.wait("the last good secrets stay in use", || {
        new.requests().iter().filter(|got| is_new(got)).count() > 1
    });
    assert!(!sentinel.process.log().contains("newvalue"));
}

#[test]
fn requests_go_through_the_proxy_and_its_password_is_not_shown() {
    let (dir, proxy, receiver) = (tempfile::tempdir().unwrap(), Receiver::start(), Receiver::start());
    let file = write(dir.path(), "proxy", &format!("http://me:hunter%402@127.0.0.1:{}\n", proxy.port));
    let url = format!("http://127.0.0.1:{}/hook", receiver.port);
    let sentinel =
        Sentinel::start(dir.path(), &format!("  - {{ name: ops, url: \"{url}\", proxy-file: {file} }}\n"));
    proxy.answer_with(407, "", "wrong password hunter@2 in Basic bWU6aHVudGVyQDI=");
    sentinel.test("ops");
    let got = sentinel.await_request(&proxy);
    assert!(got.head.starts_with(&format!("POST {url} ")), "{}", got.head);
    assert!(got.head.contains("proxy-authorization: Basic bWU6aHVudGVyQDI="), "{}", got.head);
    let error = sentinel.status_text("ops", "last_error");
    assert_eq!(error, "the receiver answered 407: wrong password *** in Basic ***");
    assert!(receiver.requests().is_empty() && !sentinel.process.log().contains("hunter"));

    write(dir.path(), "proxy", &format!("http://me:hunter2@127.0.0.1:{}/path", proxy.port));
    sentinel.wait("a bad proxy URL is reported", || sentinel.process.log().contains("without a path"));
    assert!(!sentinel.process.log().contains("hunter"));
}

#[test]
fn error_responses_are_reported_and_discord_limits_are_honored() {
    let dir = tempfile::tempdir().unwrap();
    let (telegram, echo, discord) = (Receiver::start(), Receiver::start(), Receiver::start());
    let hook = |name: &str, receiver: &Receiver, rest: &str| {
        format!(
            "  - {{ name: {name}, url: \"http://127.0.0.1:{}/bot12:s3cr3t-token/send\", {rest} }}\n",
            receiver.port
        )
    };
    let webhooks = hook("tg", &telegram, "format: telegram, chat: \"-1\"")
        + &hook("echo", &echo, "format: generic")
        + &hook("dc", &discord, "format: discord");
    let sentinel = Sentinel::start(dir.path(), &webhooks);
    let moved = "{\"ok\":false,\"error_code\":400,\"description\":\"Bad Request: group chat was upgraded to a \
        supergroup chat\",\"parameters\":{\"migrate_to_chat_id\":-1001234567890}}";
    telegram.answer_with(400, "", moved);
    echo.answer_with(404, "", "Cannot POST /bot12:s3cr3t-token/send \x1b[1m or bot12%3As3cr3t\nsecond line");
    discord.answer_with(429, "retry-after: 3000\r\nx-ratelimit-reset-after: 0.5\r\n", "");
    ["tg", "echo", "dc"].into_iter().for_each(|name| sentinel.test(name));

    assert_eq!(sentinel.status_text("tg", "last_error"), format!("the receiver answered 400: {moved}"));
    let error = sentinel.status_text("echo", "last_error");
    assert_eq!(error, "the receiver answered 404: Cannot POST *** ?[1m or bot12%***");
    assert!(sentinel.status_text("dc", "last_error").contains("429"));
    discord.answer_with(404, "", "{\"message\": \"Unknown Webhook\", \"code\": 10015}");
    assert!(sentinel.status_text("dc", "disabled").contains("404"));
    assert!(!sentinel.process.log().contains("s3cr3t"));
}

#[test]
fn missing_ca_certificates_and_a_bare_secret_are_warnings() {
    let (dir, receiver) = (tempfile::tempdir().unwrap(), Receiver::start());
    let secret = write(dir.path(), "secret", "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n");
    let webhooks = format!(
        "  - {{ name: plain, url: \"http://127.0.0.1:{0}/\", secret-file: {secret} }}\n  \
         - {{ name: tls, url: \"https://127.0.0.1:{0}/\" }}\n",
        receiver.port
    );
    let sentinel = Sentinel::start(dir.path(), &webhooks);
    sentinel.test("tls");
    sentinel.test("plain");
    assert_eq!(sentinel.await_request(&receiver).event["type"], "+webhook-test");
    assert!(sentinel.status_text("tls", "last_error").contains("CA certificates"));

    let check = arguments(dir.path(), &["check"]);
    let check = succeeded(&run("env", &check.iter().map(String::as_str).collect::<Vec<_>>(), ""));
    sentinel.process.await_log("webhook 'tls': cannot create an HTTPS client");
    sentinel.process.await_log("webhook 'plain': secret-file, line 1");
    for text in [check, sentinel.process.log()] {
        assert!(text.contains("webhook 'tls': cannot create an HTTPS client"), "{text}");
        assert!(text.contains("webhook 'plain': secret-file, line 1") && !text.contains("MfKQ"), "{text}");
    }
}

#[test]
fn heartbeats_follow_their_url_file_and_keep_it_secret() {
    let (dir, old, new) = (tempfile::tempdir().unwrap(), Receiver::start(), Receiver::start());
    let write_url =
        |to: &Receiver| write(dir.path(), "url", &format!("http://127.0.0.1:{}/secret-token", to.port));
    let webhook = format!("  - {{ name: alive, url-file: {}, heartbeat-seconds: 1 }}\n", write_url(&old));
    old.answer_with(404, "", "no check /secret-token");
    let sentinel = Sentinel::start(dir.path(), &webhook);
    assert!(sentinel.status_text("alive", "last_error").contains("404"));
    write_url(&new);
    sentinel.wait("heartbeats with different ids arrive", || {
        BTreeSet::from_iter(new.requests().into_iter().map(|got| got.id)).len() > 1
    });
    assert!(new.requests().iter().all(|got| got.event["type"] == "+heartbeat"));
    assert!(!sentinel.process.log().contains("secret-token"));

    let valid = std::fs::read_to_string(dir.path().join("sentinel.yaml")).unwrap();
    for (keys, message) in [
        ("heartbeat-seconds: 0", "expected 1 to 86400"),
        ("heartbeat-seconds: 1, format: slack", "cannot notice a missing heartbeat"),
        ("heartbeat-seconds: 1, groups: [m]", "gets no events"),
        ("events: [+heartbeat]", "is needed for +heartbeat"),
    ] {
        let errors =
            vedette::base::config::sentinel::parse(&valid.replace("heartbeat-seconds: 1", keys)).unwrap_err();
        assert!(format!("{errors:?}").contains(message), "{errors:?}");
    }
}

#[test]
fn removing_a_group_resolves_its_pagerduty_alerts() {
    let (dir, pager) = (tempfile::tempdir().unwrap(), Receiver::start());
    let key = write(dir.path(), "key", &"k".repeat(32));
    let extra = format!(
        "webhooks:\n  - {{ name: pd, url: \"http://127.0.0.1:{}/\", format: pagerduty, key-file: {key} }}\n",
        pager.port
    );
    let mut fleet = Fleet::builder().extra(extra).start();
    let open = || {
        let mut open = BTreeSet::new();
        for got in pager.requests() {
            let key = got.event["dedup_key"].as_str().unwrap().to_owned();
            if got.event["event_action"] == "trigger" {
                open.insert(key);
            } else {
                open.remove(&key);
            }
        }
        open
    };
    fleet.data[1].kill();
    fleet.data[2].kill();
    fleet.wait("both replicas have an alert", DEADLINE, || {
        let has_alert = |port| open().iter().any(|key| key.ends_with(&format!(":{port}/sdown")));
        has_alert(fleet.data[1].port) && has_alert(fleet.data[2].port)
    });
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "REMOVE", GROUP]);
    fleet.wait("no alert is left", DEADLINE, || open().is_empty());
}
