//! The replica's side of the replication handshake, up to the reply to PSYNC. A state machine driven by the
//! link task; it does not depend on sockets or the engine.

use super::disk_load::SyncOptions;
use super::snapshot_channel::ChannelProtocol;
use crate::base::config::Secret;
use crate::base::model::shared_state::{self, Revision};
use crate::base::model::{Address, Epoch, Offset, ReplId, RunId};
use crate::base::resp::RedisError;
use crate::base::resp::encode::auth_command;
use crate::server::supervision::state::GroupIdentity;
use std::net::IpAddr;

/// Followed by the node ID. A master that does not know a capability ignores it.
pub(super) const CLUSTER_NODE_CAPABILITY: &str = "vedette-node:";
/// Followed by the newest RDB version of Redis that the replica reads.
pub(super) const RDB_VERSION_CAPABILITY: &str = "vedette-rdb:";
/// Followed by a replication ID. Asks the master up to which offset it has that stream.
pub(super) const FORK_OPTION: &str = "vedette-fork";
/// Valkey chooses the RDB version of a full sync by the replica's `REPLCONF version`. This is the first release
/// with the newest Valkey format that this server reads. Other masters ignore the option.
const VALKEY_VERSION: &str = "9.0.0";

/// Inputs of the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandshakeParams {
    pub master: Address,
    /// Source address of the link. `None` lets the OS choose.
    pub source: Option<IpAddr>,
    pub user: Option<String>,
    pub password: Option<Secret>,
    pub announce_ip: Option<String>,
    pub announce_port: u16,
    /// This server's epoch, or 0 if unsupervised.
    pub epoch: Epoch,
    /// The sentinel declared the master a stock server, which cannot report an epoch.
    pub stock_master: bool,
    /// If set, do not replicate: only ask to be listed as a member of this group that awaits a role.
    pub presence_in: Option<String>,
    /// Stay listed only briefly, because the other server may become a master again.
    pub is_brief: bool,
    /// Sends `PSYNC ... FAILOVER`, asking the other server to become master.
    pub hands_over: bool,
    /// This server's replication ID and offset, if a partial resync is possible.
    pub position: Option<(ReplId, Offset)>,
}

/// The identity that a supervised server sends in the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    pub(crate) group: GroupIdentity,
    /// Lets a server recognize a connection from itself.
    pub(crate) run_id: RunId,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Send this command and pass the reply line to `answer`.
    Send(Vec<Vec<u8>>),
    /// Partial resynchronization, possibly under a new replication ID.
    Continue { replid: Option<ReplId> },
    /// Full resynchronization: a snapshot at this position follows.
    Full { replid: ReplId, offset: Offset },
    /// The other server lists this one while the connection stays open.
    Listed,
    /// The handshake failed.
    Failed(Fault),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("the master answered PING with: {0}")]
    Ping(String),
    #[error("the master refused our credentials (masterauth, masteruser): {0}")]
    Auth(String),
    #[error(
        "the master reports {}, but this replica has seen epoch {own}: refusing to sync, because the \
         master's data may be older",
        shown.map_or_else(|| "no epoch".to_owned(), |epoch| format!("epoch {epoch}"))
    )]
    Epoch { shown: Option<Epoch>, own: Epoch },
    #[error("the server at this address belongs to another group, refusing to sync from it: {0}")]
    OtherGroup(String),
    #[error("it does not list servers that wait for a role: {0}")]
    Presence(String),
    #[error("the master refused PSYNC: {0}")]
    Psync(String),
    #[error("the master answered PSYNC with: {0}")]
    Unintelligible(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Start,
    Ping,
    Auth,
    Port,
    Ip,
    Capabilities,
    Version,
    Group,
    Epoch,
    SharedState,
    Presence,
    Fork,
    Psync,
    /// These three run on the second connection.
    ChannelAuth,
    ChannelOptions,
    ChannelSync,
    /// Valkey's protocol continues on the main connection.
    ChannelId,
    ChannelPsync,
}

/// What a handshake offers and asks for beyond a plain `PSYNC`.
#[derive(Debug, Default)]
pub struct HandshakeOptions {
    /// Makes the handshake compare groups with the other side.
    pub membership: Option<Membership>,
    /// Tells the master that this server is in cluster mode, and so can get pub/sub messages over the bus.
    pub cluster_node_id: Option<String>,
    /// Asks a bundled server for its shared state, if that is newer. The caller must then follow
    /// [`Handshake::take_shared_state`].
    pub shared_revision: Option<Revision>,
    /// Asks a bundled master where its data forked from this server's. The caller must then follow
    /// [`Handshake::take_fork_offset`].
    pub asks_for_fork: bool,
    /// Offers to take the snapshot on a second connection. The caller must then follow
    /// [`Handshake::is_on_snapshot_channel`], and read the snapshot there if the handshake has used it.
    pub snapshot_channel: Option<SyncOptions>,
}

#[derive(Debug)]
pub struct Handshake {
    terms: HandshakeParams,
    membership: Option<Membership>,
    cluster_node_id: Option<String>,
    step: Step,
    /// This server has a group id, and the master is supervised without one.
    master_lacks_group_id: bool,
    /// `None` for a stock server.
    master_epoch: Option<Epoch>,
    is_master_bundled: bool,
    shared_revision: Option<Revision>,
    shared_state: Option<Vec<u8>>,
    asks_for_fork: bool,
    fork_offset: Option<Offset>,
    channel_protocols: Vec<ChannelProtocol>,
    /// The master's ID of the main connection, in Redis' protocol.
    main_client_id: Option<u64>,
    /// The position of the snapshot, in Valkey's protocol.
    snapshot_position: Option<(ReplId, Offset)>,
}

impl Handshake {
    pub fn new(terms: HandshakeParams, options: HandshakeOptions) -> Self {
        let HandshakeOptions {
            membership,
            cluster_node_id,
            shared_revision,
            asks_for_fork,
            snapshot_channel,
        } = options;
        Handshake {
            terms,
            membership,
            cluster_node_id,
            step: Step::Start,
            master_lacks_group_id: false,
            master_epoch: None,
            is_master_bundled: false,
            shared_revision,
            shared_state: None,
            asks_for_fork,
            fork_offset: None,
            channel_protocols: snapshot_channel
                .iter()
                .flat_map(|sync| ChannelProtocol::enabled(sync.channels))
                .collect(),
            main_client_id: None,
            snapshot_position: None,
        }
    }

    /// Whether the next reply may be a shared state, which is far longer than the others.
    pub(crate) fn awaits_shared_state(&self) -> bool {
        self.step == Step::SharedState
    }

    /// The shared state that the last reply has held, or the error that has denied it.
    pub fn take_shared_state(&mut self) -> Option<Vec<u8>> {
        self.shared_state.take()
    }

    /// The fork point that the last reply has named.
    pub fn take_fork_offset(&mut self) -> Option<Offset> {
        self.fork_offset.take()
    }

    /// Whether the last [`Outcome::Send`] and its reply belong on the second connection.
    pub fn is_on_snapshot_channel(&self) -> bool {
        matches!(self.step, Step::ChannelAuth | Step::ChannelOptions | Step::ChannelSync)
    }

    pub(crate) fn is_master_bundled(&self) -> bool {
        self.is_master_bundled
    }

    pub fn start(&mut self) -> Outcome {
        self.step = Step::Ping;
        send_command(&["PING"])
    }

    /// Processes the master's reply to the last command, given without its line ending.
    pub fn answer(&mut self, line: &[u8]) -> Outcome {
        let text = String::from_utf8_lossy(line);
        let error = text.strip_prefix('-');
        match self.step {
            Step::Start => self.start(),
            Step::Ping => match error {
                // These errors are not fatal. PING may require AUTH, which comes next. A master with a full
                // disk can still serve its data. A server that lost its own master reports that at PSYNC.
                Some(why)
                    if !matches!(
                        RedisError::of(why),
                        RedisError::NoAuth
                            | RedisError::NoPerm
                            | RedisError::Misconf
                            | RedisError::MasterDown
                    ) =>
                {
                    Outcome::Failed(Fault::Ping(why.to_owned()))
                }
                _ => self.auth(),
            },
            Step::Auth => match error {
                Some(why) => Outcome::Failed(Fault::Auth(describe_auth_error(why))),
                None => self.port(),
            },
            // Older Redis versions lack some of these options, so errors are ignored.
            Step::Port => self.ip(),
            Step::Ip => self.capabilities(),
            Step::Capabilities => {
                self.step = Step::Version;
                send_command(&["REPLCONF", "version", VALKEY_VERSION])
            }
            Step::Version => self.group(),
            Step::Group => match self.group_conflict(&text) {
                Some(why) => Outcome::Failed(Fault::OtherGroup(why)),
                None => {
                    let has_id = self.membership.as_ref().is_some_and(|own| own.group.id.is_some());
                    self.master_lacks_group_id =
                        has_id && GroupIdentity::from_reply(&text).is_some_and(|theirs| theirs.id.is_none());
                    self.epoch()
                }
            },
            Step::Epoch => {
                self.master_epoch = text.strip_prefix(':').and_then(|epoch| epoch.parse().ok());
                self.is_master_bundled = text.starts_with(':');
                // A server without an epoch is not supervised.
                match self.shared_revision.filter(|_| self.master_epoch > Some(0)) {
                    Some(revision) => {
                        self.step = Step::SharedState;
                        send_command(&["REPLCONF", shared_state::REPLCONF_OPTION, &revision.to_string()])
                    }
                    None => self.presence_or_psync(),
                }
            }
            Step::SharedState => {
                let is_answer = line.starts_with(b"+{") || line.starts_with(b"-NOPERM");
                self.shared_state = is_answer.then(|| line[1..].to_vec());
                self.presence_or_psync()
            }
            Step::Presence => match error {
                Some(why) => Outcome::Failed(Fault::Presence(why.to_owned())),
                None => Outcome::Listed,
            },
            // A stock master answers with an error, and a master that does not know the ID with -1.
            Step::Fork => {
                self.fork_offset = text.strip_prefix(':').and_then(|offset| offset.parse().ok());
                self.psync(self.master_epoch)
            }
            Step::Psync => match self.open_channel(&text).unwrap_or_else(|| psync_answer(&text)) {
                // Reinstalled sentinels start their epochs again, so an empty master can pass the epoch check.
                Outcome::Full { .. } | Outcome::Send(_) if self.master_lacks_group_id => {
                    Outcome::Failed(Fault::OtherGroup("it has not received this group's id".to_owned()))
                }
                outcome => outcome,
            },
            Step::ChannelAuth => match error {
                Some(why) => Outcome::Failed(Fault::Auth(describe_auth_error(why))),
                None => self.channel_options(),
            },
            Step::ChannelOptions | Step::ChannelSync | Step::ChannelId | Step::ChannelPsync => match error {
                Some(why) => Outcome::Failed(Fault::Psync(why.to_owned())),
                None => self
                    .continue_channel(&text)
                    .unwrap_or_else(|| Outcome::Failed(Fault::Unintelligible(text.to_string()))),
            },
        }
    }

    /// The first command for the second connection, if this reply to PSYNC asks for one.
    fn open_channel(&mut self, reply: &str) -> Option<Outcome> {
        let (word, id) = reply.split_once(' ').unwrap_or((reply, ""));
        if *self.channel_protocols.iter().find(|protocol| protocol.reply() == word)?
            == ChannelProtocol::RdbChannel
        {
            self.main_client_id = Some(id.parse().ok()?);
        }
        self.step = Step::ChannelAuth;
        Some(self.credentials().unwrap_or_else(|| self.channel_options()))
    }

    fn channel_options(&mut self) -> Outcome {
        self.step = Step::ChannelOptions;
        let (port, id) = (self.terms.announce_port.to_string(), self.main_client_id.map(|id| id.to_string()));
        let mut command =
            vec!["REPLCONF", "capa", "eof", "rdb-only", "1", "rdb-channel", "1", "listening-port", &port];
        command.extend(id.as_deref().map_or(["version", VALKEY_VERSION], |id| ["main-ch-client-id", id]));
        command.extend(self.terms.announce_ip.iter().flat_map(|ip| ["ip-address", ip]));
        send_command(&command)
    }

    /// `None` if the reply is malformed.
    fn continue_channel(&mut self, reply: &str) -> Option<Outcome> {
        let is_redis = self.main_client_id.is_some();
        match self.step {
            Step::ChannelOptions => {
                self.step = Step::ChannelSync;
                Some(if is_redis { send_command(&["PSYNC", "?", "-1"]) } else { send_command(&["SYNC"]) })
            }
            Step::ChannelSync if is_redis => {
                Some(psync_answer(reply)).filter(|outcome| matches!(outcome, Outcome::Full { .. }))
            }
            Step::ChannelSync => {
                // The snapshot names the selected database too.
                let words = Vec::from_iter(reply.strip_prefix("$ENDOFF:")?.split(' '));
                let [offset, replid, _db, id] = words[..] else { return None };
                self.snapshot_position = Some((ReplId::parse(replid)?, offset.parse().ok()?));
                self.step = Step::ChannelId;
                Some(send_command(&["REPLCONF", "set-rdb-client-id", id]))
            }
            Step::ChannelId => {
                self.step = Step::ChannelPsync;
                let (replid, offset) = self.snapshot_position.as_ref()?;
                Some(send_command(&["PSYNC", replid.as_str(), &offset.checked_add(1)?.to_string()]))
            }
            _ => {
                let Outcome::Continue { replid: newer } = psync_answer(reply) else { return None };
                let (replid, offset) = self.snapshot_position.take()?;
                Some(Outcome::Full { replid: newer.unwrap_or(replid), offset })
            }
        }
    }

    fn auth(&mut self) -> Outcome {
        self.step = Step::Auth;
        self.credentials().unwrap_or_else(|| self.port())
    }

    fn credentials(&self) -> Option<Outcome> {
        let password = self.terms.password.as_ref()?;
        Some(Outcome::Send(auth_command("AUTH", self.terms.user.as_deref(), password.expose())))
    }

    fn port(&mut self) -> Outcome {
        self.step = Step::Port;
        send_command(&["REPLCONF", "listening-port", &self.terms.announce_port.to_string()])
    }

    fn ip(&mut self) -> Outcome {
        self.step = Step::Ip;
        match &self.terms.announce_ip {
            Some(ip) => send_command(&["REPLCONF", "ip-address", ip]),
            None => self.capabilities(),
        }
    }

    fn capabilities(&mut self) -> Outcome {
        self.step = Step::Capabilities;
        let node = self.cluster_node_id.as_ref().map(|id| format!("{CLUSTER_NODE_CAPABILITY}{id}"));
        let rdb = format!("{RDB_VERSION_CAPABILITY}{}", crate::data::rdb::VERSION_READ_MAX);
        let mut command = vec!["REPLCONF", "capa", "eof", "capa", "psync2", "capa", &rdb];
        command.extend(["capa", super::restore_marker::CAPABILITY, "capa", super::records::CAPABILITY]);
        command.extend(["capa", super::records::READS_CAPABILITY]);
        command.extend(node.iter().flat_map(|node| ["capa", node]));
        command.extend(self.channel_protocols.iter().flat_map(|protocol| ["capa", protocol.capability()]));
        send_command(&command)
    }

    fn group(&mut self) -> Outcome {
        let Some(Membership { group, run_id }) = &self.membership else { return self.epoch() };
        self.step = Step::Group;
        let mut command = vec!["REPLCONF", "vedette-group", &group.name, "vedette-run-id", run_id.as_str()];
        if let Some(id) = &group.id {
            command.extend(["vedette-group-id", id.as_str()]);
        }
        send_command(&command)
    }

    /// Describes the conflict if the reply shows that the master is in another group. Errors other than
    /// WRONGGROUP come from a stock server, whose group cannot be checked.
    fn group_conflict(&self, reply: &str) -> Option<String> {
        if let Some(why) = reply.strip_prefix("-WRONGGROUP") {
            return Some(format!("WRONGGROUP{why}"));
        }
        let (own, theirs) = (&self.membership.as_ref()?.group, GroupIdentity::from_reply(reply)?);
        own.conflicts_with(&theirs).then(|| format!("it is in {theirs}, and this server is in {own}"))
    }

    fn epoch(&mut self) -> Outcome {
        self.step = Step::Epoch;
        send_command(&["REPLCONF", "vedette-epoch", &self.terms.epoch.to_string()])
    }

    fn presence_or_psync(&mut self) -> Outcome {
        let Some(group) = &self.terms.presence_in else { return self.psync(self.master_epoch) };
        self.step = Step::Presence;
        send_command(&["REPLCONF", "vedette-awaits", group])
    }

    /// A supervised replica never syncs from a master of an older epoch (guarantee P4). Otherwise a master
    /// that lost its data directory would wipe the remaining copies.
    fn psync(&mut self, shown: Option<Epoch>) -> Outcome {
        let own = self.terms.epoch;
        if own > 0 && !self.terms.stock_master && shown.is_none_or(|epoch| epoch < own) {
            return Outcome::Failed(Fault::Epoch { shown, own });
        }
        if std::mem::take(&mut self.asks_for_fork)
            && self.is_master_bundled
            && let Some((replid, _)) = &self.terms.position
        {
            self.step = Step::Fork;
            return send_command(&["REPLCONF", FORK_OPTION, replid.as_str()]);
        }
        self.step = Step::Psync;
        match &self.terms.position {
            Some((replid, offset)) if self.terms.hands_over => {
                send_command(&["PSYNC", replid.as_str(), &(offset + 1).to_string(), "FAILOVER"])
            }
            Some((replid, offset)) => send_command(&["PSYNC", replid.as_str(), &(offset + 1).to_string()]),
            None => send_command(&["PSYNC", "?", "-1"]),
        }
    }
}

/// Describes an AUTH failure by its error code only. A server without AUTH echoes the arguments, including
/// the password, and this text is logged.
pub(crate) fn describe_auth_error(why: &str) -> String {
    if RedisError::of(why) == RedisError::NoPasswordSet {
        return "it has no password; remove masterauth here or set requirepass there".to_owned();
    }
    let name: String = why.chars().take_while(char::is_ascii_uppercase).take(32).collect();
    format!("it answered with the error {name}")
}

fn psync_answer(text: &str) -> Outcome {
    let mut parts = text.split_ascii_whitespace();
    match parts.next() {
        Some("+FULLRESYNC") => {
            let replid = parts.next().and_then(ReplId::parse);
            let offset = parts.next().and_then(|offset| offset.parse().ok());
            match (replid, offset) {
                (Some(replid), Some(offset)) => Outcome::Full { replid, offset },
                _ => Outcome::Failed(Fault::Unintelligible(text.to_owned())),
            }
        }
        Some("+CONTINUE") => match parts.next().map(ReplId::parse) {
            Some(None) => Outcome::Failed(Fault::Unintelligible(text.to_owned())),
            Some(replid) => Outcome::Continue { replid },
            None => Outcome::Continue { replid: None },
        },
        _ => match text.strip_prefix('-') {
            Some(why) => Outcome::Failed(Fault::Psync(why.to_owned())),
            None => Outcome::Failed(Fault::Unintelligible(text.to_owned())),
        },
    }
}

fn send_command(args: &[&str]) -> Outcome {
    Outcome::Send(args.iter().map(|word| word.as_bytes().to_vec()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn terms(epoch: Epoch) -> HandshakeParams {
        HandshakeParams {
            master: Address::new("127.0.0.1", 6379),
            source: None,
            user: None,
            password: Some(Secret::new("secret".into())),
            announce_ip: None,
            announce_port: 6380,
            epoch,
            stock_master: false,
            presence_in: None,
            is_brief: false,
            hands_over: false,
            position: Some((ReplId::parse("abc").unwrap(), 41)),
        }
    }

    /// Runs a handshake against scripted replies. Returns the commands sent and the outcome.
    fn run(terms: HandshakeParams, answers: &[&str]) -> (Vec<String>, Outcome) {
        let mut handshake = Handshake::new(terms, HandshakeOptions::default());
        let mut sent = Vec::new();
        let mut outcome = handshake.start();
        let mut answers = answers.iter();
        while let Outcome::Send(args) = &outcome {
            sent.push(String::from_utf8(args.join(&b' ')).unwrap());
            let Some(answer) = answers.next() else { break };
            outcome = handshake.answer(answer.as_bytes());
        }
        (sent, outcome)
    }

    #[test]
    fn auth_error_never_contains_the_password() {
        for answer in [
            "-WRONGPASS invalid username-password pair or user is disabled.",
            "-ERR unknown command 'AUTH', with args beginning with: 'secret'",
            "-secret",
        ] {
            let (sent, outcome) = run(terms(0), &["-NOAUTH Authentication required.", answer]);
            assert_eq!(sent[1], "AUTH secret");
            let Outcome::Failed(fault) = outcome else { panic!("{outcome:?}") };
            assert!(!fault.to_string().contains("secret"), "{fault}");
        }
        assert!(describe_auth_error("WRONGPASS x").contains("WRONGPASS"));
        assert!(!format!("{:?}", Handshake::new(terms(0), HandshakeOptions::default())).contains("secret"));
    }

    #[test]
    fn handshake_ends_in_partial_resync() {
        let (sent, outcome) = run(
            terms(0),
            &[
                "-NOAUTH Authentication required.",
                "+OK",
                "+OK",
                "+OK",
                "-ERR Unrecognized",
                "-ERR no",
                "+CONTINUE",
            ],
        );
        assert_eq!(sent[1], "AUTH secret");
        assert_eq!(sent[2], "REPLCONF listening-port 6380");
        assert_eq!(sent.last().unwrap(), "PSYNC abc 42");
        assert_eq!(outcome, Outcome::Continue { replid: None });
    }

    #[test]
    fn supervised_replica_refuses_an_older_epoch() {
        let answers = |epoch| ["+PONG", "+OK", "+OK", "+OK", "+OK", epoch, "+FULLRESYNC abc 7"];
        let (sent, outcome) = run(terms(4), &answers(":3"));
        assert_eq!(outcome, Outcome::Failed(Fault::Epoch { shown: Some(3), own: 4 }));
        assert!(!sent.iter().any(|args| args.starts_with("PSYNC")));
        let (_, outcome) = run(terms(4), &answers("-ERR Unrecognized REPLCONF option: vedette-epoch"));
        assert_eq!(outcome, Outcome::Failed(Fault::Epoch { shown: None, own: 4 }));
        let (_, outcome) = run(terms(4), &answers(":4"));
        assert_eq!(outcome, Outcome::Full { replid: ReplId::parse("abc").unwrap(), offset: 7 });
        let stock = HandshakeParams { stock_master: true, ..terms(4) };
        let (_, outcome) = run(stock, &answers("-ERR Unrecognized"));
        assert!(matches!(outcome, Outcome::Full { .. }));
    }

    #[test]
    fn server_awaiting_a_role_is_listed_without_syncing() {
        let waits = || HandshakeParams { presence_in: Some("orders".into()), ..terms(4) };
        let (sent, outcome) = run(waits(), &["+PONG", "+OK", "+OK", "+OK", "+OK", ":2", "+OK"]);
        assert_eq!(sent.last().unwrap(), "REPLCONF vedette-awaits orders");
        assert_eq!(outcome, Outcome::Listed);
        let stock = "-ERR Unrecognized REPLCONF option: vedette-awaits";
        let (_, outcome) = run(waits(), &["+PONG", "+OK", "+OK", "+OK", "+OK", ":2", stock]);
        assert_eq!(outcome, Outcome::Failed(Fault::Presence(stock[1..].into())));
    }

    #[test]
    fn malformed_replies_fail_the_handshake() {
        for bad in ["+FULLRESYNC", "+FULLRESYNC x y", "what", ""] {
            let (_, outcome) = run(terms(0), &["+PONG", "+OK", "+OK", "+OK", "+OK", ":0", bad]);
            assert!(matches!(outcome, Outcome::Failed(_)), "{bad}");
        }
    }
}
