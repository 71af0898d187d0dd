//! The `tls/ca.crt` in the folder of a host that joins a fleet.
//!
//! The host must trust what the fleet trusts, which during a replacement includes the old CA. But its folder is also
//! what `vedette rotate ca finish` reads the remaining CAs from. Comments, which PEM readers skip, therefore
//! enclose the CAs that the folder from `vedette certs` would not have.

const START: &str =
    "# Inherited from the fleet. `vedette rotate ca finish` keeps only the CAs outside this part.\n";
const END: &str = "# End of the inherited part.\n";
const PEM_START: &str = "-----BEGIN ";

/// The certificates of `trusted`, with those marked that are not in `own`.
pub(in crate::deploy) fn with_inherited(own: &str, trusted: &str) -> String {
    let own = Vec::from_iter(certificates(own));
    let (kept, inherited): (Vec<_>, Vec<_>) = certificates(trusted).partition(|pem| own.contains(pem));
    if kept.is_empty() {
        return inherited.concat();
    }
    match inherited.is_empty() {
        true => kept.concat(),
        false => format!("{}{START}{}{END}", kept.concat(), inherited.concat()),
    }
}

pub(in crate::deploy) fn without_inherited(text: &str) -> String {
    let parts = text.split_once(START).and_then(|(before, rest)| Some([before, rest.split_once(END)?.1]));
    parts.map_or_else(|| text.to_owned(), |parts| parts.concat())
}

/// The text of each certificate, without the comments between them.
fn certificates(text: &str) -> impl Iterator<Item = String> {
    text.split(PEM_START).skip(1).map(|rest| {
        let count = rest.lines().position(|line| line.starts_with("-----END ")).unwrap_or_default() + 1;
        format!("{PEM_START}{}\n", Vec::from_iter(rest.lines().take(count)).join("\n"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_inherited_cas_are_dropped_even_after_several_copies() {
        let [old, new, clients] = ["old", "new", "clients"]
            .map(|name| format!("-----BEGIN CERTIFICATE-----\n{name}\n-----END CERTIFICATE-----\n"));
        assert_eq!(with_inherited(&new, &new), new);
        let first = with_inherited(&new, &format!("{old}{new}"));
        assert!(first.contains(&old));
        assert_eq!(with_inherited(&new, &first), first);
        assert_eq!(without_inherited(&format!("{first}{clients}")), format!("{new}{clients}"));
    }
}
