//! Preflight check for a live drill: every sentinel must accept the canary's commands, and a bundled master
//! must accept `VEDETTE DRILL`. Changes nothing.

use super::{CALL_DEADLINE, CONNECT_DEADLINE, DrillTarget};
use crate::base::model::message::Message;
use crate::base::model::{Address, Epoch};
use crate::base::resp::{RedisError, Reply};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The client that requested the drill is blocked during the check and must wait less than 2 s.
const LIMIT: Duration = Duration::from_millis(1500);

/// Returns the problem and its remedy, or `None` if the drill can run.
pub(crate) async fn preflight_check(target: DrillTarget) -> Option<String> {
    let mut tries = JoinSet::new();
    for sentinel in target.sentinels.clone() {
        let target = target.clone();
        tries.spawn(async move {
            let tried = timeout(LIMIT, ask(&target, &sentinel)).await;
            let refusal = tried.unwrap_or_else(|_| Err("no answer in time".to_owned())).err()?;
            Some(format!("{sentinel} ({refusal})"))
        });
    }
    let mut refusals = Vec::new();
    while let Some(tried) = tries.join_next().await {
        refusals.extend(tried.ok().flatten());
    }
    refusals.sort();
    (!refusals.is_empty()).then(|| {
        format!(
            "the drill's canary cannot query the sentinel at {}: sentinel-user and sentinel-pass-file must \
             name a user that every sentinel accepts, with the permissions &* +@connection +subscribe \
             +sentinel|status +sentinel|failover +sentinel|get-master-addr-by-name",
            refusals.join(", ")
        )
    })
}

/// Returns the master's refusal of `VEDETTE DRILL`, if any. A server checks the permission before the
/// arguments, so an invalid action tests it without causing a fault.
pub(crate) async fn fault_refusal(target: &DrillTarget, master: &Address, epoch: Epoch) -> Option<String> {
    let mut client = target.to_server(master, CONNECT_DEADLINE).await.ok()?;
    let command = ["VEDETTE", "DRILL", target.group.as_str(), &epoch.to_string(), "CHECK"];
    let reply = client.call(&command, CALL_DEADLINE).await.ok()?;
    let reply = reply.error()?;
    (Message::parse(reply) == Some(Message::DrillsDisabled) || RedisError::of(reply) == RedisError::NoPerm)
        .then(|| Message::DrillFaultRefused { master: &master.to_string(), reply }.to_string())
}

async fn ask(target: &DrillTarget, sentinel: &Address) -> Result<(), String> {
    let mut client =
        target.to_sentinel(sentinel, CONNECT_DEADLINE).await.map_err(|error| error.to_string())?;
    let questions: [&[&str]; 3] = [
        &["SENTINEL", "STATUS"],
        &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &target.group],
        // Must be last: a subscribed client cannot send other commands.
        &["SUBSCRIBE", "+switch-master"],
    ];
    for question in questions {
        match client.call(question, CALL_DEADLINE).await {
            Ok(Reply::Error(refusal)) => return Err(refusal),
            Ok(_) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Starts a mock sentinel that replies to every command with `answer`.
    async fn sentinel(answer: &'static [u8]) -> Address {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut question = [0; 1024];
            while stream.read(&mut question).await.is_ok_and(|count| count > 0) {
                stream.write_all(answer).await.unwrap();
            }
        });
        Address::new("127.0.0.1", port)
    }

    #[tokio::test]
    async fn a_sentinel_that_refuses_is_named_with_the_remedy() {
        let (willing, unwilling) = (sentinel(b"+OK\r\n").await, sentinel(b"-NOPERM not you\r\n").await);
        assert_eq!(preflight_check(DrillTarget::open("m", std::slice::from_ref(&willing))).await, None);
        let target = DrillTarget::open("m", &[sentinel(b"+OK\r\n").await, unwilling.clone()]);
        let error = preflight_check(target).await.unwrap();
        assert!(error.contains(&format!("at {unwilling} (NOPERM not you)")), "{error}");
        assert!(error.contains("sentinel-user") && error.contains("+sentinel|status"), "{error}");
    }
}
