//! Tries a certificate before it is used, with a handshake in memory.

use super::{ClientPems, Connector, ServerPems, context, fault};
use crate::base::config::tls::VerifyName;
use crate::base::model::TlsFault;
use rustls::{ClientConnection, Connection, ServerConnection};
use std::error::Error;

/// Checks that the key matches, and that two holders of these files can connect under each of the `hosts`.
pub(crate) fn self_test(pems: &ServerPems, hosts: &[String]) -> Result<(), String> {
    context::server(pems).map_err(|error| error.to_string())?;
    let client = ClientPems {
        ca: pems.ca.clone().unwrap_or_default(),
        identity: Some((pems.certificate.clone(), pems.key.clone())),
        rules: pems.rules.clone(),
    };
    hosts.iter().try_for_each(|host| {
        handshake(pems, &client, host, VerifyName::Yes)
            .map_err(|error| format!("a TLS connection to {host} would fail ({error})"))
    })
}

pub(crate) enum HandshakeFailure {
    /// A `TlsFault` cannot tell this from a damaged certificate.
    UnsupportedAlgorithm,
    Fault(TlsFault),
}

/// Why `client` cannot connect to `server`, apart from names. `None` also if the files cannot be loaded.
pub(crate) fn failed_handshake(server: &ServerPems, client: &ClientPems) -> Option<HandshakeFailure> {
    let error = handshake(server, client, "localhost", VerifyName::No).err()?;
    Some(match error.downcast_ref::<rustls::Error>()? {
        rustls::Error::InvalidCertificate(error) if fault::is_unsupported_algorithm(error) => {
            HandshakeFailure::UnsupportedAlgorithm
        }
        error => HandshakeFailure::Fault(fault::fault(error)),
    })
}

fn handshake(
    pems: &ServerPems,
    client: &ClientPems,
    host: &str,
    names: VerifyName,
) -> Result<(), Box<dyn Error>> {
    let (config, name) = Connector::verifying(client, None, names)?.parts(host)?;
    let mut sender = Connection::from(ClientConnection::new(config, name)?);
    let mut receiver = Connection::from(ServerConnection::new(context::server(pems)?)?);
    while sender.wants_write() {
        let mut bytes = Vec::new();
        while sender.wants_write() {
            sender.write_tls(&mut bytes)?;
        }
        let mut unread = bytes.as_slice();
        while !unread.is_empty() {
            receiver.read_tls(&mut unread)?;
            receiver.process_new_packets()?;
        }
        std::mem::swap(&mut sender, &mut receiver);
    }
    Ok(())
}
