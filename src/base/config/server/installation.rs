//! The directives `installation` and `restore-from-installation`.

use super::directives::{Directive, start};
use super::values::maybe;
use crate::base::model::installation::InstallationName;

pub(super) const INSTALLATION: Directive =
    start("installation", |c| text(c.installation.as_ref()), |c, w| name(w).map(|v| c.installation = v));

pub(super) const RESTORE_FROM: Directive = start(
    "restore-from-installation",
    |c| text(c.restore_from_installation.as_ref()),
    |c, w| name(w).map(|v| c.restore_from_installation = v),
);

fn text(name: Option<&InstallationName>) -> String {
    name.map(InstallationName::to_string).unwrap_or_default()
}

fn name(args: &[String]) -> Result<Option<InstallationName>, String> {
    maybe(args)?.map(InstallationName::try_from).transpose()
}
