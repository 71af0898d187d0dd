//! Sets up a new connection: AUTH if configured, then CLIENT SETNAME.

use super::{Route, to_link_error};
use crate::base::model::Address;
use crate::base::model::auth::Auth;
use crate::base::resp::link::{LinkError, LoginResult, Rejection};
use crate::base::resp::{RedisError, Reply, encode, reply};
use crate::io::net::dial::{DialError, Dialer};
use crate::io::net::stream::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const LOGIN_REPLY_BYTES_MAX: usize = 1 << 20;

/// Resolves, connects, authenticates and sets the client name. There is no result for the user name
/// `default`, because that form of AUTH also succeeds if the server needs no password.
pub(super) async fn open(
    address: &Address,
    auth: Option<&Auth>,
    route: &Route,
    client_name: &str,
    on_connected: impl FnOnce(),
) -> Result<(Wire, Option<LoginResult>), LinkError> {
    let dial = async {
        let connection = route.ways.connect(address, |_| true).await?;
        on_connected();
        Dialer::handshake(connection, address, route.tls.as_deref()).await
    };
    let stream = dial.await.map_err(|error| match error {
        DialError::Io(error) => to_link_error(&error),
        DialError::Name { .. } | DialError::NotAllowed => LinkError::Unreachable,
        DialError::Tls(fault) => LinkError::Tls(fault),
    })?;
    let mut wire = Wire { stream, buffer: Vec::new() };
    let result = match auth {
        Some(auth) => wire.authenticate(auth, auth.user.as_deref()).await?,
        None => Some(LoginResult::Accepted),
    };
    // Only NOAUTH matters here: a server without CLIENT SETNAME is still usable.
    if wire.call(&["CLIENT", "SETNAME", client_name]).await?.error_kind() == Some(RedisError::NoAuth) {
        return Err(LinkError::AuthRefused);
    }
    // Every request has been answered, so extra bytes are a protocol error.
    if !wire.buffer.is_empty() {
        return Err(LinkError::Malformed);
    }
    Ok((wire, result))
}

/// Logs in like a link, and closes the connection.
pub(super) async fn try_login(
    address: &Address,
    auth: Option<&Auth>,
    route: &Route,
    client_name: &str,
) -> Result<Option<LoginResult>, LinkError> {
    let (mut wire, mut result) = open(address, auth, route, client_name, || {}).await?;
    if let (None, Some(auth)) = (result, auth) {
        result = wire.authenticate(auth, None).await?;
    }
    // A server may log a TLS connection that ends without notice. A failure does not change the result.
    let _ = wire.stream.shutdown().await;
    Ok(result)
}

/// A connection and its read buffer.
pub(super) struct Wire {
    pub(super) stream: Stream,
    pub(super) buffer: Vec<u8>,
}

impl Wire {
    async fn authenticate(
        &mut self,
        auth: &Auth,
        user: Option<&str>,
    ) -> Result<Option<LoginResult>, LinkError> {
        let argv = encode::auth_command(auth.command.as_deref().unwrap_or("AUTH"), user, &auth.password);
        let error = self.call(&argv).await?.error_kind();
        // Other errors are no refusal, because the default user may still have access.
        match (error, user) {
            (Some(RedisError::WrongPass | RedisError::NoAuth), _) => Err(LinkError::AuthRefused),
            (Some(RedisError::NoPasswordSet), _) => Ok(Some(LoginResult::NoPassword)),
            (None, None) => Ok(Some(LoginResult::PasswordRequired)),
            (None, Some("default")) => Ok(None),
            _ => Ok(Some(LoginResult::Accepted)),
        }
    }

    async fn call(&mut self, argv: &[impl AsRef<[u8]>]) -> Result<Reply, LinkError> {
        // A server that rejects the connection may have closed it already, and its reason can still be read.
        let written = self.write(argv).await;
        if written.is_err_and(|error| error != LinkError::Reset) {
            written?;
        }
        let reply = self.read().await?;
        match reply.error().and_then(Rejection::of) {
            Some(rejection) => Err(LinkError::Rejected(rejection)),
            None => written.map(|()| reply),
        }
    }

    async fn write(&mut self, argv: &[impl AsRef<[u8]>]) -> Result<(), LinkError> {
        let mut bytes = Vec::new();
        encode::command(&mut bytes, argv);
        self.stream.write_all(&bytes).await.map_err(|error| to_link_error(&error))?;
        self.stream.flush().await.map_err(|error| to_link_error(&error))
    }

    pub(super) async fn read(&mut self) -> Result<Reply, LinkError> {
        loop {
            match reply::parse(&self.buffer, LOGIN_REPLY_BYTES_MAX) {
                Ok(Some((reply, used))) => {
                    self.buffer.drain(..used);
                    return Ok(reply);
                }
                Ok(None) => {}
                Err(_) => return Err(LinkError::Malformed),
            }
            match self.stream.read_buf(&mut self.buffer).await {
                Ok(0) => return Err(LinkError::Reset),
                Ok(_) => {}
                Err(error) => return Err(to_link_error(&error)),
            }
        }
    }
}
