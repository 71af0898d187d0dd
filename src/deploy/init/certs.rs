//! `vedette certs`: issues host certificates, for a renewal or for turning TLS on.

use super::DEFAULT_DIR;
use super::authority::{self, Authority};
use super::folder::Folder;
use super::host::{self, Host};
use crate::client::{Failure, duration, print, print_json};
use crate::io::net::tls::alt_names;
use crate::io::net::tls::chain::CaBundle;
use serde_json::json;
use std::io::Write;
use std::path::{Path, PathBuf};

/// The longest validity that Apple's systems accept from a private CA. Their browsers open the status page.
const DEFAULT_DAYS: u32 = 824;
const DAYS_MAX: u32 = 3650;

#[derive(clap::Args, Debug)]
pub(crate) struct CertsOptions {
    /// Hosts that get a new key and certificate, as given to `vedette init`
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOST,...")]
    hosts: Vec<Host>,
    /// Folder of the fleet; a CA is created in DIR/ca if there is none
    #[arg(long, default_value = DEFAULT_DIR)]
    dir: PathBuf,
    #[command(flatten)]
    certificates: CertificateOptions,
    /// A name of the previous certificate of HOST, or of every host, that is not kept; may be repeated
    #[arg(long, value_name = "[HOST=]NAME", value_parser = parse_alt_name)]
    drop_name: Vec<AltName>,
    /// Print the files, names and expiry as JSON
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args, Debug)]
pub(in crate::deploy) struct CertificateOptions {
    /// Time until the host certificates expire; a plain number is days [default: 824]
    #[arg(long, value_name = "DURATION", value_parser = parse_days)]
    days: Option<u32>,
    /// A further name or IP address for the certificate of HOST, or of every host; may be repeated
    #[arg(long, value_name = "[HOST=]NAME", value_parser = parse_alt_name)]
    alt_name: Vec<AltName>,
}

#[derive(Clone, Debug)]
struct AltName {
    /// `None` means every host.
    host: Option<Host>,
    name: Host,
}

fn parse_days(text: &str) -> Result<u32, String> {
    let unit = if text.ends_with(char::is_alphabetic) { "" } else { "d" };
    duration::parse(&format!("{text}{unit}"))
        .and_then(|time| u32::try_from(time.as_secs().div_ceil(86_400)).ok())
        .filter(|days| (1..=DAYS_MAX).contains(days))
        .ok_or_else(|| format!("expected a duration from 1d to {DAYS_MAX}d"))
}

fn parse_alt_name(text: &str) -> Result<AltName, &'static str> {
    Ok(match text.split_once('=') {
        Some((host, name)) => AltName { host: Some(host.parse()?), name: name.parse()? },
        None => AltName { host: None, name: text.parse()? },
    })
}

/// The names among `flags` that apply to `host`.
fn names_for(flags: &[AltName], host: &Host) -> Vec<String> {
    let own = flags.iter().filter(|alt| alt.host.as_ref().is_none_or(|only| only == host));
    own.map(|alt| alt.name.to_string()).collect()
}

fn check_hosts(flag: &str, values: &[AltName], hosts: &[Host]) -> Result<(), Failure> {
    match values.iter().filter_map(|alt| alt.host.as_ref()).find(|host| !hosts.contains(host)) {
        Some(unknown) => Err(Failure::usage(format!("{flag} refers to {unknown}, which is not in --hosts"))),
        None => Ok(()),
    }
}

/// The names in the certificate that the fleet's folder has for `host`, if it has one.
pub(in crate::deploy) fn issued_names(dir: &Path, host: &str) -> Result<Vec<String>, Failure> {
    let pem = authority::read(&dir.join(host).join("tls/host.crt"))?;
    Ok(alt_names(pem.unwrap_or_default().as_bytes()))
}

impl CertificateOptions {
    pub(in crate::deploy) fn is_given(&self) -> bool {
        self.days.is_some() || !self.alt_name.is_empty()
    }

    fn days(&self) -> u32 {
        self.days.unwrap_or(DEFAULT_DAYS)
    }

    /// A warning for each name of the flags that a host's certificate lacks. Only `vedette certs` replaces a key.
    pub(super) fn missing_names(&self, dir: &Path, hosts: &[Host]) -> Result<Vec<String>, Failure> {
        check_hosts("--alt-name", &self.alt_name, hosts)?;
        let mut warnings = Vec::new();
        for host in hosts {
            let issued = issued_names(dir, host.as_str())?;
            let missing = names_for(&self.alt_name, host).into_iter().filter(|name| !issued.contains(name));
            warnings.extend(missing.map(|name| {
                format!("the certificate of {host} lacks {name}; renew it with `vedette certs --hosts {host} --alt-name {name}`")
            }));
        }
        Ok(warnings)
    }

    /// Adds each host's TLS files to `folder`, with the names of `kept` and of the flags. Returns the names in each certificate.
    pub(in crate::deploy) fn issue(
        &self,
        authority: &Authority,
        hosts: &[Host],
        kept: impl Fn(&Host) -> Result<Vec<String>, Failure>,
        folder: &mut Folder,
    ) -> Result<Vec<Vec<String>>, Failure> {
        check_hosts("--alt-name", &self.alt_name, hosts)?;
        let issue = |host: &Host| {
            let names = [kept(host)?, names_for(&self.alt_name, host)].concat();
            authority.issue(host, &names, self.days(), folder)
        };
        hosts.iter().map(issue).collect()
    }
}

pub(crate) fn run(options: &CertsOptions) -> Result<(), Failure> {
    host::check_folders(&options.hosts).map_err(Failure::usage)?;
    let days = options.certificates.days();
    let ca_path = options.dir.join(authority::CERTIFICATE_FILE);
    let ca_file = ca_path.display().to_string();
    let mut folder = Folder::default();
    let (authority, ca_created) = match Authority::load(&options.dir)? {
        Some(authority) => (authority, false),
        None => (Authority::generate(&mut folder)?, true),
    };
    if authority.expires_within(days) {
        return Err(Failure::usage(format!(
            "{ca_file} expires within {days} days; lower --days, or move its folder away to create a new CA"
        )));
    }
    check_hosts("--drop-name", &options.drop_name, &options.hosts)?;
    let kept = |host: &Host| {
        let (mut names, dropped) =
            (issued_names(&options.dir, host.as_str())?, names_for(&options.drop_name, host));
        names.retain(|name| !dropped.contains(name));
        Ok(names)
    };
    let names = options.certificates.issue(&authority, &options.hosts, kept, &mut folder)?;
    let next_step = next_step(options, ca_created)?;
    folder.write(&options.dir)?;
    if ca_created {
        // A wrong --dir also ends here, and copying such certificates to a TLS fleet would break it.
        let _ = writeln!(
            std::io::stderr(),
            "vedette: created a new CA, {ca_file}; a fleet that already uses TLS does not trust it"
        );
    }

    let end = i64::try_from(authority::in_days(days).as_secs()).ok();
    let end = end.and_then(|seconds| chrono::DateTime::from_timestamp(seconds, 0));
    let expires = end.map(|end| end.date_naive().to_string()).unwrap_or_default();
    let issued = options.hosts.iter().zip(names).map(|(host, names)| {
        (host, options.dir.join(host.as_str()).join("tls").display().to_string(), names)
    });
    if options.json {
        let hosts: Vec<_> = issued
            .map(|(host, dir, names)| json!({ "host": host.as_str(), "dir": dir, "names": names }))
            .collect();
        return print_json(
            &json!({ "ca_file": ca_file, "ca_created": ca_created, "expires": expires, "hosts": hosts }),
        );
    }
    let mut text = format!("Issued certificates that expire on {expires}:\n");
    for (_, dir, names) in issued {
        text.push_str(&format!("  {dir}  for {}\n", names.join(", ")));
    }
    print(format!("{text}\n{next_step}\n"))
}

/// What the new certificates are for, judging by the CA that the hosts' folders have had so far.
fn next_step(options: &CertsOptions, ca_created: bool) -> Result<String, Failure> {
    let rotate = |purpose: &str, step: &str| {
        Ok(format!(
            "To {purpose}, copy each tls folder to its host, and run there:\n  sudo vedette rotate {step} tls"
        ))
    };
    let mut previous = None;
    for host in &options.hosts {
        previous = previous.or(authority::read(&options.dir.join(host.as_str()).join("tls/ca.crt"))?);
    }
    let Some(previous) = previous else { return rotate("start turning on TLS", "tls add") };
    let current = authority::read(&options.dir.join(authority::CERTIFICATE_FILE))?.unwrap_or_default();
    let start_ms = |pem: &str| CaBundle::from_pem(pem.as_bytes()).map(|ca| ca.latest.not_before_ms);
    if !ca_created && previous.contains(current.trim()) {
        rotate("complete the renewal", "certificate")
    } else if !ca_created && start_ms(&current) <= start_ms(&previous) {
        // The CA of a lost fleet has replaced the one that `vedette init` has just created.
        Ok("The hosts' folders now use the earlier CA. Copy each folder to its host, and run its install script."
            .to_owned())
    } else {
        rotate("start replacing the CA", "ca add")
    }
}
