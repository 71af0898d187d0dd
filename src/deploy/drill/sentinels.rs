//! A client that fails over between sentinels. It starts with one given on the command line and moves to
//! the next known peer after a failure. Its only state about the fleet is the list of addresses.

use crate::base::model::status::Status;
use crate::base::resp::Reply;
use crate::client::sentinel::client::Client;
use crate::client::sentinel::options::Target;
use crate::client::{Failure, SentinelOptions};

pub(super) struct Sentinels {
    target: Target,
    client: Option<Client>,
}

impl Sentinels {
    /// One of the given sentinels must be reachable.
    pub(super) fn open(to: &SentinelOptions) -> Result<Self, Failure> {
        let mut target = to.resolve()?;
        let client = Client::connect_any(&target)?;
        target.set_current(client.address());
        Ok(Sentinels { target, client: Some(client) })
    }

    /// After a failure, the next call goes to the next sentinel.
    pub(super) fn call(&mut self, args: &[&str]) -> Result<Reply, Failure> {
        self.with_client(|client| client.call(args))
    }

    pub(super) fn status(&mut self) -> Result<Status, Failure> {
        let status = self.with_client(Client::status)?;
        self.target.learn_peers(&status);
        if !status.fresh {
            // A sentinel without quorum contact may never learn that the drill ended.
            self.switch_to_next();
        }
        Ok(status)
    }

    pub(super) fn with_client<T>(
        &mut self,
        request: impl FnOnce(&mut Client) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let connection = match self.client.take() {
            Some(client) => Ok(client),
            None => Client::connect_to(&self.target, self.target.current()),
        };
        let result = connection.and_then(|mut client| Ok((request(&mut client)?, client)));
        match result {
            Ok((answer, client)) => {
                self.client = Some(client);
                Ok(answer)
            }
            Err(failure) => {
                self.switch_to_next();
                Err(failure)
            }
        }
    }

    fn switch_to_next(&mut self) {
        self.target.advance();
        self.client = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        to: SentinelOptions,
    }

    /// A mock sentinel that replies to `answers` requests and then exits.
    fn sentinel(listener: TcpListener, answers: usize, status: Status) {
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            drop(listener);
            for _ in 0..answers {
                let _ = stream.read(&mut [0; 1024]).unwrap();
                let json = serde_json::to_string(&status).unwrap();
                write!(stream, "${}\r\n{json}\r\n", json.len()).unwrap();
            }
        });
    }

    #[test]
    fn fails_over_to_next_sentinel() {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let at = listeners
            .each_ref()
            .map(|listener| Address::new("127.0.0.1", listener.local_addr().unwrap().port()));
        let mut status = Status { fresh: true, ..Status::default() };
        status.peers = serde_json::from_value(serde_json::json!([
            { "id": 2, "address": at[1], "run_id": "", "connected": true, "last_heard_ms": null }
        ]))
        .unwrap();
        let [first, second] = listeners;
        sentinel(first, 1, Status { node: 1, ..status.clone() });
        sentinel(second, 1, Status { node: 2, ..status });
        let args = ["vedette", "--sentinel", &at[0].to_string()];
        let to = <Line as clap::Parser>::parse_from(args).to;
        let mut sentinels = Sentinels::open(&to).unwrap();
        assert_eq!(sentinels.status().unwrap().node, 1);
        assert!(sentinels.status().is_err(), "it is gone");
        assert_eq!(sentinels.status().unwrap().node, 2);
    }
}
