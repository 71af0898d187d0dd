//! Suggests a correction for a misspelled directive of a `redis.conf` or `sentinel.conf`.

use super::server::directives::DIRECTIVES;

/// Directives share long prefixes, so a name that differs more is probably another, unsupported directive.
const EDITS_MAX: usize = 2;

pub(super) fn directive_hint(name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let (edits, nearest) = DIRECTIVES
        .iter()
        .flat_map(|row| std::iter::once(row.name).chain(row.alias))
        .filter(|known| known.len().abs_diff(name.len()) <= EDITS_MAX)
        .map(|known| (strsim::osa_distance(known, &name), known))
        .min()?;
    (edits <= EDITS_MAX.min(name.len() / 3)).then(|| format!("did you mean '{nearest}'?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_close_names_are_suggested() {
        for (given, meant) in [("apendonly", "appendonly"), ("PROT", "port"), ("slave-of", "slaveof")] {
            assert_eq!(directive_hint(given), Some(format!("did you mean '{meant}'?")));
        }
        for given in ["", "id", "maxmemory-reserved", "server-threads"] {
            assert_eq!(directive_hint(given), None, "{given}");
        }
    }
}
