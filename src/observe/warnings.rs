//! Warnings for the status page and `vedette status`: expiring certificates, failed persistence, and missing
//! conditions of the guarantees.

use crate::model::certificate::{CertificateFile, Validity};
use crate::model::status::{InstanceStatus, Status};
use crate::stdx::calendar;
use crate::stdx::time::Wall;

/// The certificates of a fleet usually expire together, and a large fleet would fill the screen.
const SHOWN_MAX: usize = 8;

/// One sentence per problem. Failures come before certificates that are only due for renewal.
pub(crate) fn of(status: &Status) -> Vec<String> {
    let now_ms = status.time_ms;
    let servers =
        || status.groups.iter().flat_map(|group| std::iter::once(&group.master).chain(&group.replicas));
    let files = status.certificates.iter().filter(|file| file.validity.is_renewal_due(now_ms)).map(|file| {
        let (what, remedy) = match file.kind.as_str() {
            CertificateFile::CA => ("CA", "replace"),
            _ => ("certificate", "renew"),
        };
        let end = expiry(file.validity, now_ms);
        format!("The {what} in {} of sentinel {} {end}; {remedy} it.", file.file, status.node)
    });
    let presented = servers().filter_map(|server| {
        let validity = server.certificate.as_ref()?.validity;
        validity
            .is_renewal_due(now_ms)
            .then(|| format!("The certificate of {} {}; renew it.", server.address, expiry(validity, now_ms)))
    });
    let failures = servers().filter_map(persistence).chain(servers().filter_map(handshake));
    let conditions = |critical: bool| {
        status.groups.iter().flat_map(move |group| {
            let selected =
                group.missing_conditions.iter().filter(move |missing| missing.critical == critical);
            selected.map(|missing| missing.sentence(&group.name))
        })
    };
    let mut all = failures.chain(conditions(true)).chain(files).chain(presented).chain(conditions(false));
    let mut shown: Vec<String> = all.by_ref().take(SHOWN_MAX).collect();
    match all.count() {
        0 => {}
        more => {
            shown.push(format!("{more} more not shown; the status JSON has the details of every server."))
        }
    }
    shown
}

fn persistence(server: &InstanceStatus) -> Option<String> {
    let failures = server.stats.as_ref()?.persistence.failures();
    (!failures.is_empty()).then(|| {
        format!(
            "The last {} of {} failed; check its log and its disk.",
            failures.join(" and "),
            server.address
        )
    })
}

fn handshake(server: &InstanceStatus) -> Option<String> {
    let error = server.certificate.as_ref()?.handshake_error.as_ref()?;
    Some(format!("New TLS connections to {} fail: {error}.", server.address))
}

/// `expires in 12 days (2027-01-08)` or `expired on 2026-12-01`.
fn expiry(validity: Validity, now_ms: u64) -> String {
    let date = calendar::date(Wall(validity.not_after_ms));
    let left_ms = validity.not_after_ms.saturating_sub(now_ms);
    match left_ms / 3_600_000 {
        _ if left_ms == 0 => format!("expired on {date}"),
        0..2 => format!("expires in {} min ({date})", left_ms / 60_000),
        hours @ 2..48 => format!("expires in {hours} hours ({date})"),
        hours => format!("expires in {} days ({date})", hours / 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::TlsFault;
    use crate::model::certificate::ServerCertificate;
    use crate::observe::sample;
    use std::sync::Arc;

    #[test]
    fn failures_and_expiring_certificates_are_reported() {
        let mut status = sample::healthy();
        assert!(of(&status).is_empty());
        let now_ms = status.time_ms;
        status.certificates[1].validity =
            Validity { not_before_ms: 0, not_after_ms: now_ms + 12 * 86_400_000 };
        let master = &mut status.groups[0].master;
        Arc::make_mut(master.stats.as_mut().unwrap()).persistence.last_save_ok = Some(false);
        let expired = Validity { not_before_ms: 0, not_after_ms: now_ms };
        master.certificate = Some(ServerCertificate::new(expired, Some(TlsFault::Expired)));
        assert_eq!(
            of(&status),
            [
                "The last RDB save of 10.0.0.1:6379 failed; check its log and its disk.",
                "New TLS connections to 10.0.0.1:6379 fail: its certificate has expired; renew it.",
                "The CA in /etc/vedette/tls/ca.crt of sentinel 1 expires in 12 days (2026-12-03); replace it.",
                "The certificate of 10.0.0.1:6379 expired on 2026-11-21; renew it.",
            ]
        );

        status.groups = vec![status.groups[0].clone(); 100];
        let warnings = of(&status);
        assert_eq!(warnings.len(), SHOWN_MAX + 1);
        assert!(warnings[SHOWN_MAX].starts_with("293 more"), "{warnings:?}");
    }
}
