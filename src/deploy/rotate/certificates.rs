//! Installs a host certificate or a CA, after trying it on this host's name and against every daemon.

use super::{Context, Outcome, host};
use crate::base::config::tls_rules::TlsRules;
use crate::base::stdx::text::shell_word;
use crate::client::Failure;
use crate::client::progress::warn;
use crate::deploy::ca_file;
use crate::io::net::tls::chain::{CaBundle, Chain};
use crate::io::net::tls::{Acceptor, ClientAuth, ClientPems, Connector, ServerPems, alt_names, dates};
use crate::io::process::clock;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

pub(super) const CA: &str = "tls/ca.crt";
pub(super) const CERTIFICATE: &str = "tls/host.crt";
pub(super) const KEY: &str = "tls/host.key";

#[derive(clap::Subcommand, Debug)]
pub(super) enum CaStep {
    /// Step 1: trust the new CA as well as the current one
    Add {
        /// This host's `tls` folder from `vedette certs`, issued by the new CA
        dir: PathBuf,
    },
    /// Step 2: present the certificate from the new CA
    Use {
        /// The same folder
        dir: PathBuf,
    },
    /// Step 3: stop trusting the old CA
    Finish {
        /// The same folder
        dir: PathBuf,
    },
}

/// The PEM files of one host.
pub(super) struct Pems {
    ca: String,
    certificate: String,
    key: String,
}

impl Pems {
    fn read(dir: &Path) -> Result<Self, Failure> {
        let read = |name: &str| host::read(&dir.join(name));
        Ok(Pems { ca: read("ca.crt")?, certificate: read("host.crt")?, key: read("host.key")? })
    }

    pub(super) fn installed(context: &Context) -> Result<Self, Failure> {
        if !context.host.path(CERTIFICATE).exists() {
            return Err(Failure::usage(
                "this host has no certificate; first run: sudo vedette rotate tls add DIR",
            ));
        }
        Pems::read(&context.host.path("tls"))
    }

    /// Reads a folder of `vedette certs`, and checks that clients of this host would accept its certificate.
    pub(super) fn for_this_host(context: &Context, dir: &Path) -> Result<Self, Failure> {
        let pems = Pems::read(dir)?;
        let runtime = new_runtime()?;
        if let Some((name, why)) = pems.failed_handshake(context, &runtime)? {
            return Err(Failure::usage(format!(
                "the files in {} do not work for this host, {name}: {why}; use the tls folder that `vedette \
                 certs` wrote for it",
                dir.display()
            )));
        }
        pems.refuse_lost_names(context, dir, &runtime)?;
        Ok(pems)
    }

    /// The first name of this host for which a client with this CA refuses the certificate, and the reason.
    fn failed_handshake(
        &self,
        context: &Context,
        runtime: &Runtime,
    ) -> Result<Option<(String, String)>, Failure> {
        let mut names = Vec::new();
        for file in &context.host.servers {
            names.extend(
                context.host.server_file(file)?.get("replica-announce-ip").filter(|name| !name.is_empty()),
            );
        }
        names.dedup();
        if names.is_empty() {
            names.push(context.fleet.first_sentinel().host.clone());
        }
        let clients = client_auth(context)?;
        Ok(names.into_iter().find_map(|name| {
            let why = runtime.block_on(self.try_handshake(&name, clients)).err()?.to_string();
            // The rest is advice for a daemon's configuration.
            Some((name, why.split("; ").next()?.to_owned()))
        }))
    }

    /// Applications may verify any name of the installed certificate, and no daemon would notice its loss.
    fn refuse_lost_names(&self, context: &Context, dir: &Path, runtime: &Runtime) -> Result<(), Failure> {
        if !context.host.path(CERTIFICATE).exists() {
            return Ok(());
        }
        let listed = alt_names(self.certificate.as_bytes());
        let mut lost = alt_names(context.host.read(CERTIFICATE)?.as_bytes());
        lost.retain(|name| {
            !listed.iter().chain(&context.dropped_names).any(|other| other.eq_ignore_ascii_case(name))
        });
        // A wildcard may cover the name.
        lost.retain(|name| runtime.block_on(self.try_handshake(name, ClientAuth::Off)).is_err());
        if lost.is_empty() {
            return Ok(());
        }
        let names = lost.join(",").escape_debug().to_string();
        Err(Failure::usage(format!(
            "the certificate in {} lacks names of the installed one, so clients that verify them would fail: \
             {names}; issue it again with `vedette certs --alt-name NAME`, or add --drop-name {}",
            dir.display(),
            shell_word(&names)
        )))
    }

    /// A handshake over loopback applies exactly the checks that the daemons apply: key, CA, dates, name and usage.
    async fn try_handshake(&self, name: &str, clients: ClientAuth) -> Result<(), Box<dyn std::error::Error>> {
        let acceptor = Acceptor::new(&ServerPems {
            certificate: self.certificate.clone().into(),
            key: self.key.clone().into(),
            ca: Some(self.ca.clone().into()),
            clients,
            alpn: None,
            rules: TlsRules::default(),
        })?;
        let connector = self.connector().map_err(|failure| failure.message)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let client = TcpStream::connect(listener.local_addr()?).await?;
        let (server, _) = listener.accept().await?;
        let (connected, accepted) = tokio::join!(connector.connect(client, name), acceptor.accept(server));
        connected?;
        accepted.map_err(
            |_| "the daemons also present the certificate as clients, so it must allow clientAuth",
        )?;
        Ok(())
    }

    pub(super) fn connector(&self) -> Result<Connector, Failure> {
        let identity = Some((self.certificate.clone().into(), self.key.clone().into()));
        let pems = ClientPems { ca: self.ca.clone().into(), identity, rules: TlsRules::default() };
        Connector::new(&pems, None).map_err(|error| Failure::usage(error.to_string()))
    }

    pub(super) fn install(&self, context: &Context) -> Result<(), Failure> {
        context.host.write(CA, &self.ca)?;
        context.host.write(KEY, &self.key)?;
        context.host.write(CERTIFICATE, &self.certificate)
    }

    /// Installs the files once every daemon completes a handshake with them.
    fn install_when(&self, context: &Context, condition: &str) -> Result<(), Failure> {
        // The handshake does not test a daemon's CAs if it asks for no client certificate.
        let parsed = CaBundle::from_pem(self.ca.as_bytes()).zip(Chain::from_pem(self.certificate.as_bytes()));
        // If this host lacks the issuer, the handshake below reports that.
        let covered = parsed.filter(|(bundle, chain)| bundle.issuer_validity(chain).is_some());
        let anchors = covered.map(|(bundle, chain)| bundle.anchors_of(&chain));
        context.require(&context.fleet.with_tls(self.connector()?), condition, |daemon| {
            let trusted = &daemon.info.trusted_cas;
            let is_trusted = trusted.is_empty() || anchors.as_ref()?.iter().any(|ca| trusted.contains(ca));
            (!is_trusted).then(|| "does not trust the CA of this certificate".to_owned())
        })?;
        // This also applies with --force.
        if let Some((_, why)) = self.failed_handshake(context, &new_runtime()?)? {
            return Err(Failure::new(format!(
                "nothing was changed, because this host would refuse its own certificate: {why}. This step has to \
                 wait until {condition}"
            )));
        }
        self.install(context)
    }
}

/// Whether the daemons verify the host's certificate when it connects to them. All hosts have the same settings.
fn client_auth(context: &Context) -> Result<ClientAuth, Failure> {
    let is_verified = context.host.daemon_files()?.iter().any(|(_, config)| {
        (config.is_on("tls-auth-clients") || config.get("tls-auth-clients").as_deref() == Some("optional"))
            && config.get("tls-client-cert-file").is_none()
    });
    Ok(if is_verified { ClientAuth::Required } else { ClientAuth::Off })
}

fn new_runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

/// `summary`, and a line for each daemon that takes `key` from another file than `installed`.
fn with_exceptions(context: &Context, summary: &str, key: &str, installed: &str) -> Result<String, Failure> {
    let host = &context.host;
    let (mut text, installed) = (summary.to_owned(), host.path(installed).canonicalize().ok());
    for (name, config) in host.daemon_files()? {
        if let Some(path) = config.get(key)
            && host.path(&path).canonicalize().ok() != installed
        {
            text += &format!(
                "\nThis does not apply to {name}, which has {key} {path}; update that file yourself."
            );
        }
    }
    Ok(text)
}

pub(super) fn renew(context: &Context, dir: &Path) -> Result<Outcome, Failure> {
    let installed = Pems::installed(context)?;
    let end_ms = dates::first_end_ms(installed.certificate.as_bytes());
    let has_expired = end_ms.is_some_and(|end_ms| end_ms <= clock::now().wall.as_millis());
    let pems = Pems { ca: installed.ca, ..Pems::for_this_host(context, dir)? };
    let condition =
        "every daemon trusts the certificate's CA (a new CA needs `vedette rotate ca add` on every host)";
    pems.install_when(context, condition).map_err(|mut failure| {
        if has_expired && context.timeout.is_some() {
            failure.message +=
                "\nThe installed certificate has expired, so the fleet cannot be checked; add --force";
        }
        failure
    })?;
    Ok(Outcome::new(
        with_exceptions(
            context,
            "Within 2 s, this host presents the new certificate. Open connections are not affected.",
            "tls-cert-file",
            CERTIFICATE,
        )?,
        "After this step on every host, the renewal is complete.",
    ))
}

/// A further CA may issue the applications' certificates, and no daemon would notice its loss.
fn lost_cas_warning(context: &Context, dir: &Path, installed: &str, new: &str) -> Option<String> {
    let lost =
        CaBundle::from_pem(installed.as_bytes())?.count_missing_in(&CaBundle::from_pem(new.as_bytes())?);
    (lost > 1).then(|| {
        format!(
            "this step removes {lost} CAs from {}, so clients with their certificates fail. Append each CA that \
             should stay to {}, and repeat the step",
            context.host.path(CA).display(),
            dir.join("ca.crt").display()
        )
    })
}

/// It is no error to remove none, because a repeated step with a further CA does that.
fn cas_if_none_is_removed(installed: &str, new: &str) -> Option<usize> {
    let installed = CaBundle::from_pem(installed.as_bytes())?.fingerprints();
    let kept = CaBundle::from_pem(new.as_bytes())?.fingerprints();
    (kept.len() > 1 && installed.iter().all(|ca| kept.contains(ca))).then_some(kept.len())
}

pub(super) fn replace_ca(context: &Context, step: &CaStep) -> Result<Outcome, Failure> {
    let installed = Pems::installed(context)?;
    let command = |step: &str, dir: &Path| context.command(&["ca", step, &dir.to_string_lossy()]);
    match step {
        CaStep::Add { dir } => {
            let new = Pems::for_this_host(context, dir)?;
            if !installed.ca.contains(new.ca.trim()) {
                context.host.write(CA, &format!("{}\n{}", installed.ca.trim_end(), new.ca))?;
            }
            Ok(Outcome::new(
                with_exceptions(
                    context,
                    "This host now trusts the old and the new CA.",
                    "tls-ca-cert-file",
                    CA,
                )?,
                format!("After this step on every host and in every application: {}", command("use", dir)),
            ))
        }
        CaStep::Use { dir } => Ok(Outcome {
            next: format!("After this step on every host: {}", command("finish", dir)),
            ..renew(context, dir)?
        }),
        CaStep::Finish { dir } => {
            let ca = ca_file::without_inherited(&Pems::for_this_host(context, dir)?.ca);
            let warning = lost_cas_warning(context, dir, &installed.ca, &ca);
            let (summary, next) = match cas_if_none_is_removed(&installed.ca, &ca) {
                Some(count) => (
                    format!(
                        "No CA was removed. This host trusts all {count} CAs in {}.",
                        dir.join("ca.crt").display()
                    ),
                    "If the old CA is one of them, remove it from that file and repeat this step.",
                ),
                None => (
                    "Within 2 s, this host no longer trusts the old CA.".to_owned(),
                    "After this step on every host, the replacement is complete.",
                ),
            };
            let pems = Pems { ca, ..installed };
            let condition =
                "every daemon has a certificate from the new CA (`vedette rotate ca use` on every host)";
            pems.install_when(context, condition)?;
            warning.iter().for_each(|warning| warn(warning));
            Ok(Outcome::new(with_exceptions(context, &summary, "tls-ca-cert-file", CA)?, next))
        }
    }
}
