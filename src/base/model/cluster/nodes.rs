//! Reads the reply to `CLUSTER NODES` of Redis or Valkey.

use super::SlotSet;
use crate::base::model::Address;

/// One line of the reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedNode {
    pub id: String,
    /// `None` if the node that answered does not know the address.
    pub address: Option<Address>,
    /// This is the node that answered.
    pub is_myself: bool,
    /// A majority of the masters considers it down.
    pub is_failed: bool,
    /// It has not finished joining the cluster.
    pub is_in_handshake: bool,
    pub slots: SlotSet,
    /// Slots in the state MIGRATING or IMPORTING. A node lists only its own.
    pub open_slots: SlotSet,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} of the reply to CLUSTER NODES has {problem}")]
pub struct BadNodeLine {
    line: usize,
    problem: &'static str,
}

/// `asked_host` is used for the node that answered if it does not know its own IP address, as in a cluster of
/// one node.
pub fn parse_nodes(text: &str, asked_host: &str) -> Result<Vec<ListedNode>, BadNodeLine> {
    let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let parse = |(index, line)| {
        parse_line(line, asked_host).map_err(|problem| BadNodeLine { line: index + 1, problem })
    };
    lines.map(parse).collect()
}

fn parse_line(line: &str, asked_host: &str) -> Result<ListedNode, &'static str> {
    let mut fields = line.split_ascii_whitespace();
    // The five skipped fields are the master's ID, two ping times, the epoch and the link state.
    let (Some(id), Some(endpoint), Some(flags), Some(_)) =
        (fields.next(), fields.next(), fields.next(), fields.nth(4))
    else {
        return Err("too few fields");
    };
    if id.len() != 40 || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err("an invalid node ID");
    }
    let has_flag = |wanted: &str| flags.split(',').any(|flag| flag == wanted);
    // The form is `ip:port@bus-port,hostname`. An IPv6 address has no brackets.
    let client_endpoint = endpoint.split(['@', ',']).next().unwrap_or_default();
    let (host, port) = client_endpoint.rsplit_once(':').ok_or("an invalid address")?;
    let port: u16 = port.parse().map_err(|_| "an invalid port")?;
    let host = if host.is_empty() && has_flag("myself") { asked_host } else { host };
    let has_address = port != 0 && !has_flag("noaddr") && !host.is_empty();
    if has_address && !Address::is_valid_host(host) {
        return Err("an invalid host");
    }
    let (mut owned, mut open) = (Vec::new(), Vec::new());
    for field in fields {
        // An open slot is `[slot->-id]` or `[slot-<-id]`.
        let (list, slots) = match field.strip_prefix('[') {
            Some(rest) => (&mut open, rest.split('-').next().unwrap_or_default()),
            None => (&mut owned, field),
        };
        let slots: SlotSet = slots.parse().map_err(|_| "an invalid slot range")?;
        list.extend(slots.ranges().map(std::ops::RangeInclusive::into_inner));
    }
    Ok(ListedNode {
        id: id.to_owned(),
        address: has_address.then(|| Address::new(host, port)),
        is_myself: has_flag("myself"),
        is_failed: has_flag("fail"),
        is_in_handshake: has_flag("handshake"),
        slots: SlotSet::from_ranges(owned),
        open_slots: SlotSet::from_ranges(open),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_flags_and_slots_are_read() {
        let id = "a".repeat(40);
        let text = format!(
            "{id} :7000@17000 myself,master - 0 0 1 connected 0-9 16383 [5->-{id}] [77-<-{id}]\n\
             {id} ::1:7001@17001,db.example,shard-id=x master,fail? - 0 0 2 connected\n\
             {id} :0@0 slave,fail,noaddr {id} 0 0 2 disconnected\n"
        );
        let nodes = parse_nodes(&text, "10.0.0.1").unwrap();
        let addresses: Vec<_> = nodes.iter().map(|node| node.address.clone()).collect();
        assert_eq!(addresses, [Some(Address::new("10.0.0.1", 7000)), Some(Address::new("::1", 7001)), None]);
        assert_eq!(nodes[0].slots.to_string(), "0-9,16383");
        assert_eq!(nodes[0].open_slots.to_string(), "5,77");
        assert_eq!(nodes.iter().map(|node| node.is_failed).collect::<Vec<_>>(), [false, false, true]);
    }

    #[test]
    fn an_error_names_the_line() {
        let text = format!("\n{} h:1@2 master - 0 0 1 connected 16384", "a".repeat(40));
        let error = parse_nodes(&text, "h").unwrap_err().to_string();
        assert_eq!(error, "line 2 of the reply to CLUSTER NODES has an invalid slot range");
    }
}
