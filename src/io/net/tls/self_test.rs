//! Tries a certificate before it is used, with a handshake in memory.

use super::{ClientPems, Connector, ServerPems, context};
use rustls::{ClientConnection, Connection, ServerConnection};
use std::error::Error;

/// Checks that the key matches, and that two holders of these files can connect under each of the `hosts`.
pub(crate) fn self_test(pems: &ServerPems, hosts: &[String]) -> Result<(), String> {
    context::server(pems).map_err(|error| error.to_string())?;
    hosts.iter().try_for_each(|host| {
        handshake(pems, host).map_err(|error| format!("a TLS connection to {host} would fail ({error})"))
    })
}

fn handshake(pems: &ServerPems, host: &str) -> Result<(), Box<dyn Error>> {
    let client = ClientPems {
        ca: pems.ca.clone().unwrap_or_default(),
        identity: Some((pems.certificate.clone(), pems.key.clone())),
        rules: pems.rules.clone(),
    };
    let (config, name) = Connector::new(&client, None)?.parts(host)?;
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
