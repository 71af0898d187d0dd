//! The notation for a command's arguments. It is parsed only for COMMAND DOCS and HELP.
//!
//! | notation | meaning |
//! |---|---|
//! | `field` | a string |
//! | `count:int` | another type: `int`, `double`, `unix-time` or `pattern` |
//! | `source:key`, `destination:key1` | a key of the first, or the second, key spec |
//! | `by:pattern1` | a pattern that names keys of the second key spec |
//! | `NX`, `CH=change:token` | a token alone; its name defaults to the token in lower case |
//! | `EX=seconds:int` | a token followed by a value |
//! | `pair(field value)` | a block |
//! | `condition(NX\|XX)` | one of several alternatives |
//! | `[count:int]` | optional |
//! | `member...` | repeatable |
//! | `[GET=pattern]...` | optional and repeatable, with the token each time |
//! | `GT@6.2.0`, `mode@8.2.0(ON\|OFF)`, `address!2.8.12` | added, or deprecated, in this Redis version |

/// One argument, with the fields of COMMAND DOCS.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Argument {
    pub name: String,
    /// The type, as COMMAND DOCS names it.
    pub kind: &'static str,
    pub key_spec_index: Option<u8>,
    pub token: Option<&'static str>,
    pub since: Option<&'static str>,
    pub deprecated_since: Option<&'static str>,
    pub is_optional: bool,
    pub is_multiple: bool,
    pub repeats_token: bool,
    pub children: Vec<Argument>,
}

pub(crate) fn parse(mut notation: &'static str) -> Vec<Argument> {
    let (arguments, _) = parse_list(&mut notation);
    debug_assert!(notation.is_empty(), "invalid argument notation before '{notation}'");
    arguments
}

/// Consumes `prefix` if the text starts with it.
fn skip(text: &mut &'static str, prefix: &str) -> bool {
    text.strip_prefix(prefix).map(|rest| *text = rest).is_some()
}

/// Parses arguments up to a closing parenthesis, and returns whether they are alternatives.
fn parse_list(text: &mut &'static str) -> (Vec<Argument>, bool) {
    let (mut arguments, mut are_alternatives) = (Vec::new(), false);
    while !text.is_empty() {
        arguments.push(parse_argument(text));
        if skip(text, "|") {
            are_alternatives = true;
        } else if !skip(text, " ") {
            break;
        }
    }
    (arguments, are_alternatives)
}

fn parse_argument(text: &mut &'static str) -> Argument {
    let is_optional = skip(text, "[");
    let end = text.find([' ', '|', '(', ')', ']']).unwrap_or(text.len());
    let head = text[..end].trim_end_matches("...");
    *text = &text[head.len()..];
    let mut argument = parse_head(head);
    if skip(text, "(") {
        let (children, are_alternatives) = parse_list(text);
        argument.kind = if are_alternatives { "oneof" } else { "block" };
        argument.children = children;
        skip(text, ")");
    }
    argument.is_optional = is_optional;
    argument.is_multiple = skip(text, "...");
    if is_optional && skip(text, "]") && skip(text, "...") {
        (argument.is_multiple, argument.repeats_token) = (true, true);
    }
    argument
}

/// Parses `TOKEN=name:type@since!deprecated`.
fn parse_head(head: &'static str) -> Argument {
    let suffix = |text: &'static str, mark| text.split_once(mark).map_or((text, None), |(a, b)| (a, Some(b)));
    let (head, deprecated_since) = suffix(head, '!');
    let (head, since) = suffix(head, '@');
    let (token, head) = head.rsplit_once('=').map_or((None, head), |(token, rest)| (Some(token), rest));
    let argument = Argument { token, since, deprecated_since, ..Argument::default() };
    if token.is_none() && !head.contains(|letter: char| letter.is_ascii_lowercase()) {
        return Argument {
            name: head.to_ascii_lowercase(),
            kind: "pure-token",
            token: Some(head),
            ..argument
        };
    }
    let (name, kind, key_spec_index) = match head.rsplit_once(':') {
        Some((name, "int")) => (name, "integer", None),
        Some((name, "token")) => (name, "pure-token", None),
        Some((name, kind @ ("double" | "unix-time" | "pattern"))) => (name, kind, None),
        Some((name, kind)) if kind.starts_with("key") => (name, "key", Some(kind[3..].parse().unwrap_or(0))),
        Some((name, "pattern1")) => (name, "pattern", Some(1)),
        // A name may contain a colon, as `ip:port` does.
        _ => (head, "string", None),
    };
    Argument { name: name.to_owned(), kind, key_spec_index, ..argument }
}

/// The arguments as HELP shows them: `<key> [SAMPLES <count>]`.
pub(crate) fn usage(arguments: &[Argument]) -> String {
    arguments.iter().map(Argument::usage).collect::<Vec<_>>().join(" ")
}

impl Argument {
    fn usage(&self) -> String {
        let value = match self.kind {
            "pure-token" => String::new(),
            "block" => usage(&self.children),
            "oneof" => {
                let choices = self.children.iter().map(Argument::usage).collect::<Vec<_>>().join(" | ");
                if self.is_optional && self.token.is_none() { choices } else { format!("({choices})") }
            }
            _ => format!("<{}>", self.name),
        };
        let once = format!("{} {value}", self.token.unwrap_or_default());
        let once = once.trim();
        match (self.is_optional, self.is_multiple) {
            (false, false) => once.to_owned(),
            (false, true) => format!("{once} [{value} ...]"),
            (true, false) => format!("[{once}]"),
            (true, true) if self.repeats_token => format!("[{once}] ..."),
            (true, true) => format!("[{once} ...]"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notation_becomes_a_usage_line() {
        for (notation, expected) in [
            ("", ""),
            ("key:key [SAMPLES=count:int]", "<key> [SAMPLES <count>]"),
            ("pair(field value)...", "<field> <value> [<field> <value> ...]"),
            ("mode(ON|OFF@6.2.0) [how(ASYNC|SYNC)]", "(ON | OFF) [ASYNC | SYNC]"),
            ("[PREFIX=prefix]... [ip:port...]", "[PREFIX <prefix>] ... [<ip:port> ...]"),
            ("[operator(==equal:token|~=approximately:token)]", "[= | ~]"),
        ] {
            assert_eq!(usage(&parse(notation)), expected);
        }
    }
}
