//! Connects the ACL to the data server: the command table, blocked clients and the ACL file. `admit` checks
//! each request.

use crate::commands::CommandError;
use crate::resp::command::Command;
use crate::server::Server;
use crate::session::acl::{Order, catalogue};
use crate::session::{PortCallbacks, SessionId};
use bytes::Bytes;

/// Looks up a command for callbacks that have no `Server`.
fn find(name: &[u8]) -> Option<&'static Command> {
    catalogue::command(catalogue::of_request(&[name])?).filter(|command| !command.spec.name.contains('|'))
}

pub(crate) fn port_callbacks() -> PortCallbacks {
    PortCallbacks {
        knows: Some(|name| find(name.as_bytes()).is_some()),
        keys: Some(|argv| match find(argv.first().copied().unwrap_or_default()) {
            Some(command) if command.spec.arity.accepts(argv.len()) => {
                Ok(command.key_positions(argv).collect())
            }
            Some(command) => Err(CommandError::Arity(command.spec.name.to_owned()).to_string()),
            None => Ok(Vec::new()),
        }),
        entropy: None,
    }
}

impl Server {
    /// After an ACL change, fails the blocked clients that may no longer access their keys, before they are
    /// served.
    pub(crate) fn end_forbidden_waits(&mut self) {
        let version = self.cx.hub.auth.acl.version();
        if std::mem::replace(&mut self.blocking.allowed_at, version) == version {
            return;
        }
        let refusal = |(id, argv): (SessionId, &[Box<[u8]>])| {
            let argv: Vec<&[u8]> = argv.iter().map(|word| &**word).collect();
            let session = self.cx.hub.session(id)?;
            let user = self.cx.hub.auth.acl.user(&session.user)?;
            let keys = self.cx.table.command(argv[0])?.key_positions(&argv);
            let denied =
                user.check(catalogue::of_request(&argv), &argv, keys, self.cx.hub.db_context(session))?;
            Some((id, self.cx.hub.permission_error(session, Some(denied), &argv)))
        };
        let refusals: Vec<(SessionId, String)> = self.blocking.asked().filter_map(refusal).collect();
        for (id, refusal) in refusals {
            self.end_wait(id, Some(&refusal));
        }
    }

    /// Sets the entropy source for ACL GENPASS.
    pub fn set_entropy(&mut self, fill: fn(&mut [u8]) -> bool) {
        self.cx.hub.settings.port.entropy = Some(fill);
    }

    /// Defines the initial users from `user` directives.
    pub fn define_users<'a>(&mut self, lines: impl IntoIterator<Item = &'a str>) -> Result<(), String> {
        self.cx.hub.auth.acl.define(lines)
    }

    pub fn load_users(&mut self, text: &str, file: &str) -> Result<(), String> {
        self.cx.hub.auth.acl.has_file = true;
        self.cx.hub.auth.acl.load(text, file)
    }

    /// Completes an ACL LOAD or ACL SAVE after the I/O layer has accessed the file.
    pub fn acl_file_done(&mut self, session: SessionId, order: &Order, result: Result<String, String>) {
        let reply = match self.cx.hub.acl_file_done(order, result) {
            Ok(()) => Bytes::from_static(b"+OK\r\n"),
            Err(reason) => Bytes::from(format!("-{}\r\n", reason.replace(['\r', '\n'], " "))),
        };
        self.respond(session, reply);
    }
}
