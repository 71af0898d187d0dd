//! Plain clients that write through the transparent proxy during a drill. They never repeat a request.

use super::{DrillTarget, POLL};
use crate::base::model::Address;
use crate::base::resp::Reply;
use crate::io::net::client::{Client, ClientError};
use crate::ops::drill::scoring::proxy::{ClientRecord, ConnectionRecord, ProxyScore};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Each slot gets one client for each of these pipeline lengths.
const PIPELINES: [u64; 3] = [1, 2, 8];
/// Added to down-after. It exceeds the proxy's own wait for a master.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// Dropping it stops the clients.
pub(super) struct ProxyClients {
    tasks: JoinSet<Result<ClientRecord, ClientError>>,
    stop: watch::Sender<bool>,
}

impl ProxyClients {
    /// Returns once every client has written. The clients use the slots of `keys`, which have hash tags.
    pub(super) async fn start(
        target: &DrillTarget,
        proxy: &Address,
        keys: &[&str],
        pace: Duration,
        down_after: Duration,
    ) -> Result<Self, String> {
        let failed = |error: ClientError| format!("cannot write through the proxy at {proxy}: {error}");
        let mut clients = ProxyClients { tasks: JoinSet::new(), stop: watch::channel(false).0 };
        for key in keys {
            for pipeline in PIPELINES {
                let mut writer = Writer {
                    target: target.clone(),
                    proxy: proxy.clone(),
                    key: format!("{key}:proxy-{pipeline}"),
                    pipeline,
                    timeout: down_after + REPLY_TIMEOUT,
                    next_number: 0,
                    connection: ConnectionRecord::default(),
                    record: ClientRecord::default(),
                };
                let mut client = writer.connect().await.map_err(failed)?;
                writer.write(&mut client).await.map_err(failed)?;
                clients.tasks.spawn(writer.run(client, pace, clients.stop.subscribe()));
            }
        }
        Ok(clients)
    }

    /// Waits for the outstanding replies, then reads and deletes the lists.
    pub(super) async fn finish(mut self) -> Result<ProxyScore, String> {
        self.stop.send_replace(true);
        let mut records = Vec::new();
        while let Some(ended) = self.tasks.join_next().await {
            let record = ended.map_err(|error| error.to_string())?;
            records.push(
                record.map_err(|error| format!("cannot read the writes of the proxy's clients: {error}"))?,
            );
        }
        Ok(ProxyScore::new(&records))
    }
}

struct Writer {
    target: DrillTarget,
    proxy: Address,
    key: String,
    pipeline: u64,
    timeout: Duration,
    next_number: u64,
    connection: ConnectionRecord,
    record: ClientRecord,
}

impl Writer {
    async fn run(
        mut self,
        mut client: Client,
        pace: Duration,
        stop: watch::Receiver<bool>,
    ) -> Result<ClientRecord, ClientError> {
        let mut answered_at = Instant::now();
        while !*stop.borrow() {
            tokio::time::sleep(pace).await;
            let result = self.write(&mut client).await;
            let pause_us = answered_at.elapsed().as_micros() as u64;
            self.record.longest_pause_us = self.record.longest_pause_us.max(pause_us);
            match result {
                Ok(()) => {
                    answered_at = Instant::now();
                    continue;
                }
                Err(ClientError::Closed) => self.connection.was_closed = true,
                Err(error) => self.count_error(error.to_string()),
            }
            self.record.connections.push(std::mem::take(&mut self.connection));
            client = self.reconnect(&stop).await?;
        }
        self.record.stored = self.take_list().await?;
        self.record.connections.push(self.connection);
        Ok(self.record)
    }

    async fn connect(&self) -> Result<Client, ClientError> {
        self.target.to_server(&self.proxy, self.timeout).await
    }

    async fn reconnect(&mut self, stop: &watch::Receiver<bool>) -> Result<Client, ClientError> {
        loop {
            match self.connect().await {
                Err(error) if !*stop.borrow() => self.count_error(error.to_string()),
                result => return result,
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn write(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let numbers = self.next_number..self.next_number + self.pipeline;
        self.next_number = numbers.end;
        for number in numbers.clone() {
            client.send(&["RPUSH", &self.key, &number.to_string()]).await?;
        }
        for number in numbers {
            match client.read(self.timeout).await? {
                Reply::Integer(length) => self.connection.acknowledged.push((number, length)),
                reply => self.count_error(describe(&reply)),
            }
        }
        Ok(())
    }

    fn count_error(&mut self, text: String) {
        self.record.errors += 1;
        self.record.first_error.get_or_insert(text);
    }

    async fn take_list(&self) -> Result<Vec<u64>, ClientError> {
        let mut client = self.connect().await?;
        let reply = client.call(&["LRANGE", &self.key, "0", "-1"], self.timeout).await?;
        client.call(&["DEL", &self.key], self.timeout).await?;
        let numbers =
            reply.as_array().and_then(|items| items.iter().map(|item| item.as_str()?.parse().ok()).collect());
        numbers.ok_or_else(|| ClientError::Broken(describe(&reply)))
    }
}

fn describe(reply: &Reply) -> String {
    reply.error().unwrap_or("a reply of the wrong type").to_owned()
}
