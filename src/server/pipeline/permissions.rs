//! ACL enforcement for the data server: checks a request's command, keys and channels, and connects the ACL
//! file to the I/O layer.

use super::key_spec;
use super::table::{CommandId, Table};
use crate::commands::CommandError;
use crate::server::Server;
use crate::session::acl::{Denied, Order, catalogue};
use crate::session::{PortCallbacks, Session, SessionId};
use crate::stdx::time::Now;
use bytes::Bytes;
use std::sync::OnceLock;

/// A shared command table for callbacks that have no `Server`.
fn table() -> &'static Table {
    static TABLE: OnceLock<Table> = OnceLock::new();
    TABLE.get_or_init(Table::new)
}

pub(crate) fn facts() -> PortCallbacks {
    PortCallbacks {
        knows: Some(|name| table().find(name.as_bytes()).is_some()),
        keys: Some(|argv| match table().spec_of(argv.first().copied().unwrap_or_default()) {
            Some(spec) if spec.arity.accepts(argv.len()) => Ok(key_spec::positions(spec, argv)),
            Some(spec) => Err(CommandError::Arity(spec.name.to_owned()).to_string()),
            None => Ok(Vec::new()),
        }),
        entropy: None,
    }
}

pub(crate) fn is_sort(name: &str) -> bool {
    matches!(name, "sort" | "sort_ro")
}

impl Server {
    /// Returns the ACL error if the session's user may not run this request.
    pub(crate) fn acl_refusal(
        &mut self,
        session: &mut Session,
        now: Now,
        id: CommandId,
        argv: &[&[u8]],
    ) -> Option<CommandError> {
        let spec = self.table.entry(id).spec;
        let positions = || key_spec::positions(&spec, argv);
        let mut refusal = self.hub.refuses(session, now, argv, positions);
        if refusal.is_none() && session.multi.is_none() && is_sort(spec.name) {
            refusal = self.hub.refuses_sort(session, argv, positions);
        }
        refusal.map(CommandError::Text)
    }

    /// Rechecks a queued command at EXEC, because the rules may have changed since it was queued.
    pub(crate) fn queued_acl_refusal(
        &mut self,
        session: &mut Session,
        now: Now,
        id: CommandId,
        argv: &[&[u8]],
    ) -> Option<CommandError> {
        let spec = self.table.entry(id).spec;
        let positions = || key_spec::positions(&spec, argv);
        session.in_exec = true;
        let denied = self.hub.denies(session, now, argv, positions);
        session.in_exec = false;
        let Some(denied) = denied else {
            let refusal =
                is_sort(spec.name).then(|| self.hub.refuses_sort(session, argv, positions)).flatten();
            return refusal.map(CommandError::Text);
        };
        let reason = match denied {
            None => "the user of this connection does not exist any more",
            Some(Denied::Command) => "no permission to execute the command or subcommand",
            Some(Denied::Key(_)) => "no permission to touch the specified keys",
            Some(Denied::Channel(_)) => "no permission to access one of the channels used as arguments",
        };
        Some(CommandError::Text(format!(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is no longer allowed for the following reason: {reason}"
        )))
    }

    /// After an ACL change, fails the blocked clients that may no longer access their keys, before they are
    /// served.
    pub(crate) fn end_forbidden_waits(&mut self) {
        let version = self.hub.auth.acl.version();
        if std::mem::replace(&mut self.blocking.allowed_at, version) == version {
            return;
        }
        let refusal = |(id, argv): (SessionId, &[Box<[u8]>])| {
            let argv: Vec<&[u8]> = argv.iter().map(|word| &**word).collect();
            let user = self.hub.auth.acl.user(&self.hub.session(id)?.user)?;
            let keys = key_spec::positions(table().spec_of(argv[0])?, &argv);
            let denied = user.denies(catalogue::of_request(&argv), &argv, &keys)?;
            Some((id, denied.refusal(&argv)))
        };
        let refusals: Vec<(SessionId, String)> = self.blocking.asked().filter_map(refusal).collect();
        for (id, refusal) in refusals {
            self.end_wait(id, Some(&refusal));
        }
    }

    /// Sets the entropy source for ACL GENPASS.
    pub fn set_entropy(&mut self, fill: fn(&mut [u8]) -> bool) {
        self.hub.settings.port.entropy = Some(fill);
    }

    /// Defines the initial users from `user` directives.
    pub fn define_users<'a>(&mut self, lines: impl IntoIterator<Item = &'a str>) -> Result<(), String> {
        self.hub.auth.acl.define(lines)
    }

    pub fn load_users(&mut self, text: &str, file: &str) -> Result<(), String> {
        self.hub.auth.acl.has_file = true;
        self.hub.auth.acl.load(text, file)
    }

    /// Completes an ACL LOAD or ACL SAVE after the I/O layer has accessed the file.
    pub fn acl_file_done(&mut self, session: SessionId, order: &Order, result: Result<String, String>) {
        let reply = match self.hub.acl_file_done(order, result) {
            Ok(()) => Bytes::from_static(b"+OK\r\n"),
            Err(reason) => Bytes::from(format!("-{}\r\n", reason.replace(['\r', '\n'], " "))),
        };
        self.respond(session, reply);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::acl::catalogue;

    #[test]
    fn every_command_is_in_the_catalogue() {
        let missing: Vec<&str> = table()
            .iter()
            .map(|entry| entry.spec.name)
            .filter(|name| catalogue::find(name).is_none())
            .collect();
        assert!(missing.is_empty(), "without categories: {missing:?}");
    }
}
