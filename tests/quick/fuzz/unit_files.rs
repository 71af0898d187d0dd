//! Fuzzes the reader of systemd units and environment files.

use super::Verdict;
use vedette::base::config::unit_file::{Service, environment_file};
use vedette::base::stdx::Rng;

pub(super) fn unit_file(input: &[u8], _: &mut Rng) -> Verdict {
    let text = String::from_utf8_lossy(input);
    environment_file(&text);
    let mut service = Service::new("vedette-server", "6379");
    service.apply(&text);
    service.words("Environment");
    service.apply("[Service]\nExecStart=\nExecStart=a %i\n");
    match service.words("ExecStart") {
        words if words == ["a", "6379"] => Ok(()),
        words => Err(format!("a later drop-in did not replace ExecStart: {words:?}")),
    }
}
