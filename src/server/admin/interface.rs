//! Redis 7.0 command metadata: flags, key specs, tips, subcommands and argument structure. Client libraries
//! use it for routing and completion, so it is reported in Redis's format for every shared command.
//! `interface.txt` has one command or subcommand per line. Lines are parsed on demand, so the table needs no
//! extra memory.

use super::documents::Document;
use super::sorted_text;
use crate::resp::Writer;
use crate::resp::spec::Arity;
use crate::server::pipeline::key_spec::leading_number;
use crate::stdx::number::parse_i64;

/// Tab-separated columns: name, arity, flags, first/last/step, categories, tips, key specs, group, since,
/// deprecated since, doc flags, replaced by, arguments.
const TEXT: &str = include_str!("interface.txt");
const COLUMNS: usize = 13;

/// Metadata of one command or subcommand.
#[derive(Clone, Copy)]
pub struct Interface<'a> {
    columns: [&'a str; COLUMNS],
}

/// Looks up a lowercase `command` or `command|subcommand`.
pub fn find(name: &str) -> Option<Interface<'static>> {
    sorted_text::row(TEXT, name).map(read)
}

/// Subcommands of a container command. Their lines follow the container's line.
pub fn subcommands(name: &str) -> impl Iterator<Item = Interface<'static>> {
    let first = format!("{name}|");
    let rows = sorted_text::from(TEXT, &first).lines();
    rows.take_while(move |row| row.starts_with(&first)).map(read)
}

fn read(row: &str) -> Interface<'_> {
    let mut columns = [""; COLUMNS];
    columns.iter_mut().zip(row.split('\t')).for_each(|(column, arg)| *column = arg);
    Interface { columns }
}

fn split_column(column: &str, separator: char) -> Vec<&str> {
    column.split(separator).filter(|arg| !arg.is_empty()).collect()
}

fn number(text: &str) -> i64 {
    parse_i64(text.as_bytes()).unwrap_or(0)
}

impl<'a> Interface<'a> {
    pub fn name(&self) -> &'a str {
        self.columns[0]
    }

    /// Number of arguments accepted, including the command name.
    pub fn arity(&self) -> Arity {
        let words = number(self.columns[1]);
        let count = usize::try_from(words.unsigned_abs()).unwrap_or(usize::MAX);
        if words < 0 { Arity::AtLeast(count) } else { Arity::Exactly(count) }
    }

    pub fn has_flag(&self, flag: &str) -> bool {
        self.columns[2].split(' ').any(|known| known == flag)
    }

    pub fn categories(&self) -> Vec<&'a str> {
        split_column(self.columns[4], ' ')
    }

    pub fn key_specs(&self) -> Vec<KeySpec<'a>> {
        split_column(self.columns[6], '|').into_iter().filter_map(KeySpec::parse).collect()
    }

    /// One entry of COMMAND INFO.
    pub fn info(&self, out: &mut Writer<'_>) {
        let names = |names: Vec<&str>, mark: &str, out: &mut Writer<'_>| {
            out.set(names.len());
            names.iter().for_each(|name| out.simple(&format!("{mark}{name}")));
        };
        out.array(10);
        out.bulk(self.name().as_bytes());
        out.integer(number(self.columns[1]));
        names(split_column(self.columns[2], ' '), "", out);
        self.columns[3].split(',').for_each(|place| out.integer(number(place)));
        names(self.categories(), "@", out);
        let tips = split_column(self.columns[5], ';');
        out.set(tips.len());
        tips.iter().for_each(|tip| out.bulk(tip.as_bytes()));
        let specs = self.key_specs();
        out.set(specs.len());
        specs.iter().for_each(|spec| spec.write(out));
        let subcommands: Vec<_> =
            if self.name().contains('|') { Vec::new() } else { subcommands(self.name()).collect() };
        // Redis replies with an array if there are subcommands, and with an empty set otherwise.
        if subcommands.is_empty() {
            out.set(0)
        } else {
            out.array(subcommands.len())
        }
        subcommands.iter().for_each(|line| line.info(out));
    }

    /// Writes the COMMAND DOCS map, without the command name.
    pub fn docs(&self, summary: &str, out: &mut Writer<'_>) {
        let arguments = Argument::parse_all(&mut self.columns[12].chars().peekable());
        let subcommands: Vec<_> =
            if self.name().contains('|') { Vec::new() } else { subcommands(self.name()).collect() };
        let [.., group, since, deprecated, flags, replaced, _] = self.columns;
        let flags = split_column(flags, ' ');
        let document = Document::find(self.name());
        let history = document.history();
        let optional = [
            deprecated.is_empty(),
            flags.is_empty(),
            replaced.is_empty(),
            document.cost.is_empty(),
            history.is_empty(),
        ];
        let optional = optional.iter().filter(|is_empty| !**is_empty).count();
        out.map(3 + optional + usize::from(!arguments.is_empty()) + usize::from(!subcommands.is_empty()));
        let text = |name: &str, value: &str, out: &mut Writer<'_>| {
            out.bulk(name.as_bytes());
            out.bulk(value.as_bytes());
        };
        text("summary", summary, out);
        text("since", since, out);
        text("group", group, out);
        if !document.cost.is_empty() {
            text("complexity", document.cost, out);
        }
        if !flags.is_empty() {
            out.bulk(b"doc_flags");
            out.set(flags.len());
            flags.iter().for_each(|flag| out.simple(flag));
        }
        if !deprecated.is_empty() {
            text("deprecated_since", deprecated, out);
        }
        if !replaced.is_empty() {
            text("replaced_by", replaced, out);
        }
        if !history.is_empty() {
            out.bulk(b"history");
            out.set(history.len());
            for (version, what) in history {
                out.array(2);
                out.bulk(version.as_bytes());
                out.bulk(what.as_bytes());
            }
        }
        if !arguments.is_empty() {
            out.bulk(b"arguments");
            out.array(arguments.len());
            arguments.iter().for_each(|argument| argument.write(out));
        }
        if !subcommands.is_empty() {
            out.bulk(b"subcommands");
            out.map(subcommands.len());
            for line in subcommands {
                out.bulk(line.name().as_bytes());
                let container = self.name().to_uppercase();
                line.docs(&format!("A subcommand of {container}. See {container} HELP."), out);
            }
        }
    }
}

/// A Redis key spec: the positions of some of a command's keys and how they are accessed.
#[derive(Clone, Debug)]
pub struct KeySpec<'a> {
    pub flags: Vec<&'a str>,
    begin: (&'a str, Vec<&'a str>),
    find: (&'a str, Vec<&'a str>),
}

impl<'a> KeySpec<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.split(' ');
        let flags = split_column(parts.next()?, ',');
        let mut step = || {
            let (kind, values) = parts.next()?.split_once(':')?;
            Some((kind, split_column(values, ',')))
        };
        Some(KeySpec { flags, begin: step()?, find: step()? })
    }

    fn write(&self, out: &mut Writer<'_>) {
        out.map(3);
        out.bulk(b"flags");
        out.set(self.flags.len());
        self.flags.iter().for_each(|flag| out.simple(flag));
        for (title, (kind, values)) in [("begin_search", &self.begin), ("find_keys", &self.find)] {
            let names: &[&str] = match *kind {
                "index" => &["index"],
                "keyword" => &["keyword", "startfrom"],
                "range" => &["lastkey", "keystep", "limit"],
                "keynum" => &["keynumidx", "firstkey", "keystep"],
                _ => &[],
            };
            out.bulk(title.as_bytes());
            out.map(2);
            out.bulk(b"type");
            out.bulk(kind.as_bytes());
            out.bulk(b"spec");
            out.map(names.len());
            for (name, value) in names.iter().zip(values) {
                out.bulk(name.as_bytes());
                match *name {
                    "keyword" => out.bulk(value.as_bytes()),
                    _ => out.integer(number(value)),
                }
            }
        }
    }

    /// Whether the request contains a key count (`numkeys`).
    pub fn is_counted(&self) -> bool {
        self.find.0 == "keynum"
    }

    /// Whether the key count is not a plain integer. Redis then uses the command's own key lookup, which
    /// reports no access flags.
    pub fn is_counted_loosely(&self, argv: &[&[u8]]) -> bool {
        let place = |values: &[&str]| values.first().map_or(0, |text| number(text));
        let at = usize::try_from(place(&self.begin.1) + place(&self.find.1)).ok();
        let arg = at.and_then(|at| argv.get(at));
        self.is_counted() && arg.is_some_and(|arg| parse_i64(arg).is_none())
    }

    /// Key positions in `argv`, or `None` if the spec cannot determine them.
    pub fn positions(&self, argv: &[&[u8]]) -> Option<Vec<usize>> {
        let count = argv.len() as i64;
        let value = |values: &[&str], at: usize| values.get(at).map_or(0, |text| number(text));
        let first = match self.begin.0 {
            "index" => value(&self.begin.1, 0),
            "keyword" => {
                let (arg, from) = (self.begin.1.first()?, value(&self.begin.1, 1));
                let is = |at: &i64| argv[*at as usize].eq_ignore_ascii_case(arg.as_bytes());
                let found = if from > 0 { (from..count).find(is) } else { (1..=count + from).rev().find(is) };
                match found {
                    Some(at) => at + 1,
                    None => return Some(Vec::new()),
                }
            }
            _ => return None,
        };
        let (first, last, step) = match self.find.0 {
            "range" => {
                let (last, step, limit) =
                    (value(&self.find.1, 0), value(&self.find.1, 1), value(&self.find.1, 2));
                let last = match (last, limit) {
                    (0.., _) => first + last,
                    (_, 0 | 1) => count + last,
                    (_, limit) => first + (count - first) / limit + last,
                };
                (first, last, step)
            }
            "keynum" => {
                let (at, skip, step) =
                    (value(&self.find.1, 0), value(&self.find.1, 1), value(&self.find.1, 2));
                let count_arg = argv.get(usize::try_from(first + at).ok()?)?;
                let keys = i64::try_from(leading_number(count_arg)).unwrap_or(i64::MAX);
                (first + skip, (first + skip).checked_add(keys.checked_sub(1)?.checked_mul(step)?)?, step)
            }
            _ => return None,
        };
        if first < 1 || last >= count {
            return None;
        }
        Some((first..=last).step_by(step.max(1) as usize).map(|at| at as usize).collect())
    }
}

/// One argument of a command, as `(name type k=0 t=TOKEN s=6.2.0 f=optional(..)(..))`.
struct Argument {
    head: String,
    children: Vec<Argument>,
}

impl Argument {
    fn parse_all(text: &mut std::iter::Peekable<std::str::Chars<'_>>) -> Vec<Argument> {
        let mut all = Vec::new();
        while text.next_if_eq(&'(').is_some() {
            let mut head = String::new();
            while let Some(letter) = text.next_if(|letter| !matches!(letter, '(' | ')')) {
                head.push(letter);
            }
            let children = Argument::parse_all(text);
            text.next();
            all.push(Argument { head, children });
        }
        all
    }

    fn write(&self, out: &mut Writer<'_>) {
        let words: Vec<&str> = self.head.split(' ').collect();
        let value = |mark: &str| words[2..].iter().find_map(|arg| arg.strip_prefix(mark));
        let (key, token, since) = (value("k="), value("t="), value("s="));
        let (deprecated, flags) = (value("d="), value("f="));
        let optional = [key, token, since, deprecated, flags].iter().flatten().count();
        out.map(2 + optional + usize::from(!self.children.is_empty()));
        let text = |name: &str, value: &str, out: &mut Writer<'_>| {
            out.bulk(name.as_bytes());
            out.bulk(value.as_bytes());
        };
        text("name", words[0], out);
        text("type", words.get(1).copied().unwrap_or_default(), out);
        if let Some(key) = key {
            out.bulk(b"key_spec_index");
            out.integer(number(key));
        }
        for (name, value) in [("token", token), ("since", since), ("deprecated_since", deprecated)] {
            if let Some(value) = value {
                text(name, value, out);
            }
        }
        if let Some(flags) = flags {
            let flags = split_flags(flags);
            out.bulk(b"flags");
            out.set(flags.len());
            flags.iter().for_each(|flag| out.simple(flag));
        }
        if !self.children.is_empty() {
            out.bulk(b"arguments");
            out.array(self.children.len());
            self.children.iter().for_each(|child| child.write(out));
        }
    }
}

fn split_flags(flags: &str) -> Vec<&str> {
    split_column(flags, ',')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_by_specification() {
        let find = |line: &str| {
            let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let name = String::from_utf8_lossy(argv[0]).to_lowercase();
            let specs = super::find(&name).map(|line| line.key_specs()).unwrap_or_default();
            specs.iter().map(|spec| spec.positions(&argv)).collect::<Vec<_>>()
        };
        assert_eq!(find("GET k"), [Some(vec![1])]);
        assert_eq!(find("MSET a 1 b 2"), [Some(vec![1, 3])]);
        assert_eq!(find("ZUNIONSTORE to 2 a b WEIGHTS 1 2"), [Some(vec![1]), Some(vec![3, 4])]);
        assert_eq!(find("XREAD COUNT 1 STREAMS a b 0 0"), [Some(vec![4, 5])]);
        assert_eq!(find("ZUNIONSTORE to 99999999999 a"), [Some(vec![1]), None]);
        assert_eq!(find("SORT l STORE to"), [Some(vec![1]), None, None]);
    }

    #[test]
    fn every_line_has_all_columns() {
        for line in TEXT.lines() {
            assert_eq!(line.split('\t').count(), COLUMNS, "{line}");
        }
        assert!(TEXT.lines().is_sorted_by_key(|line| line.split('\t').next()));
        let mut out = Vec::new();
        find("sort").unwrap().docs("x", &mut Writer::new(&mut out, crate::resp::Protocol::Resp3));
        assert!(out.ends_with(b"optional\r\n"), "{}", out.escape_ascii());
    }
}
