//! Secrets that look like mistakes are reported by `vedette check`, at startup and on reload.

use super::one::sentinel;
use super::rotation::{accepts, await_reply, reload, server};
use crate::support::fleet::Daemon;
use crate::support::{free_port, free_ports, vedette};
use std::fs;
use std::path::Path;
use std::process::Command;

fn write(dir: &Path, name: &str, text: &str) -> String {
    fs::write(dir.join(name), text).unwrap();
    dir.join(name).display().to_string()
}

fn check(file: impl AsRef<Path>) -> String {
    let output = Command::new(vedette()).arg("check").arg(file.as_ref()).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success() && !text.contains("HIDDEN"), "{text}");
    text
}

fn assert_reported(process: &Daemon, file: &Path, expected: &[&str]) {
    let checked = check(file);
    for text in expected {
        assert_eq!(checked.matches(text).count(), 1, "{text}: {checked}");
        process.await_log(text);
    }
    assert!(!process.log().contains("HIDDEN"), "{}", process.log());
}

#[test]
fn only_likely_mistakes_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let pass = dir.path().join("pass");
    let file =
        write(dir.path(), "redis.conf", &format!("bind 127.0.0.1\nrequirepass-file {}\n", pass.display()));
    let cases: [(&str, &[&str]); 2] = [
        ("placeholder", &["${HIDDEN}", "a${env:HIDDEN:-b}", "$(HIDDEN)", "{{ vault.HIDDEN }}\n", "$HIDDEN"]),
        ("ends with white space", &["HIDDEN\u{a0}\r\n"]),
    ];
    for (expected, secrets) in cases {
        for secret in secrets {
            fs::write(&pass, secret).unwrap();
            assert!(check(&file).contains(expected), "{secret:?}");
        }
    }
    for secret in ["two words\n", "plain\r\n", "\u{feff} plain \n\n", "$ecret", "a${1}b${", "${}$(#)", "$"] {
        fs::write(&pass, secret).unwrap();
        assert!(!check(&file).contains("warning"), "{secret:?}");
    }
}

#[test]
fn passwords_in_directives_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let both = "bind 127.0.0.1\nrequirepass ${HIDDEN}\nuser app on >${env:HIDDEN}\n";
    let sentinel = "sentinel monitor m 127.0.0.1 6379 2\nsentinel auth-pass m $HIDDEN\n";
    for own in ["masterauth $HIDDEN\n", sentinel] {
        let checked = check(write(dir.path(), "file.conf", &format!("{both}{own}")));
        assert_eq!(checked.matches("placeholder").count(), 3, "{checked}");
    }
}

#[test]
fn server_warns_and_keeps_the_value() {
    let dir = tempfile::tempdir().unwrap();
    let pass = write(dir.path(), "pass", "$HIDDEN \n");
    let extra = write(dir.path(), "extra", "good\n\n $HIDDEN\n");
    let users = write(dir.path(), "users", "# user old >${HIDDEN}\nuser app on >${HIDDEN}\n");
    let text = format!(
        "requirepass-file {pass}\nrequirepass-extra-file {extra}\naclfile {users}\nmasterauth ${{HIDDEN}}\n"
    );
    let process = server(dir.path(), "data", free_port(), &text);
    let expected = ["pass contains a", "extra contains a", "users contains a", "masterauth: the password"];
    assert_reported(&process, &dir.path().join("data.conf"), &expected);
    assert!(accepts(&process, "app ${HIDDEN}"));
    reload(&process, Path::new(&pass), "${HIDDEN}\n", "pass contains a placeholder");
    reload(&process, Path::new(&users), "user app on >$HIDDEN\n", "a password in line 1");
}

#[test]
fn sentinel_warns_and_keeps_the_value() {
    let dir = tempfile::tempdir().unwrap();
    let pass = write(dir.path(), "pass", "$HIDDEN\n\n");
    let text = format!("auth-pass-file: {pass}\nusers: [\"ops on >${{HIDDEN}} +@all\"]\n");
    let one = sentinel(dir.path(), 1, &free_ports(1), &text);
    await_reply(&one.process);
    let expected = ["pass contains a placeholder", "users[0]: a password of 'ops' contains a placeholder"];
    assert_reported(&one.process, &dir.path().join("sentinel-1.yaml"), &expected);
    assert!(accepts(&one.process, "ops ${HIDDEN}"));
    reload(&one.process, Path::new(&pass), "HIDDEN\u{a0}\n", "pass begins or ends with white space");
}
