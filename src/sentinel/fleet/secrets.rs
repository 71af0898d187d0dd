//! Passwords that operators set at run time: encrypts them in commands before they leave this process, and
//! resolves the credentials for connecting to other sentinels.

use super::command::Command;
use super::view::NodeView;
use crate::base::config::hooks;
use crate::base::model::auth::Auth;
use crate::sentinel::ledger::seal;
use crate::sentinel::monitor::credentials::Credentials;

const NO_KEY: &str = "ERR storing a password requires a cluster secret: set cluster-secret-file on every sentinel, or put \
     the password in a file (auth-pass-file of the group, sentinel-pass-file)";
const TOO_LONG: &str = "ERR auth-pass is too long";
/// The vault context for this password. The leading space keeps it distinct from group names.
const SEALED_FOR: &str = " sentinel-pass";

/// Returns the command with its passwords encrypted and its script paths absolute, so that it may leave this
/// process.
pub(crate) fn seal_command(
    node: &NodeView<'_>,
    credentials: &Credentials,
    command: &Command,
) -> Result<Command, &'static str> {
    if let Command::Own { options, .. } = command {
        return node_settings_command(node, credentials, options);
    }
    let Command::Set { name, options } = command else { return Ok(command.clone()) };
    let mut options = options.clone();
    for (option, value) in &mut options {
        if option.ends_with("-script") && hooks::is_explicitly_relative(value) {
            *value = hooks::script_path(node.config.script_dir(), value);
        }
        if option != "auth-pass" || value.is_empty() {
            continue;
        }
        if value.len() > seal::BYTES_MAX {
            return Err(TOO_LONG);
        }
        *value = credentials.seal(name, value).ok_or(NO_KEY)?;
    }
    Ok(Command::Set { name: name.clone(), options })
}

/// Builds the command to forward, with the password encrypted and the resulting address filled in.
fn node_settings_command(
    node: &NodeView<'_>,
    credentials: &Credentials,
    options: &[(String, String)],
) -> Result<Command, &'static str> {
    let mut options = options.to_vec();
    let mut trial = node.ledger.own.get(&node.config.id).cloned().unwrap_or_default();
    for (name, value) in &mut options {
        if name == "sentinel-pass" && !value.is_empty() {
            *value = credentials.seal(SEALED_FOR, value).ok_or(NO_KEY)?;
        }
        trial.set(name, value).ok_or("ERR Invalid value to SENTINEL CONFIG SET")?;
    }
    let moves = options.iter().any(|(name, _)| name == "announce-ip" || name == "announce-port");
    let address = moves.then(|| trial.apply_overrides(node.local.base_address(node.config, node.ledger)));
    Ok(Command::Own { node: node.config.id, options, address })
}

/// The user name for authenticating to other sentinels, and whether a password is set.
pub(crate) fn sentinel_login(node: &NodeView<'_>) -> (String, bool) {
    let own = node.ledger.own.get(&node.config.id);
    let user = own.and_then(|own| own.sentinel_user.clone()).or_else(|| node.config.sentinel_user.clone());
    let password = own.is_some_and(|own| own.sealed_pass.is_some())
        || node.config.sentinel_pass_file.is_some()
        || node.config.inline.sentinel_pass.is_some();
    (user.unwrap_or_default(), password)
}

/// The credentials for connecting to other sentinels as a client. `configured_password` is the password from
/// the configuration file.
pub(crate) fn sentinel_auth(
    node: &NodeView<'_>,
    credentials: &Credentials,
    configured_password: Option<&str>,
) -> Option<Auth> {
    let sealed = node.ledger.own.get(&node.config.id).and_then(|own| own.sealed_pass.as_deref());
    let password = sealed.and_then(|sealed| credentials.open(SEALED_FOR, sealed));
    let password = password.or_else(|| configured_password.map(str::to_owned))?;
    let (user, _) = sentinel_login(node);
    Some(Auth { user: (!user.is_empty()).then_some(user), password, command: None })
}
