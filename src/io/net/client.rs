//! An async RESP client with one connection and a deadline on every call.
//!
//! A reply is never matched to the wrong request, provided that the connection is not reused after an error
//! or a timeout. Does not depend on masters or sentinels.

use crate::base::model::Address;
use crate::base::model::auth::Auth;
use crate::base::resp::{Reply, encode, reply};
use crate::io::net::dial::DialError;
use crate::io::net::probe_link::Route;
use crate::io::net::stream::Stream;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// Enough for a set of 1 million numbers.
pub(super) const REPLY_BYTES_MAX: usize = 64 << 20;

/// Removes the first reply from `input`, or returns `None` if that reply is incomplete.
pub(super) fn take_reply(input: &mut Vec<u8>, bytes_max: usize) -> Result<Option<Reply>, reply::BadReply> {
    let Some((reply, length)) = reply::parse(input, bytes_max)? else { return Ok(None) };
    input.drain(..length);
    Ok(Some(reply))
}

pub(crate) struct Client {
    stream: Stream,
    input: Vec<u8>,
}

/// Why a call failed. The texts are short because callers count errors by text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClientError {
    #[error("no answer in time")]
    Late,
    #[error("connection closed")]
    Closed,
    #[error("{0}")]
    Broken(String),
}

impl From<std::io::Error> for ClientError {
    fn from(error: std::io::Error) -> Self {
        // With TLS 1.3, a server rejects our certificate only after the handshake.
        if let Some(fault) = super::tls::fault_of(&error) {
            return DialError::Tls(fault).into();
        }
        match error.kind() {
            std::io::ErrorKind::ConnectionRefused => ClientError::Broken("connection refused".to_owned()),
            // A process that dies sends no close_notify, so TLS reports its close as an unexpected end.
            std::io::ErrorKind::ConnectionReset
            | std::io::ErrorKind::BrokenPipe
            | std::io::ErrorKind::UnexpectedEof => ClientError::Closed,
            kind => ClientError::Broken(kind.to_string()),
        }
    }
}

impl From<DialError> for ClientError {
    fn from(error: DialError) -> Self {
        match error {
            DialError::Io(error) => error.into(),
            other => ClientError::Broken(other.to_string()),
        }
    }
}

impl Client {
    /// Connects, and logs in when there is a password.
    pub(crate) async fn connect(
        address: &Address,
        auth: Option<&Auth>,
        route: &Route,
        deadline: Duration,
    ) -> Result<Self, ClientError> {
        let dial = route.ways.dial(address, route.tls.as_deref());
        let stream = timeout(deadline, dial).await.map_err(|_| ClientError::Late)??;
        // A lock request cannot resume on another connection.
        Self::over(stream.until_name_moves(None), auth, deadline).await
    }

    /// Wraps an established connection, plaintext or TLS, and authenticates if `auth` is set.
    pub(crate) async fn over(
        stream: Stream,
        auth: Option<&Auth>,
        deadline: Duration,
    ) -> Result<Self, ClientError> {
        let mut client = Client { stream, input: Vec::new() };
        if let Some(auth) = auth {
            let command = auth.command.as_deref().unwrap_or("AUTH");
            let args = encode::auth_command(command, auth.user.as_deref(), &auth.password);
            match client.call(&args, deadline).await? {
                Reply::Error(_) => return Err(ClientError::Broken("the password was refused".to_owned())),
                _ => return Ok(client),
            }
        }
        Ok(client)
    }

    pub(crate) async fn call(
        &mut self,
        args: &[impl AsRef<[u8]>],
        deadline: Duration,
    ) -> Result<Reply, ClientError> {
        self.send(args).await?;
        self.read(deadline).await
    }

    /// Sends all requests in one write. `deadline` applies to the write and to each reply.
    pub(crate) async fn pipeline<const N: usize>(
        &mut self,
        requests: &[[&str; N]],
        deadline: Duration,
    ) -> Result<Vec<Reply>, ClientError> {
        let mut bytes = Vec::new();
        requests.iter().for_each(|args| encode::command(&mut bytes, args));
        timeout(deadline, self.write(&bytes)).await.map_err(|_| ClientError::Late)??;
        let mut replies = Vec::with_capacity(requests.len());
        while replies.len() < requests.len() {
            replies.push(self.read(deadline).await?);
        }
        Ok(replies)
    }

    pub(crate) async fn send(&mut self, args: &[impl AsRef<[u8]>]) -> Result<(), ClientError> {
        let mut bytes = Vec::new();
        encode::command(&mut bytes, args);
        self.write(&bytes).await
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), ClientError> {
        self.stream.write_all(bytes).await?;
        // TLS may buffer written data.
        Ok(self.stream.flush().await?)
    }

    /// Reads the next reply. After a timeout in the middle of a reply, the next call resumes it.
    pub(crate) async fn read(&mut self, deadline: Duration) -> Result<Reply, ClientError> {
        timeout(deadline, self.next()).await.map_err(|_| ClientError::Late)?
    }

    async fn next(&mut self) -> Result<Reply, ClientError> {
        loop {
            if let Some(reply) = take_reply(&mut self.input, REPLY_BYTES_MAX)
                .map_err(|bad| ClientError::Broken(bad.to_string()))?
            {
                return Ok(reply);
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(ClientError::Closed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ClientError;
    use std::io::{Error, ErrorKind};

    #[test]
    fn end_of_tls_without_close_notify_is_a_close() {
        assert_eq!(ClientError::from(Error::from(ErrorKind::UnexpectedEof)), ClientError::Closed);
    }
}
