//! The `[Service]` section of a systemd unit and its drop-ins, as far as `vedette check` needs it.
//!
//! As in systemd, a line that cannot be parsed is ignored.

/// The settings of one instance of a template unit, with specifiers such as `%i` expanded.
#[derive(Clone, Debug)]
pub struct Service {
    prefix: String,
    instance: String,
    /// In the order of assignment.
    settings: Vec<(String, String)>,
}

impl Service {
    /// The unit `PREFIX@INSTANCE.service`, without settings.
    pub fn new(prefix: &str, instance: &str) -> Self {
        Service { prefix: prefix.to_owned(), instance: instance.to_owned(), settings: Vec::new() }
    }

    /// The unit's name without `.service`.
    pub(crate) fn name(&self) -> String {
        format!("{}@{}", self.prefix, self.instance)
    }

    /// The directory in which the running unit finds its credentials.
    pub(crate) fn credentials_dir(&self) -> String {
        format!("/run/credentials/{}.service", self.name())
    }

    /// Adds the settings of the unit file or of the next drop-in.
    pub fn apply(&mut self, text: &str) {
        let mut in_service = false;
        let mut joined = String::new();
        let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
        // The empty line ends a continuation at the end of the file.
        for line in lines.chain([""]) {
            if let Some(start) = line.strip_suffix('\\') {
                joined.push_str(start);
                joined.push(' ');
                continue;
            }
            let line = std::mem::take(&mut joined) + line;
            if line.starts_with('[') {
                in_service = line == "[Service]";
            } else if let Some((key, value)) = line.split_once('=').filter(|_| in_service) {
                let value = self.expand(value.trim());
                self.settings.push((key.trim().to_owned(), value));
            }
        }
    }

    fn expand(&self, value: &str) -> String {
        let mut expanded = String::new();
        let mut characters = value.chars();
        while let Some(character) = characters.next() {
            if character != '%' {
                expanded.push(character);
                continue;
            }
            match characters.next() {
                Some('i') => expanded.push_str(&self.instance),
                Some('I') => expanded.push_str(&self.instance.replace('-', "/")),
                Some('p') => expanded.push_str(&self.prefix),
                Some('N') => expanded.push_str(&self.name()),
                Some('n') => expanded.push_str(&format!("{}.service", self.name())),
                Some('d') => expanded.push_str(&self.credentials_dir()),
                Some('E') => expanded.push_str("/etc"),
                Some('S') => expanded.push_str("/var/lib"),
                Some('C') => expanded.push_str("/var/cache"),
                Some('L') => expanded.push_str("/var/log"),
                Some('t') => expanded.push_str("/run"),
                Some('%') | None => expanded.push('%'),
                Some(other) => expanded.extend(['%', other]),
            }
        }
        expanded
    }

    /// The values of a setting that may be repeated. An empty value resets the list.
    pub(crate) fn values(&self, key: &str) -> Vec<&str> {
        let latest_first = self.settings.iter().rev().filter(|(name, _)| name == key);
        let mut values: Vec<&str> =
            latest_first.map(|(_, value)| value.as_str()).take_while(|value| !value.is_empty()).collect();
        values.reverse();
        values
    }

    /// The effective value of a single setting.
    pub(crate) fn value(&self, key: &str) -> Option<&str> {
        self.values(key).pop()
    }

    pub(crate) fn is_on(&self, key: &str) -> bool {
        let is_true = |value: &str| ["1", "yes", "y", "true", "t", "on"].contains(&&*value.to_lowercase());
        self.value(key).is_some_and(is_true)
    }

    /// The items of a space-separated list setting.
    pub fn words(&self, key: &str) -> Vec<String> {
        self.values(key).into_iter().flat_map(split).collect()
    }
}

/// Splits at whitespace outside quotes.
fn split(value: &str) -> Vec<String> {
    let mut words = Vec::new();
    let (mut word, mut quote): (Option<String>, Option<char>) = (None, None);
    let mut characters = value.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => word.get_or_insert_default().extend(characters.next()),
            _ if quote == Some(character) => quote = None,
            '"' | '\'' if quote.is_none() => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            _ if quote.is_none() && character.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    words
}

/// The assignments of an `EnvironmentFile=`, one per line.
pub fn environment_file(text: &str) -> Vec<(String, String)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
    let assignment = |line: &str| {
        let (name, value) = line.split_once('=')?;
        let value = value.trim();
        let value = if value.starts_with(['"', '\'']) { split(value).concat() } else { value.to_owned() };
        Some((name.trim().to_owned(), value))
    };
    lines.filter_map(assignment).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_ins_extend_replace_and_reset_settings() {
        let mut service = Service::new("vedette-server", "6379");
        service.apply("[Unit]\nUser=no\n[Service]\nUser=a-%i\nDynamicUser=yes\nGroups=a b\nList=1\n");
        service.apply(
            "[Service]\n# Groups=x\nDynamicUser = Off\nGroups=\"c d\" \\\n; x\n  e ''\nList=\nList=%d",
        );
        assert_eq!(service.values("User"), ["a-6379"]);
        assert!(!service.is_on("DynamicUser"));
        assert_eq!(service.words("Groups"), ["a", "b", "c d", "e", ""]);
        assert_eq!(service.values("List"), ["/run/credentials/vedette-server@6379.service"]);
    }

    #[test]
    fn environment_files_allow_comments_and_quotes() {
        let pairs = environment_file("# A=0\nA=1 2\nB=\"x  y\"\nnothing\n");
        assert_eq!(pairs, [("A".to_owned(), "1 2".to_owned()), ("B".to_owned(), "x  y".to_owned())]);
    }
}
