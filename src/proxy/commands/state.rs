//! The login and the settings that a server has acknowledged for a client, and the commands that restore them.

use super::has_keyword;
use crate::base::resp::{Protocol, encode};
use crate::base::stdx::number::parse_i64;
use crate::proxy::framing::is_error;
use std::fmt;

#[derive(Clone, PartialEq)]
struct Login {
    /// `None` for the form of AUTH without a user.
    user: Option<Box<[u8]>>,
    password: Box<[u8]>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ConnectionState {
    login: Option<Login>,
    protocol: Protocol,
    db: i64,
    name: Box<[u8]>,
    /// HELLO needs no ACL right, so it sets the name unless the current user has run CLIENT SETNAME.
    may_set_name: bool,
    lib_name: Option<Box<[u8]>>,
    lib_version: Option<Box<[u8]>>,
    no_evict: bool,
    no_touch: bool,
    skips_commit: bool,
}

/// The numbers of the commands that restore a state, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SettingCounts {
    pub(crate) required: usize,
    /// The names of the client and its library. No request depends on them, so these commands may fail.
    pub(crate) labels: usize,
}

impl SettingCounts {
    pub(crate) fn is_empty(self) -> bool {
        self.required + self.labels == 0
    }
}

impl ConnectionState {
    pub(crate) fn protocol(&self) -> Protocol {
        self.protocol
    }

    pub(crate) fn user(&self) -> &[u8] {
        self.login.as_ref().and_then(|login| login.user.as_deref()).unwrap_or(b"default")
    }

    pub(crate) fn logged_in_user(&self) -> Option<&[u8]> {
        self.has_login().then(|| self.user())
    }

    pub(crate) fn has_login(&self) -> bool {
        self.login.is_some()
    }

    /// Whether the client has sent DURABILITY ASYNC.
    pub(crate) fn skips_commit(&self) -> bool {
        self.skips_commit
    }

    /// Applies a request if its reply says that it ran. Returns whether the state has changed.
    pub(crate) fn record(&mut self, argv: &[&[u8]], reply: &[u8]) -> bool {
        if is_error(reply) || reply == b"+QUEUED\r\n" {
            return false;
        }
        let before = self.clone();
        let is = |name| has_keyword(argv, 0, name);
        match *argv {
            [_, password] if is("auth") => self.log_in(None, password),
            [_, user, password] if is("auth") => self.log_in(Some(user), password),
            [_, version, ref options @ ..] if is("hello") => self.record_hello(version, options),
            [_, db] if is("select") => self.db = parse_i64(db).unwrap_or(self.db),
            [_, _] if is("durability") => self.skips_commit = has_keyword(argv, 1, "async"),
            [_, ref args @ ..] if is("client") => self.record_client(args),
            [_] if is("reset") => {
                self.log_in(None, b"");
                let (lib_name, lib_version) = (self.lib_name.take(), self.lib_version.take());
                *self = ConnectionState { lib_name, lib_version, ..Self::default() };
            }
            _ => {}
        }
        *self != before
    }

    /// Appends the commands that restore the login and the protocol, and returns their number.
    pub(crate) fn write_login(&self, out: &mut Vec<u8>) -> usize {
        self.write_login_changes(&Self::default(), out)
    }

    /// Appends the commands that restore everything else, and returns their number.
    pub(crate) fn write_settings(&self, out: &mut Vec<u8>) -> SettingCounts {
        self.write_setting_changes(&Self::default(), out)
    }

    /// Appends the commands that update a connection in the state `from`, and returns their number.
    pub(crate) fn write_changes(&self, from: &ConnectionState, out: &mut Vec<u8>) -> SettingCounts {
        let (logins, settings) = if from.login.is_some() && self.login.is_none() {
            encode::command(out, &["RESET"]);
            (1 + self.write_login(out), self.write_settings(out))
        } else {
            (self.write_login_changes(from, out), self.write_setting_changes(from, out))
        };
        SettingCounts { required: logins + settings.required, ..settings }
    }

    fn log_in(&mut self, user: Option<&[u8]>, password: &[u8]) {
        if user.unwrap_or(b"default") != self.user() {
            // The new user may lack the right to CLIENT, and each attempt would add to the ACL log.
            (self.may_set_name, self.lib_name, self.lib_version) = (false, None, None);
        }
        self.login = Some(Login { user: user.map(Box::from), password: password.into() });
    }

    fn record_hello(&mut self, version: &[u8], mut options: &[&[u8]]) {
        self.protocol = if version == b"3" { Protocol::Resp3 } else { Protocol::Resp2 };
        loop {
            options = match options {
                [_, user, password, rest @ ..] if has_keyword(options, 0, "auth") => {
                    self.log_in(Some(user), password);
                    rest
                }
                [_, name, rest @ ..] if has_keyword(options, 0, "setname") => {
                    self.name = Box::from(*name);
                    rest
                }
                _ => return,
            };
        }
    }

    fn record_client(&mut self, args: &[&[u8]]) {
        let is = |index, keyword| has_keyword(args, index, keyword);
        match *args {
            [_, name] if is(0, "setname") => (self.name, self.may_set_name) = (name.into(), true),
            [_, _] if is(0, "no-evict") => self.no_evict = is(1, "on"),
            [_, _] if is(0, "no-touch") => self.no_touch = is(1, "on"),
            [_, _, value] if is(0, "setinfo") && is(1, "lib-name") => self.lib_name = Some(value.into()),
            [_, _, value] if is(0, "setinfo") && is(1, "lib-ver") => self.lib_version = Some(value.into()),
            _ => {}
        }
    }

    fn write_login_changes(&self, from: &ConnectionState, out: &mut Vec<u8>) -> usize {
        let mut commands = Commands { out, count: 0 };
        match &self.login {
            _ if self.login == from.login => {}
            Some(Login { user: Some(user), password }) => commands.push(&[b"AUTH", user, password]),
            Some(Login { user: None, password }) => commands.push(&[b"AUTH", password]),
            None => {}
        }
        if self.protocol != from.protocol {
            commands.push(&[b"HELLO", self.version()]);
        }
        commands.count
    }

    fn write_setting_changes(&self, from: &ConnectionState, out: &mut Vec<u8>) -> SettingCounts {
        let mut commands = Commands { out, count: 0 };
        let on_off = |is_on: bool| if is_on { &b"ON"[..] } else { b"OFF" };
        if self.db != from.db {
            commands.push(&[b"SELECT", self.db.to_string().as_bytes()]);
        }
        if self.no_evict != from.no_evict {
            commands.push(&[b"CLIENT", b"NO-EVICT", on_off(self.no_evict)]);
        }
        if self.no_touch != from.no_touch {
            commands.push(&[b"CLIENT", b"NO-TOUCH", on_off(self.no_touch)]);
        }
        if self.skips_commit != from.skips_commit {
            commands.push(&[b"DURABILITY", if self.skips_commit { b"ASYNC" } else { b"DEFAULT" }]);
        }
        let required = commands.count;
        if self.name != from.name {
            match self.may_set_name {
                true => commands.push(&[b"CLIENT", b"SETNAME", &self.name]),
                false => commands.push(&[b"HELLO", self.version(), b"SETNAME", &self.name]),
            }
        }
        if let Some(name) = self.lib_name.as_ref().filter(|_| self.lib_name != from.lib_name) {
            commands.push(&[b"CLIENT", b"SETINFO", b"LIB-NAME", name]);
        }
        if let Some(version) = self.lib_version.as_ref().filter(|_| self.lib_version != from.lib_version) {
            commands.push(&[b"CLIENT", b"SETINFO", b"LIB-VER", version]);
        }
        SettingCounts { required, labels: commands.count - required }
    }

    fn version(&self) -> &'static [u8] {
        if self.protocol == Protocol::Resp3 { b"3" } else { b"2" }
    }
}

struct Commands<'a> {
    out: &'a mut Vec<u8>,
    count: usize,
}

impl Commands<'_> {
    fn push(&mut self, argv: &[&[u8]]) {
        encode::command(self.out, argv);
        self.count += 1;
    }
}
