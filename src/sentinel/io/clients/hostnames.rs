//! Implements `announce-hostnames: no`: clients get the resolved IP address of a host name, if it is known.

use crate::base::model::Address;
use crate::io::net::names::Names;
use crate::sentinel::api::ApiSnapshot;

/// The last resolved address of a host name, or the name itself if there is none.
pub(crate) fn address(named: &Address, names: &Names) -> Address {
    let known = if named.is_ip() { None } else { names.known(&named.host) };
    known.map_or_else(|| named.clone(), |ip| Address::new(ip.to_string(), named.port))
}

/// Replaces every host name with its last resolved address.
pub(crate) fn replace_hostnames(facts: &mut ApiSnapshot, names: &Names) {
    let resolve = |named: &mut Address| *named = address(named, names);
    for group in &mut facts.groups {
        resolve(&mut group.master.address);
        group.in_sync.iter_mut().for_each(resolve);
        group.zones.iter_mut().for_each(|(address, _)| resolve(address));
        for replica in &mut group.replicas {
            resolve(&mut replica.instance.address);
            replica.follows.iter_mut().for_each(resolve);
        }
    }
    facts.peers.iter_mut().for_each(|peer| resolve(&mut peer.address));
}

/// Replaces the host names in an event payload with addresses. A host is recognised as `host port` or
/// `host:port`.
pub(crate) fn payload(text: &str, names: &Names) -> String {
    let tokens: Vec<&str> = text.split(' ').collect();
    let is_port = |token: Option<&&str>| token.is_some_and(|token| token.parse::<u16>().is_ok());
    let resolved = tokens.iter().enumerate().map(|(at, token)| {
        if let Ok(named) = token.parse::<Address>() {
            return address(&named, names).to_string();
        }
        match is_port(tokens.get(at + 1)) {
            true => address(&Address::new(*token, 1), names).host,
            false => (*token).to_owned(),
        }
    });
    resolved.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::net::names::Found;
    use std::time::Duration;

    #[tokio::test]
    async fn payload_hostnames_are_resolved_but_group_names_are_not() {
        let lookup = |_: String| -> Found { Box::pin(async { Ok(vec![[10, 0, 0, 7].into()]) }) };
        let names = Names::new(Box::new(lookup), Box::new(|_, _, _| ()), Duration::from_secs(60));
        names.find("redis-a").await.unwrap();
        let resolved = |text| payload(text, &names);
        assert_eq!(resolved("redis-a redis-a 6379 redis-b 6380"), "redis-a 10.0.0.7 6379 redis-b 6380");
        assert_eq!(
            resolved("slave redis-a:6379 redis-a 6379 @ redis-a 10.0.0.1 1"),
            "slave 10.0.0.7:6379 10.0.0.7 6379 @ redis-a 10.0.0.1 1"
        );
    }
}
