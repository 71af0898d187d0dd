//! Tests of the hook runner with real child processes and an HTTP listener on loopback.

use super::*;
use crate::base::config::hooks::{Forced, OnError};
use std::os::unix::fs::PermissionsExt;

fn script(dir: &Path, name: &str, text: &str) -> std::path::PathBuf {
    let path = dir.join(name);
    std::fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o700)).unwrap();
    path
}

fn hook(program: Option<std::path::PathBuf>, url: Option<String>, deadline_milliseconds: u64) -> HookConfig {
    let (on_error, forced) = (OnError::Allow, Forced::Ask);
    HookConfig { program, url, deadline_milliseconds, on_error, forced, allow_private: false }
}

async fn run(path: &Path, args: &[&str], limit_ms: u64) -> Run {
    let args: Vec<String> = args.iter().map(|&word| word.to_owned()).collect();
    // Retry on ETXTBSY, which occurs if another thread forks while the script is open for writing.
    for _ in 0..50 {
        match run_program(path, &args, &[], Duration::from_millis(limit_ms), |_| {}).await {
            Ok(run) => return run,
            Err(why) => assert!(why.contains("busy"), "{why}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("{} stays busy", path.display());
}

#[tokio::test]
async fn exit_status_and_output_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let path =
        script(dir.path(), "ends", "echo \"$1 and $2\"; [ \"$3\" = signal ] && kill -TERM $$; exit \"$3\"");
    let ran = run(&path, &["one word", "+sdown", "3"], 20_000).await;
    assert_eq!((ran.ending, ran.output.trim()), (Ending::Exit(3), "one word and +sdown"));
    assert_eq!(run(&path, &["a", "b", "0"], 20_000).await.ending, Ending::Exit(0));
    assert_eq!(run(&path, &["a", "b", "signal"], 20_000).await.ending, Ending::Signal(15));
    let missing = run_program(Path::new("/nowhere/at-all"), &[], &[], Duration::from_secs(1), |_| {}).await;
    assert!(missing.is_err_and(|why| why.contains("cannot run /nowhere/at-all")));
}

#[tokio::test]
async fn large_output_is_drained_and_truncated() {
    let dir = tempfile::tempdir().unwrap();
    // The script writes more than the pipe buffer holds.
    let path = script(dir.path(), "talks", "head -c 300000 /dev/zero | tr '\\0' x || exit 9; exit 4");
    let ran = run(&path, &[], 20_000).await;
    assert_eq!((ran.ending, ran.output.len()), (Ending::Exit(4), ANSWER_BYTES_MAX as usize));
}

#[tokio::test]
async fn timeout_kills_process_group_and_reaps_child() {
    let dir = tempfile::tempdir().unwrap();
    let path = script(dir.path(), "sleeps", "sleep 600 & echo $! > \"$1\"; wait");
    let note = dir.path().join("child");
    // The time limit starts after this callback, so a slow shell is not killed before it has a child.
    let await_child = |_: u32| {
        let began = std::time::Instant::now();
        while !std::fs::read_to_string(&note).is_ok_and(|text| text.ends_with('\n')) {
            assert!(began.elapsed() < Duration::from_secs(60), "the script did not start its child");
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    let args = [&path, &note].map(|file| file.display().to_string());
    let ran =
        run_program(Path::new("/bin/sh"), &args, &[], Duration::from_millis(100), await_child).await.unwrap();
    assert_eq!(ran.ending, Ending::TimedOut);
    let child = std::fs::read_to_string(&note).unwrap();
    let stat = format!("/proc/{}/stat", child.trim());
    // Gone, or a zombie that its new parent has not reaped yet.
    let gone = || {
        let text = std::fs::read_to_string(&stat).unwrap_or_default();
        text.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with('Z'))
    };
    for _ in 0..1000 {
        if gone() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("{stat} still lives");
}

async fn verdict_of(hook: HookConfig) -> Verdict {
    let (runner, mut events) = HookRunner::new(Logger::root(slog::Discard, slog::o!()));
    runner.ask("m".to_owned(), 7, hook, b"{\"group\":\"m\"}".to_vec());
    match events.recv().await {
        Some(HookEvent::Answered { group, epoch: 7, verdict }) if group == "m" => verdict,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_program_may_refuse_and_gives_its_reason() {
    let dir = tempfile::tempdir().unwrap();
    let text = "read -r body; case $body in *'\"group\":\"m\"'*) echo 'not at noon'; exit 1;; esac";
    let path = script(dir.path(), "asks", text);
    run(&path, &[], 20_000).await;
    assert_eq!(verdict_of(hook(Some(path), None, 20_000)).await, Verdict::Deny("not at noon".to_owned()));
    let slow = script(dir.path(), "slow", "sleep 600");
    assert_eq!(run(&slow, &[], 10).await.ending, Ending::TimedOut);
    assert!(matches!(verdict_of(hook(Some(slow), None, 50)).await, Verdict::Failed(_)));
}

#[tokio::test]
async fn http_hook_can_deny_and_obeys_address_rules() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        for answer in [
            "200 OK\r\ncontent-length: 0",
            "409 Conflict\r\ncontent-length: 11",
            "503 No\r\ncontent-length: 0",
        ] {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut seen = Vec::new();
            while !seen.ends_with(b"{\"group\":\"m\"}") {
                stream.read_buf(&mut seen).await.unwrap();
            }
            assert!(seen.starts_with(b"POST /may-it HTTP/1.1\r\n"));
            let body = if answer.starts_with("409") { "frozen zone" } else { "" };
            let text = format!("HTTP/1.1 {answer}\r\nconnection: close\r\n\r\n{body}");
            stream.write_all(text.as_bytes()).await.unwrap();
        }
    });
    let url = format!("http://127.0.0.1:{port}/may-it");
    assert_eq!(verdict_of(hook(None, Some(url.clone()), 20_000)).await, Verdict::Allow);
    assert_eq!(
        verdict_of(hook(None, Some(url.clone()), 20_000)).await,
        Verdict::Deny("frozen zone".to_owned())
    );
    assert_eq!(
        verdict_of(hook(None, Some(url), 20_000)).await,
        Verdict::Failed("HTTP status 503".to_owned())
    );
    // Without the rules, a request to this address would still stay on loopback.
    let forbidden = format!("http://0.0.0.0:{port}/");
    let refusal = Endpoint::parse(&forbidden).map(drop).unwrap_err();
    assert_eq!(verdict_of(hook(None, Some(forbidden), 20_000)).await, Verdict::Failed(refusal.to_owned()));
}
