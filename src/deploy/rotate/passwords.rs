//! The steps of a password rotation. `secrets/NAME.pass` is the password in use, and the last line of
//! `secrets/NAME.extra` is the new one.

use super::fleet::{Daemon, Kind};
use super::{Context, Outcome, host, logins};
use crate::base::config::Secret;
use crate::base::model::rotation::fingerprint;
use crate::base::session::acl::User;
use crate::client::Failure;
use crate::client::progress::warn;
use crate::deploy::secret::read_password;
use std::collections::BTreeSet;
use std::path::PathBuf;

const PASSWORDS_MAX: usize = 7;

#[derive(clap::Subcommand, Debug)]
pub(super) enum Step {
    /// Step 1: accept a new password as well as the current one
    Add {
        /// File with the new password, the same on every host
        file: PathBuf,
    },
    /// Step 2: log in with the new password
    Use,
    /// Step 3: stop accepting the old password
    Finish,
}

struct Rotation<'a> {
    context: &'a Context,
    /// The daemons that this password protects.
    kind: Kind,
    /// `data` or `sentinel`.
    name: &'static str,
    current: Secret,
    extra: Vec<Secret>,
    /// The users other than `default` as which this host's daemons log in with the password.
    named_users: BTreeSet<String>,
}

pub(super) fn run(context: &Context, kind: Kind, step: &Step) -> Result<Outcome, Failure> {
    let name = if kind == Kind::Server { "data" } else { "sentinel" };
    let current = read_password(&context.host.path(&format!("secrets/{name}.pass")))?;
    let extra = context.host.read(&format!("secrets/{name}.extra"))?;
    let extra = extra.lines().filter_map(Secret::from_file_text).collect();
    let named_users = match kind {
        Kind::Server => logins::users_of_data_password(&context.host)?,
        Kind::Sentinel => BTreeSet::new(),
    };
    let rotation = Rotation { context, kind, name, current, extra, named_users };
    match step {
        Step::Add { file } => rotation.add(read_password(file)?),
        Step::Use => rotation.switch(),
        Step::Finish => rotation.finish(),
    }
}

impl Rotation<'_> {
    fn add(&self, new: Secret) -> Result<Outcome, Failure> {
        let mut accepted: Vec<&Secret> = Vec::new();
        for password in self.extra.iter().chain([&self.current]) {
            if *password != new && !accepted.contains(&password) {
                accepted.push(password);
            }
        }
        if accepted.is_empty() {
            return Err(Failure::usage(format!("that is already the {} password", self.name)));
        }
        accepted.push(&new);
        if accepted.len() > PASSWORDS_MAX {
            return Err(Failure::usage(format!(
                "at most {PASSWORDS_MAX} passwords can be accepted at once; complete the running rotation first"
            )));
        }
        self.write("extra", &accepted)?;
        for user in &self.named_users {
            warn(&format!(
                "this host also logs in as {user} with the data password; before the next step, give that user the \
                 new one with `ACL SETUSER {user} >PASSWORD`"
            ));
        }
        Ok(Outcome::new(
            format!("This host now also accepts the new {} password ({}).", self.name, fingerprint_of(&new)),
            format!("After this step on every host: {}", self.command("use")),
        ))
    }

    fn switch(&self) -> Result<Outcome, Failure> {
        let new = self.extra.last().ok_or_else(|| {
            Failure::usage(format!("this host has no new password; first run: {}", self.command("add FILE")))
        })?;
        let wanted = fingerprint_of(new);
        let daemons =
            self.require(&format!("every {} accepts the new password ({wanted})", self.kind), |daemon| {
                let mut accepted = daemon.info.passwords.iter().chain(&daemon.info.extra_passwords);
                if daemon.kind == self.kind && !accepted.any(|known| *known == wanted) {
                    return Some(format!("does not; on its host, run: {}", self.command("add FILE")));
                }
                // A server where the login does not work now belongs to a group that does not use it.
                let loses_login = |user: &User| {
                    user.accepts(&self.current.expose_bytes()) && !user.accepts(&new.expose_bytes())
                };
                let name = self.named_users_on(daemon).into_iter().find(loses_login)?.name;
                Some(format!(
                    "does not for the user {name}, as which this host logs in; send it `ACL SETUSER {name} >PASSWORD`"
                ))
            })?;
        // A changed `requirepass-file` replaces all passwords of the user, so its clients get no time to switch.
        let changing = daemons.iter().filter(|daemon| daemon.kind == self.kind).map(|daemon| &daemon.info);
        let lost = changing
            .filter(|info| info.extra_passwords.contains(&wanted) && !info.passwords.contains(&wanted))
            .flat_map(|info| {
                info.passwords.iter().filter(|password| !info.extra_passwords.contains(password))
            });
        for password in BTreeSet::from_iter(lost) {
            warn(&format!(
                "the user default also has the password {password}, which this step removes; if clients still use it, \
                 add it again with `ACL SETUSER default >PASSWORD` after this step on every host"
            ));
        }
        self.write("pass", &[new])?;
        Ok(Outcome::new(
            format!(
                "This host now uses the new {} password ({wanted}) and still accepts the old one.",
                self.name
            ),
            format!("After this step on every host and in every application: {}", self.command("finish")),
        ))
    }

    fn finish(&self) -> Result<Outcome, Failure> {
        if self.extra.last().is_some_and(|new| *new != self.current) {
            return Err(Failure::usage(format!(
                "this host still uses the old password; first run: {}",
                self.command("use")
            )));
        }
        let wanted = fingerprint_of(&self.current);
        let daemons = self.require(&format!("every daemon uses the new password ({wanted})"), |daemon| {
            let command = self.command("use");
            if daemon.kind == self.kind && !daemon.info.passwords.contains(&wanted) {
                return Some(format!("has another password; on its host, run: {command}"));
            }
            let is_old =
                |password: &&String| **password != wanted && daemon.info.extra_passwords.contains(password);
            if daemon.kind == self.kind
                && let Some(old) = daemon.info.passwords.iter().find(is_old)
            {
                return Some(format!(
                    "would still accept the old password ({old}), because an ACL rule lists it; remove it \
                     with `ACL SETUSER default <PASSWORD`, and from the files"
                ));
            }
            let has_old_login = daemon.info.login_passwords.iter().any(|login| *login != wanted);
            (self.kind == Kind::Server && has_old_login).then(|| {
                let stored = match daemon.kind {
                    Kind::Sentinel => " (a password stored with `vedette config set` must be set again)",
                    Kind::Server => "",
                };
                format!("logs in with another password; on its host, run: {command}{stored}")
            })
        })?;
        let has_old = |user: &User| {
            self.extra.iter().any(|old| *old != self.current && user.lists_password(&old.expose_bytes()))
        };
        let users = daemons.iter().flat_map(|daemon| self.named_users_on(daemon));
        for name in BTreeSet::from_iter(users.filter(has_old).map(|user| user.name)) {
            warn(&format!(
                "the user {name} keeps the old password; remove it with `ACL SETUSER {name} <PASSWORD`, and from the \
                 files"
            ));
        }
        self.write("extra", &[])?;
        Ok(Outcome::new(
            format!("Within 2 s, this host accepts only the new {} password ({wanted}).", self.name),
            "After this step on every host, the rotation is complete.",
        ))
    }

    fn named_users_on(&self, daemon: &Daemon) -> Vec<User> {
        if daemon.kind != Kind::Server || self.named_users.is_empty() {
            return Vec::new();
        }
        let users = logins::listed_users(&mut self.context.fleet.connect(Kind::Server, &daemon.address));
        users.into_values().filter(|user| self.named_users.contains(&user.name)).collect()
    }

    fn require(
        &self,
        condition: &str,
        objection: impl Fn(&Daemon) -> Option<String>,
    ) -> Result<Vec<Daemon>, Failure> {
        self.context.require(&self.context.fleet, condition, objection)
    }

    fn write(&self, extension: &str, passwords: &[&Secret]) -> Result<(), Failure> {
        let text: String = passwords.iter().flat_map(|password| [password.expose(), "\n"]).collect();
        self.context.host.write(&format!("secrets/{}.{extension}", self.name), &text)
    }

    fn command(&self, step: &str) -> String {
        let words = format!("{}-password {step}", self.name);
        self.context.command(&Vec::from_iter(words.split(' ')))
    }
}

/// The data passwords of this host. Steps that do not change them also work without these files.
pub(super) fn data_fingerprints(host: &host::Host) -> Vec<String> {
    ["secrets/data.pass", "secrets/data.extra"].map(|file| fingerprints_in(host, file)).concat()
}

pub(super) fn fingerprints_in(host: &host::Host, file: &str) -> Vec<String> {
    let text = host.read(file).unwrap_or_default();
    let passwords = text.lines().filter_map(Secret::from_file_text);
    passwords.map(|password| fingerprint_of(&password)).collect()
}

fn fingerprint_of(password: &Secret) -> String {
    fingerprint(&password.expose_bytes())
}
