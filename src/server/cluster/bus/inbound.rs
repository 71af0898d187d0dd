//! The receiving side of the bus. A link is a client connection that has sent `REPLCONF vedette-bus`.

use super::{HANDSHAKE, PUBLISH, SHARD_PUBLISH};
use crate::base::model::GroupId;
use crate::base::resp::Writer;
use crate::base::session::{Class, Session};
use crate::data::commands::CommandError;
use crate::server::cluster::Cluster;
use crate::server::context::Context;

type Done = Result<(), CommandError>;

const NO_HANDSHAKE: &str = "ERR send REPLCONF vedette-bus first";

pub(super) struct InboundLink {
    /// The cluster that the handshake named.
    cluster: GroupId,
}

impl Cluster {
    /// Runs a `REPLCONF` of the bus. Returns `None` for any other `REPLCONF`.
    pub(crate) fn bus_command(
        &mut self,
        cx: &mut Context,
        session: &mut Session,
        in_exec: bool,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Option<Done> {
        let (option, args) = argv.get(1..)?.split_first()?;
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        if !cx.config.cluster.enabled || ![PUBLISH, SHARD_PUBLISH, HANDSHAKE].into_iter().any(is) {
            return None;
        }
        // A message has no reply, which would corrupt the reply of EXEC.
        Some(if in_exec {
            Err("ERR bus commands are not allowed in a transaction".into())
        } else if is(HANDSHAKE) {
            self.accept_bus_link(cx, session, args, out)
        } else {
            self.deliver_bus_message(cx, session, is(SHARD_PUBLISH), args)
        })
    }

    /// Whether the request opens a link or arrives on one. Messages change no data, so no pause delays them.
    pub(crate) fn is_bus_request(&self, cx: &Context, session: &Session, name: &str, argv: &[&[u8]]) -> bool {
        let is_handshake =
            argv.get(1).is_some_and(|option| option.eq_ignore_ascii_case(HANDSHAKE.as_bytes()));
        name == "replconf" && cx.config.cluster.enabled && (is_handshake || self.bus.is_link(session.id))
    }

    fn accept_bus_link(
        &mut self,
        cx: &Context,
        session: &mut Session,
        args: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Done {
        let (id, options) = args.split_first().ok_or(CommandError::Syntax)?;
        let id = std::str::from_utf8(id).ok().and_then(GroupId::parse);
        let id = id.ok_or("ERR REPLCONF vedette-bus takes a cluster ID of 32 hex digits")?;
        self.check_bus_cluster(&id)?;
        // The map may still list this server under a placeholder ID, so that it does not recognize itself.
        let own = [b"vedette-run-id".as_slice(), cx.run_id.as_str().as_bytes()];
        if options.chunks(2).any(|pair| pair == own) {
            return Err("ERR this address leads to the sending server itself".into());
        }
        session.no_evict = true;
        self.bus.inbound.insert(session.id, InboundLink { cluster: id });
        out.ok();
        Ok(())
    }

    fn check_bus_cluster(&self, id: &GroupId) -> Done {
        match self.topology.as_ref().map(|topology| topology.map()) {
            Some(map) if map.id == *id => Ok(()),
            Some(map) => Err(CommandError::Text(format!(
                "WRONGCLUSTER this server is in the cluster with ID {}, not {id}",
                map.id
            ))),
            None => Err("TRYAGAIN this server has no slot map yet".into()),
        }
    }

    fn deliver_bus_message(
        &mut self,
        cx: &mut Context,
        session: &Session,
        is_sharded: bool,
        args: &[&[u8]],
    ) -> Done {
        let &[channel, message] = args else { return Err(CommandError::Syntax) };
        let link = self.bus.inbound.get(&session.id).ok_or(NO_HANDSHAKE)?;
        // This server may have left the cluster since the handshake.
        self.check_bus_cluster(&link.cluster)?;
        self.bus.received += 1;
        let bytes_max = cx.hub.settings.output_bytes_max(Class::PubSub);
        match is_sharded {
            true => cx.hub.pubsub.publish_shard(channel, message, bytes_max),
            false => cx.hub.pubsub.publish(channel, message, bytes_max),
        };
        Ok(())
    }
}
