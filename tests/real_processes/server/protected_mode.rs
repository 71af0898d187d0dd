//! Protected mode with a non-loopback client. The test's network namespace (`unshare --net`) has such an
//! address on its loopback device, so no traffic leaves it.

use crate::support::{external, require};
use std::process::Stdio;

/// Starts the server and prints the replies to a remote and a local client, then the log.
const SCRIPT: &str = r#"
set -u
vedette=$1 dir=$2; shift 2
ip link set lo up && ip address add 10.1.2.3/32 dev lo || exit 3
"$vedette" server --port 6379 --bind 127.0.0.1 10.1.2.3 --dir "$dir" --save "" "$@" >"$dir/log" 2>&1 &
server=$!
trap 'kill -9 $server' EXIT
hear() { exec 3<>/dev/tcp/$1/6379 && printf "$2" >&3 && timeout 5 cat <&3; exec 3>&-; }
for try in $(seq 400); do
    [ -n "$(hear 127.0.0.1 'QUIT\r\n' 2>/dev/null)" ] && break
    sleep 0.05
done
echo "local: $(hear 127.0.0.1 'PING\r\nQUIT\r\n')"
# A stranger that is refused is told so unasked.
echo "stranger: $(hear 10.1.2.3 "$STRANGER")"
kill -TERM $server; wait $server
cat "$dir/log"
"#;

fn run_clients(stranger: &str, directives: &[&str]) -> String {
    require(&["bash", "ip"]);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let output = external("unshare")
        .args(["--map-root-user", "--net", "bash", "-c", SCRIPT, "script", env!("CARGO_BIN_EXE_vedette")])
        .arg(dir.path())
        .args(directives)
        .env("STRANGER", stranger)
        .stdin(Stdio::null())
        .output()
        .expect("unshare runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(text.contains("local: "), "{output:?}");
    text
}

fn section<'a>(text: &'a str, who: &str) -> &'a str {
    text.split_once(who).map_or("", |(_, rest)| rest)
}

#[test]
fn remote_client_is_rejected_without_password_and_log_explains() {
    let text = run_clients("", &[]);
    assert!(section(&text, "local: ").starts_with("+PONG"), "{text}");
    assert!(section(&text, "stranger: ").starts_with("-DENIED"), "{text}");
    assert!(text.contains("refused 10.1.2.3") && text.contains("requirepass"), "{text}");
}

#[test]
fn remote_client_is_served_with_password_or_protected_mode_off() {
    let text = run_clients("PING\\r\\nQUIT\\r\\n", &["--protected-mode", "no"]);
    assert!(section(&text, "stranger: ").starts_with("+PONG"), "{text}");
    // As for REPLICAOF, only the ACL restricts who may send `VEDETTE` commands.
    let text = run_clients("VEDETTE FENCE g 1\\r\\nQUIT\\r\\n", &["--protected-mode", "no"]);
    assert!(section(&text, "stranger: ").starts_with("*7"), "{text}");
    let auth = "PING\\r\\nAUTH secret\\r\\nPING\\r\\nQUIT\\r\\n";
    let text = run_clients(auth, &["--requirepass", "secret"]);
    let reply = section(&text, "stranger: ");
    assert!(reply.starts_with("-NOAUTH") && reply.contains("+OK\r\n+PONG"), "{text}");
}
