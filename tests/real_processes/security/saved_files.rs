//! Every kind of file that people write, in every form in which editors and templates save it, gives the same
//! result as a clean one.

use super::rotation::{accepts, ask, await_reply, login};
use crate::support::fleet::Daemon;
use crate::support::{free_port, vedette};
use std::fs;
use std::path::Path;
use std::process::Command;

type Save = fn(&str) -> Vec<u8>;

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(bytes).collect()
}

const FORMS: &[(&str, Save)] = &[
    ("clean", |text| text.into()),
    ("byte order mark", |text| format!("\u{feff}{text}").into()),
    ("CRLF", |text| text.replace('\n', "\r\n").into()),
    ("empty first line", |text| format!("\n{text}").into()),
    ("empty last line", |text| format!("{text}\n").into()),
    ("trailing space", |text| text.replace('\n', " \n").into()),
    ("UTF-16LE", |text| utf16(text, u16::to_le_bytes)),
    ("UTF-16BE", |text| utf16(text, u16::to_be_bytes)),
    // Only the comments have this letter.
    ("Latin-1 comment", |text| text.split('é').map(str::as_bytes).collect::<Vec<_>>().join(&0xe9)),
];

const PASSWORD: &str = "pässword-of-16-bytes";

/// Writes one kind of file into the directory, and returns whether Vedette finds the intended values in it.
type Kind = fn(&Path, Save) -> bool;

const KINDS: &[(&str, Kind)] = &[
    ("password of a server", |dir, save| {
        let path = write(dir, "pass", save, &format!("{PASSWORD}\n"));
        accepts(&server(dir, &format!("requirepass-file {path}\n")), PASSWORD)
    }),
    ("list of passwords", |dir, save| {
        let path = write(dir, "extra", save, &format!("{PASSWORD}\nsecond\n"));
        let process = server(dir, &format!("requirepass x\nrequirepass-extra-file {path}\n"));
        accepts(&process, PASSWORD) && accepts(&process, "second")
    }),
    ("password of a sentinel and of the command line", |dir, save| {
        let (path, port) = (write(dir, "pass", save, &format!("{PASSWORD}\n")), free_port());
        fs::write(dir.join("s.yaml"), format!("{}requirepass-file: {path}\n", sentinel_yaml(dir, port)))
            .unwrap();
        let process = start(dir, "sentinel", "s.yaml", port);
        let (_, status) = run(dir, &format!("status --sentinel 127.0.0.1:{port} --password-file pass"));
        accepts(&process, PASSWORD)
            && !status.contains("WRONGPASS")
            && !status.contains("warning: the secret")
    }),
    ("ACL file", |dir, save| {
        let path = write(dir, "users", save, &format!("# café\nuser app on +ping >{PASSWORD}\n"));
        accepts(&server(dir, &format!("aclfile {path}\n")), &format!("app {PASSWORD}"))
    }),
    ("redis.conf, also after CONFIG REWRITE", |dir, save| {
        let port = free_port();
        let text = format!("port {port}\n# café\ndir {}\nsave \"\"\nrequirepass {PASSWORD}\n", dir.display());
        write(dir, "redis.conf", save, &text);
        let process = start(dir, "server", "redis.conf", port);
        let mut wire = login(&process, PASSWORD);
        let is_saved = ask(&mut wire, "CONFIG SET hz 17") == "OK" && ask(&mut wire, "CONFIG REWRITE") == "OK";
        drop(process);
        let process = start(dir, "server", "redis.conf", port);
        is_saved && ask(&mut login(&process, PASSWORD), "CONFIG GET hz") == "hz 17 "
    }),
    ("sentinel.conf", |dir, save| {
        write(
            dir,
            "s.conf",
            save,
            &format!("sentinel monitor m 127.0.0.1 1 1\n# café\nrequirepass {PASSWORD}\n"),
        );
        run(dir, "import s.conf --id 1 --peers 1=127.0.0.1:26379 -o s.yaml").0
            && read(dir, "requirepass") == format!("{PASSWORD}\n")
            && read(dir, "s.yaml").contains("name: \"m\"")
    }),
    ("sentinel.yaml", |dir, save| {
        let port = free_port();
        let text = format!("{}# café\nusers:\n  - app on +ping >{PASSWORD}\n", sentinel_yaml(dir, port));
        write(dir, "s.yaml", save, &text);
        accepts(&start(dir, "sentinel", "s.yaml", port), &format!("app {PASSWORD}"))
    }),
    ("agent.yaml", |dir, save| {
        let text =
            "group: m # café\nserver: 127.0.0.1:1\nsentinels: ['127.0.0.1:2']\ntls-server: \"false\"\n";
        write(dir, "a.yaml", save, text);
        run(dir, "check a.yaml").0
    }),
    ("certificate and key", |dir, save| {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        write(dir, "crt", save, &format!("{}# café\n", made.cert.pem()));
        write(dir, "key", save, &made.signing_key.serialize_pem());
        let text = "tls-port 1\ntls-cert-file crt\ntls-key-file key\ntls-ca-cert-file crt\n";
        fs::write(dir.join("redis.conf"), text).unwrap();
        run(dir, "check redis.conf").0
    }),
    ("archive credentials", |dir, save| {
        write(dir, "keys", save, "AWS_ACCESS_KEY_ID=id\n# café\nAWS_SECRET_ACCESS_KEY=key\n");
        run(dir, INIT).0
            && read(dir, "fleet/10.0.0.1/secrets/archive.credentials")
                .ends_with("AWS_ACCESS_KEY_ID='id'\nAWS_SECRET_ACCESS_KEY='key'\n")
    }),
];

const INIT: &str =
    "init --dir fleet --hosts 10.0.0.1,10.0.0.2,10.0.0.3 --archive s3://b/p --archive-credentials keys";

fn write(dir: &Path, name: &str, save: Save, text: &str) -> String {
    fs::write(dir.join(name), save(text)).unwrap();
    dir.join(name).display().to_string()
}

fn read(dir: &Path, name: &str) -> String {
    fs::read_to_string(dir.join(name)).unwrap()
}

fn sentinel_yaml(dir: &Path, port: u16) -> String {
    format!(
        "id: 1\nport: {port}\ndir: {}/raft\npeers: [{{id: 1, address: '127.0.0.1:{port}'}}]\n",
        dir.display()
    )
}

fn server(dir: &Path, directives: &str) -> Daemon {
    let port = free_port();
    fs::write(dir.join("redis.conf"), format!("port {port}\ndir {}\n{directives}", dir.display())).unwrap();
    start(dir, "server", "redis.conf", port)
}

fn start(dir: &Path, daemon: &str, file: &str, port: u16) -> Daemon {
    assert!(run(dir, &format!("check {file}")).0);
    let args = vec![daemon.to_owned(), dir.join(file).display().to_string()];
    let process = Daemon::new(daemon.to_owned(), port, vedette(), args, dir.join("log")).started();
    await_reply(&process);
    process
}

/// Returns whether the command succeeded, and all its output.
fn run(dir: &Path, line: &str) -> (bool, String) {
    let output = Command::new(vedette()).args(line.split(' ')).current_dir(dir).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    eprintln!("{line}: {text}");
    (output.status.success(), text)
}

#[test]
fn every_kind_of_file_is_read_in_every_saved_form() {
    let mut misread = Vec::new();
    for (kind, is_read) in KINDS {
        for (form, save) in FORMS {
            let dir = tempfile::tempdir().unwrap();
            // A refused file makes the helpers panic.
            if !std::panic::catch_unwind(|| is_read(dir.path(), *save)).unwrap_or(false) {
                misread.push(format!("{kind}: {form}"));
            }
        }
    }
    assert!(misread.is_empty(), "{misread:#?}");
}

#[test]
fn a_file_that_cannot_be_read_as_meant_is_refused_with_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("acl.conf"), "aclfile users\n").unwrap();
    for (name, text, line, cause) in [
        ("redis.conf", &b"# a\rrequirepass x\r"[..], "check redis.conf", "carriage return"),
        ("sentinel.conf", b"# a\rrequirepass x\r", "check sentinel.conf", "carriage return"),
        ("users", b"# a\ruser default off\r", "check acl.conf", "carriage return"),
        ("keys", b"# a\rAWS_ACCESS_KEY_ID=id\r", INIT, "carriage return"),
        ("s.yaml", b"id: 1\ndir: caf\xe9\n", "check s.yaml", "line 2 column 6: the value is not valid UTF-8"),
        ("redis.conf", b"hz 9\n\xef\xbb\xbfport 1\n", "check redis.conf", "\\u{feff}port"),
        ("sentinel.conf", b"hz 9\n\xef\xbb\xbfport 1\n", "check sentinel.conf", "\\u{feff}port"),
    ] {
        fs::write(dir.path().join(name), text).unwrap();
        let (is_valid, output) = run(dir.path(), line);
        assert!(!is_valid && output.contains(cause), "{name}: {output}");
    }
}
