//! The problem of daemons that are between the first and the last step of a rotation.
//!
//! It is a notice, because applications may need days to switch, and each step waits for a healthy status.

use super::{Problem, ProblemKind};
use crate::base::model::rotation::RotationState;
use crate::base::model::tolerance::enumerate;
use crate::base::model::{Address, NodeId};

pub(crate) fn of_rotation(
    sentinels: &[(NodeId, &RotationState)],
    servers: &[(&Address, &RotationState)],
) -> Option<Problem> {
    let sentence = |finding: &str, applies: &dyn Fn(&RotationState) -> bool| {
        let sentinels =
            sentinels.iter().filter(|(_, state)| applies(state)).map(|(id, _)| format!("sentinel {id}"));
        let servers =
            servers.iter().filter(|(_, state)| applies(state)).map(|(address, _)| address.to_string());
        let names = enumerate(sentinels.chain(servers), "and");
        (!names.is_empty()).then(|| format!("{finding} by {names}."))
    };
    let has_further_ca = |state: &RotationState| {
        let own = &state.trusted_cas;
        let mut all = sentinels.iter().map(|(_, other)| &other.trusted_cas);
        all.any(|other| !other.is_empty() && other != own && other.is_subset(own))
    };
    let sentences = [
        sentence("An old and a new password are accepted", &|state| state.accepts_both_passwords),
        sentence("Plaintext on the TLS port is accepted", &|state| state.allows_plaintext),
        sentence("A CA that other sentinels lack is trusted", &has_further_ca),
    ];
    let evidence = Vec::from_iter(sentences.into_iter().flatten()).join(" ");
    (!evidence.is_empty()).then(|| Problem::new(ProblemKind::RotationUnfinished, "", evidence))
}
