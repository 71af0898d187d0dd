//! Generates seeded commands of all families. It uses few keys so that commands interact, and includes
//! options, wrong types, wrong arity and invalid numbers.
//!
//! The command templates are in `templates`.

use super::served;
use super::streams;
use super::templates::TEMPLATES;
use vedette::base::stdx::Rng;
use vedette::data::store::{Hash, HashSeed, List, Set, Str, Value, ZSet};

const INTEGERS: &[&str] = &[
    "0",
    "1",
    "-1",
    "2",
    "10",
    "100",
    "-3",
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775808",
    "4611686018427387904",
    "abc",
    "",
    "1.5",
    " 1",
    "1 ",
    "+1",
    "01",
    "-0",
    "0x10",
    "2147483648",
    "99999999999",
];
const FLOATS: &[&str] = &[
    "0.5", "1.25", "-3.75", "1e2", "3", "-7", "0", "200.5", "inf", "-inf", "+inf", "nan", "abc", "", " 1",
    "1 ", "-0",
];
const SCORES: &[&str] = &[
    "0",
    "1",
    "1",
    "2",
    "3.5",
    "-1",
    "-2.25",
    "10",
    "1e3",
    "inf",
    "-inf",
    "0.1",
    "1000000",
    "1e20",
    "123456789.5",
];
const PATTERNS: &[&str] =
    &["*", "s*", "?1", "*[12]", "[^a]*", "f?", "m*1", "\\*", "[a-", "m[0-3]*", "", "h\\1"];

const BIT_OFFSETS: &[&str] = &[
    "0",
    "1",
    "7",
    "8",
    "63",
    "65",
    "200",
    "#0",
    "#1",
    "#3",
    "#-1",
    "-1",
    "abc",
    "",
    "#",
    "4294967296",
    "9223372036854775807",
];

pub struct Generator {
    rng: Rng,
    payloads: Vec<Vec<u8>>,
    templates: Vec<&'static str>,
    streams: streams::ArgGenerator,
    /// The Unix time from which absolute expiry times are counted.
    pub now_s: u64,
}

/// Valid and corrupt DUMP payloads.
fn payloads() -> Vec<Vec<u8>> {
    let seed = HashSeed::new(1);
    let (mut list, mut hash) = (List::new(&seed), Hash::default());
    let (mut ints, mut set, mut zset) = (Set::default(), Set::default(), ZSet::default());
    for n in 0..5 {
        let word = format!("m{n}");
        list.push_back(word.as_bytes());
        hash.set(&seed, word.as_bytes(), n.to_string().as_bytes());
        ints.insert(&seed, n.to_string().as_bytes());
        set.insert(&seed, word.as_bytes());
        zset.insert(&seed, f64::from(n) / 4.0, word.as_bytes());
    }
    let values = [
        Value::Str(Str::new(b"12")),
        Value::Str(Str::new(&[b'x'; 60])),
        Value::List(Box::new(list)),
        Value::Hash(hash),
        Value::Set(ints),
        Value::Set(set),
        Value::ZSet(zset),
    ];
    let mut payloads: Vec<Vec<u8>> = values.iter().map(vedette::data::rdb::dump).collect();
    let mut damaged = payloads[2].clone();
    damaged[3] ^= 1;
    let mut newer = payloads[0].clone();
    let foot = newer.len() - 10;
    newer[foot] = 99;
    payloads.extend([damaged, newer, payloads[1][..5].to_vec()]);
    payloads
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self::of(seed, &[TEMPLATES])
    }

    /// Mostly stream commands, so that the streams grow long.
    pub fn streams(seed: u64) -> Self {
        Self::of(seed, &[streams::TEMPLATES, streams::AROUND])
    }

    /// All data commands, including stream commands.
    pub fn mixed(seed: u64) -> Self {
        Self::of(seed, &[TEMPLATES, streams::TEMPLATES, streams::AROUND])
    }

    /// Commands that need a full server.
    pub fn served(seed: u64) -> Self {
        Self::of(seed, &[served::TEMPLATES])
    }

    pub fn of(seed: u64, templates: &[&[&'static str]]) -> Self {
        Generator {
            rng: Rng::with_seed(seed),
            templates: templates.concat(),
            streams: streams::ArgGenerator::default(),
            payloads: payloads(),
            now_s: super::executor::wall_clock_ms() / 1000,
        }
    }

    pub fn next(&mut self) -> Vec<Vec<u8>> {
        let template = self.templates[self.rng.usize(..self.templates.len())];
        let mut args = Vec::new();
        self.expand(template, &mut args);
        // Server-level templates are not corrupted, because some arity errors are worded differently.
        let may_corrupt = !self.templates.contains(&"EXEC");
        if self.rng.u32(..30) == 0 && may_corrupt {
            self.corrupt_args(&mut args);
            repair_digest(&mut args);
        }
        if self.rng.u32(..8) == 0 {
            args[0].make_ascii_lowercase();
        }
        args
    }

    /// Adds, removes or replaces an argument. Never changes the command name or makes an invalid FLUSHALL
    /// valid.
    fn corrupt_args(&mut self, args: &mut Vec<Vec<u8>>) {
        // Lexicographic ranges are only defined for equal scores, and a corrupted bit offset could allocate
        // 512 MB. The `u` streams must keep their IDs in the future.
        if args[0].starts_with(b"FLUSH")
            || args[0] == b"SETBIT"
            || args[0] == b"BITFIELD"
            || args.get(1).is_some_and(|key| key.starts_with(b"y") || key.starts_with(b"u"))
        {
            return;
        }
        let at = self.rng.usize(..args.len());
        // Redis adds the TTL to the clock without an overflow check and loses the key on overflow.
        if args[0] == b"RESTORE" && at == 2 {
            return;
        }
        match self.rng.u32(..4) {
            0 if at > 0 => {
                args.remove(at);
            }
            1 => args.push(b"extra".to_vec()),
            2 if at > 0 => args[at] = self.non_imminent_ttl().into(),
            _ => args.truncate(at.max(1)),
        }
    }

    fn expand(&mut self, template: &str, args: &mut Vec<Vec<u8>>) {
        let mut rest = template.trim_start();
        while !rest.is_empty() {
            let (open, repeats) = match rest.strip_prefix('*') {
                Some(inner) if inner.starts_with('(') => (inner, self.rng.usize(1..5)),
                _ => (rest, 1),
            };
            let end = match open.as_bytes()[0] {
                b'(' | b'[' => closing(open),
                _ => open.find(' ').unwrap_or(open.len()),
            };
            let (token, after) = open.split_at(end);
            match token.as_bytes()[0] {
                b'[' => {
                    if self.rng.u32(..3) == 0 {
                        self.expand(&token[1..token.len() - 1], args);
                    }
                }
                b'(' => {
                    let inner = &token[1..token.len() - 1];
                    let choices: Vec<&str> = inner.split('|').collect();
                    for _ in 0..repeats {
                        let choice = choices[self.rng.usize(..choices.len())];
                        self.expand(choice, args);
                    }
                }
                b'{' => self.expand_placeholder(&token[1..token.len() - 1], args),
                _ => args.push(token.into()),
            }
            rest = after.trim_start();
        }
    }

    /// An integer that is not a near-term TTL, because the two servers would expire the key at different
    /// times.
    fn non_imminent_ttl(&mut self) -> String {
        let text = self.pick(INTEGERS);
        if text.trim().trim_start_matches('+').parse().is_ok_and(|n: i64| (1..=100).contains(&n)) {
            "0".into()
        } else {
            text
        }
    }

    fn pick(&mut self, from: &[&str]) -> String {
        from[self.rng.usize(..from.len())].to_owned()
    }

    fn expand_placeholder(&mut self, kind: &str, args: &mut Vec<Vec<u8>>) {
        let family = |rng: &mut Rng, name: char| format!("{name}{}", rng.u32(..4));
        let now_s = self.now_s;
        if let Some(word) = self.streams.expand_placeholder(kind, &mut self.rng) {
            args.push(word.into_bytes());
            return;
        }
        if let Some(word) = served::expand_placeholder(kind, &mut self.rng) {
            args.push(word.into_bytes());
            return;
        }
        let text = match kind {
            "s" | "l" | "h" | "t" | "z" | "y" | "b" | "g" | "r" | "q" | "u" => {
                family(&mut self.rng, kind.as_bytes()[0].into())
            }
            "hl" => family(&mut self.rng, 'p'),
            "zt" if self.rng.u32(..4) == 0 => family(&mut self.rng, 't'),
            "zt" => family(&mut self.rng, 'z'),
            "k" => {
                let name = self.pick(&["s", "l", "h", "t", "z", "x", "b"]);
                family(&mut self.rng, name.as_bytes()[0].into())
            }
            "v" => match self.rng.u32(..8) {
                0..3 => self.rng.u32(..200).to_string(),
                3 => "x".repeat(self.rng.usize(..70)),
                4 => self.pick(INTEGERS),
                5 => "a b\r\n\"c\"".into(),
                _ => format!("value{}", self.rng.u32(..10)),
            },
            "n" => self.pick(INTEGERS),
            // Redis wraps this counter to a negative value on overflow.
            "nread" => self.pick(INTEGERS).replace("9223372036854775807", "9223372036854770000"),
            "nt" => self.non_imminent_ttl(),
            // A negative count returns that many elements, so large ones are avoided.
            "n2" => self.pick(&[
                "0",
                "1",
                "-1",
                "5",
                "-5",
                "abc",
                "1.5",
                "9223372036854775807",
                "-9223372036854775808",
            ]),
            "i" => (self.rng.i32(-6..9)).to_string(),
            "c" => self.pick(&["0", "1", "1", "2", "2", "3", "4", "-1", "100", "abc"]),
            "f" => format!("f{}", self.rng.u32(..8)),
            "m" => match self.rng.u32(..12) {
                0 => "m".repeat(self.rng.usize(60..70)),
                1..4 => self.rng.u32(..12).to_string(),
                _ => format!("m{}", self.rng.u32(..10)),
            },
            "int" => (self.rng.i32(-20..20)).to_string(),
            "d" => self.pick(FLOATS),
            "d2" if self.rng.u32(..20) == 0 => self.pick(FLOATS),
            "d2" => self.pick(SCORES),
            "sc" => match self.rng.u32(..6) {
                0 => "-inf".into(),
                1 => "+inf".into(),
                2 => format!("({}", self.pick(SCORES)),
                3 if self.rng.u32(..4) == 0 => self.pick(&["(abc", "", "(", "nan"]),
                _ => self.pick(SCORES),
            },
            "lx" => match self.rng.u32(..6) {
                0 => "-".into(),
                1 => "+".into(),
                2 => format!("(m{}", self.rng.u32(..10)),
                3 if self.rng.u32(..4) == 0 => self.pick(&["abc", "", "(", "[", "-x"]),
                _ => format!("[m{}", self.rng.u32(..10)),
            },
            // TTLs exceed the longest run, because the servers would expire keys at different times. They are
            // also distinct, so that comparing two does not depend on timing.
            "ttl" if self.rng.u32(..3) > 0 => self.rng.u32(10_000..99_999).to_string(),
            "pttl" if self.rng.u32(..3) > 0 => self.rng.u32(10_000_000..99_999_999).to_string(),
            "ttl" => self.pick(&["0", "-1"]),
            "pttl" => self.pick(&["0", "-5"]),
            "at" => (now_s + 1000 * u64::from(self.rng.u32(1..9))).to_string(),
            "pat" => (now_s * 1000 + 1_000_000 * u64::from(self.rng.u32(1..9))).to_string(),
            "p" => self.pick(PATTERNS),
            "type" => self.pick(&["string", "list", "hash", "set", "zset", "ZSET", "foo"]),
            "db" => self.pick(&["0", "0", "1", "15", "16", "-1"]),
            "bi" => self.rng.u32(..160).to_string(),
            "bj" => self.rng.i32(-170..170).to_string(),
            "bo" => self.pick(BIT_OFFSETS),
            "bo2" => match self.rng.bool() {
                true => self.rng.u32(..300).to_string(),
                false => format!("#{}", self.rng.u32(..20)),
            },
            "bt" => self.pick(&["u8", "i8", "u63", "i64", "u1", "i1", "u64", "i65", "u0", "x8", "", "i"]),
            "bt2" => match self.rng.bool() {
                true => format!("i{}", self.rng.u32(1..=64)),
                false => format!("u{}", self.rng.u32(1..=63)),
            },
            "bn" => self.pick(INTEGERS),
            "bn2" => match self.rng.u32(..4) {
                0 => self.rng.i64(..).to_string(),
                1 => self.pick(&["9223372036854775807", "-9223372036854775808", "0", "-1"]),
                _ => self.rng.i32(-300..300).to_string(),
            },
            "ow" if self.rng.u32(..30) == 0 => "foo".into(),
            "ow" => self.pick(&["WRAP", "SAT", "FAIL", "wrap"]),
            "at2" => return self.push_coordinates(args),
            "rad" if self.rng.u32(..20) == 0 => self.pick(FLOATS),
            "rad" => self.pick(&["0", "1", "50", "120.5", "500", "1500", "4000", "9000", "20000", "100000"]),
            "gu" => self.pick(&["m", "km", "km", "km", "ft", "mi", "KM", "yards"]),
            "by" => self.pick(&["s*", "h*->f1", "h*->f2", "#", "*", "h*->", "s*x", "l*", "b*", "h1->f1"]),
            // Few values, so that conditions often hold. The digests are those of `2` and `hello`.
            "few" => self.pick(&["2", "hello", "get"]),
            "digest" => self.pick(&["fb95a7322f5da314", "9555E8555C62DCFD", "0000000000000000"]),
            "double" => {
                format!("{:e}", (self.rng.f64() - 0.5) * f64::from_bits(self.rng.u64(900..1150) << 52))
            }
            "policy" => self.pick(&["KEEPREF", "DELREF", "ACKED"]),
            "fields" => return self.push_counted("FIELDS", 1, "{f}", args),
            "pairs" => return self.push_counted("FIELDS", 1, "{f} {v}", args),
            "ids" => return self.push_counted("IDS", 1, "{id}", args),
            "polygon" => return self.push_counted("BYPOLYGON", 3, "{near}", args),
            "near" => {
                args.push(format!("{:.6}", 12.0 + self.rng.f64() * 5.0).into());
                format!("{:.6}", 37.0 + self.rng.f64() * 4.0)
            }
            "payload" => {
                let at = self.rng.usize(..self.payloads.len());
                args.push(self.payloads[at].clone());
                return;
            }
            many => return self.many(many, args),
        };
        args.push(text.into_bytes());
    }

    /// Appends the keyword, a count of at least `least`, and that many expansions of `item`.
    fn push_counted(&mut self, keyword: &str, least: usize, item: &str, args: &mut Vec<Vec<u8>>) {
        let count = least + self.rng.usize(..3);
        args.extend([keyword.into(), count.to_string().into()]);
        (0..count).for_each(|_| self.expand(item, args));
    }

    /// Appends a longitude and a latitude; about half of the points are close together. Six decimals avoid
    /// equal distances, whose order is undefined.
    fn push_coordinates(&mut self, args: &mut Vec<Vec<u8>>) {
        let (longitude, latitude) = match self.rng.u32(..20) {
            0 => (self.pick(FLOATS), format!("{:.6}", self.rng.f64() * 180.0 - 90.0)),
            1..9 => (
                format!("{:.6}", self.rng.f64() * 360.0 - 180.0),
                format!("{:.6}", self.rng.f64() * 170.0 - 85.0),
            ),
            _ => {
                (format!("{:.6}", 13.0 + self.rng.f64() * 3.0), format!("{:.6}", 38.0 + self.rng.f64() * 2.0))
            }
        };
        args.extend([longitude.into_bytes(), latitude.into_bytes()]);
    }

    /// Appends enough elements to exceed every compact encoding.
    fn many(&mut self, kind: &str, args: &mut Vec<Vec<u8>>) {
        let count = self.rng.usize(100..700);
        for _ in 0..count {
            let n = self.rng.u32(..2000);
            match kind {
                "many" => args.push(format!("m{n}").into()),
                "manyints" => args.push(n.to_string().into()),
                "manypairs" => args.extend([format!("f{n}").into(), n.to_string().into()]),
                "manysame" => args.extend([b"0".to_vec(), format!("m{n}").into()]),
                "manyscored" => args.extend([(n % 37).to_string().into(), format!("m{n}").into()]),
                unknown => panic!("unknown template placeholder: {unknown}"),
            }
        }
    }
}

/// Redis 8.8 sends two replies to SET with GET and a malformed digest, which would misalign all later replies.
fn repair_digest(args: &mut [Vec<u8>]) {
    let Some(at) = args.iter().position(|arg| arg.starts_with(b"IFD")) else { return };
    if args.iter().skip(at + 2).any(|arg| arg.as_slice() == b"GET") && args[at + 1].len() != 16 {
        args[at + 1] = vec![b'0'; 16];
    }
}

/// Returns the index after the bracket that matches the leading one.
fn closing(text: &str) -> usize {
    let mut depth = 0;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'(' | b'[' => depth += 1,
            b')' | b']' => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return at + 1;
        }
    }
    panic!("unbalanced template {text}");
}
