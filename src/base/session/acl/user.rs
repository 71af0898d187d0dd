//! An ACL user: its enabled flag, passwords and selectors. Passwords are stored only as SHA-256 hashes.

use super::selector::{Denied, Selector};
use super::{DbContext, RuleError, catalogue};
use sha2::{Digest, Sha256};
use subtle::{Choice, ConstantTimeEq};

pub(crate) type PasswordHash = [u8; 32];

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct User {
    pub name: String,
    pub enabled: bool,
    pub no_password: bool,
    passwords: Vec<[u8; 32]>,
    /// The `sanitize-payload` flag. It is only stored and displayed, because payloads are always validated.
    sanitize: Option<bool>,
    /// New selectors start with access to all channels.
    channels_open: bool,
    root: Selector,
    selectors: Vec<Selector>,
}

impl User {
    /// Creates a disabled user with no passwords and no permissions.
    pub(crate) fn new(name: &str) -> Self {
        User {
            name: name.to_owned(),
            enabled: false,
            no_password: false,
            passwords: Vec::new(),
            sanitize: None,
            channels_open: false,
            root: Selector::default(),
            selectors: Vec::new(),
        }
    }

    /// Sets the default channel access for `reset` and new selectors. With `is_fresh`, also resets the root
    /// selector.
    pub(crate) fn begin_with_channels(&mut self, open: bool, is_fresh: bool) {
        self.channels_open = open;
        if is_fresh {
            self.root = self.initial_selector();
        }
    }

    fn initial_selector(&self) -> Selector {
        if self.channels_open { Selector::with_channels() } else { Selector::default() }
    }

    /// The default user when nothing is configured: enabled, `nopass`, unrestricted.
    pub(crate) fn default_user() -> Self {
        User { enabled: true, no_password: true, root: Selector::unlimited(), ..User::new("default") }
    }

    /// Applies `requirepass`: replaces all passwords with this one, or sets `nopass`.
    pub(crate) fn set_password(&mut self, password: Option<&[u8]>) {
        self.passwords.clear();
        self.no_password = password.is_none();
        self.passwords.extend(password.map(hash));
    }

    /// An enabled user without permissions that accepts exactly these passwords.
    pub(crate) fn with_passwords(passwords: impl Iterator<Item = impl AsRef<[u8]>>) -> Self {
        let passwords = passwords.map(|password| hash(password.as_ref())).collect();
        User { enabled: true, passwords, ..User::new("") }
    }

    pub(crate) fn has_password(&self) -> bool {
        !self.passwords.is_empty()
    }

    /// Unlike [`Self::accepts`], it ignores `off` and `nopass`.
    pub(crate) fn lists_password(&self, password: &[u8]) -> bool {
        self.passwords.contains(&hash(password))
    }

    pub(crate) fn has_passwords_of(&self, other: &User) -> bool {
        self.no_password == other.no_password && self.passwords == other.passwords
    }

    pub(crate) fn copy_passwords(&mut self, other: &User) {
        self.no_password = other.no_password;
        self.passwords.clone_from(&other.passwords);
    }

    /// Checks a password in constant time, regardless of which stored password matches.
    pub(crate) fn accepts(&self, password: &[u8]) -> bool {
        self.accepts_hash(&hash(password))
    }

    pub(crate) fn accepts_hash(&self, given: &PasswordHash) -> bool {
        let fits = self.passwords.iter().fold(Choice::from(0), |found, known| found | known.ct_eq(given));
        (bool::from(fits) || self.no_password) && self.enabled
    }

    pub(crate) fn is_unlimited(&self) -> bool {
        self.root.is_unlimited() || self.selectors.iter().any(Selector::is_unlimited)
    }

    /// Whether the user may run a command without keys, named as in a rule: `info` or `client|kill`.
    pub(crate) fn may_run(&self, command: &str) -> bool {
        self.is_unlimited() || {
            let argv: Vec<&[u8]> = command.split('|').map(str::as_bytes).collect();
            self.denies(catalogue::of_request(&argv), &argv, &[]).is_none()
        }
    }

    /// Whether the text of the rules parses back to the same permissions.
    pub(crate) fn has_exact_text(&self) -> bool {
        std::iter::once(&self.root).chain(&self.selectors).all(Selector::has_exact_text)
    }

    pub(crate) fn drop_rules_without_effect(&mut self) {
        std::iter::once(&mut self.root)
            .chain(&mut self.selectors)
            .for_each(Selector::drop_rules_without_effect);
    }

    /// Like `apply`, for a rule that may have taken effect already.
    pub(super) fn apply_again(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        match self.apply(rule) {
            Err(RuleError::NoSuchPassword | RuleError::AfterAllKeys | RuleError::AfterAllChannels) => {}
            result => result?,
        }
        if self.selectors.split_last().is_some_and(|(last, earlier)| earlier.contains(last)) {
            self.selectors.pop();
        }
        Ok(())
    }

    /// Applies one ACL SETUSER rule.
    pub(crate) fn apply(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        let is = |name: &str| rule.eq_ignore_ascii_case(name.as_bytes());
        if is("on") {
            self.enabled = true;
        } else if is("off") {
            self.enabled = false;
        } else if is("nopass") {
            self.no_password = true;
            self.passwords.clear();
        } else if is("resetpass") {
            self.no_password = false;
            self.passwords.clear();
        } else if is("skip-sanitize-payload") {
            self.sanitize = Some(false);
        } else if is("sanitize-payload") {
            self.sanitize = Some(true);
        } else if is("reset") {
            let open = self.channels_open;
            *self = User { sanitize: Some(true), ..User::new(&self.name) };
            self.begin_with_channels(open, true);
        } else if is("clearselectors") {
            self.selectors.clear();
        } else {
            match rule {
                // Scripts pass unset variables, and Redis ignores them.
                [] => {}
                [b'>', password @ ..] => self.add(hash(password)),
                [b'#', hex @ ..] => self.add(read_hash(hex)?),
                [b'<', password @ ..] => self.remove(&hash(password))?,
                [b'!', hex @ ..] => self.remove(&read_hash(hex)?)?,
                [b'(', inner @ .., b')'] => {
                    let mut selector = self.initial_selector();
                    for word in inner.split(|byte| *byte == b' ').filter(|word| !word.is_empty()) {
                        selector.apply(word)?;
                    }
                    self.selectors.push(selector);
                }
                _ => self.root.apply(rule)?,
            }
        }
        Ok(())
    }

    fn add(&mut self, password: [u8; 32]) {
        self.no_password = false;
        if !self.passwords.contains(&password) {
            self.passwords.push(password);
        }
    }

    fn remove(&mut self, password: &[u8; 32]) -> Result<(), RuleError> {
        let at =
            self.passwords.iter().position(|known| known == password).ok_or(RuleError::NoSuchPassword)?;
        self.passwords.remove(at);
        Ok(())
    }

    /// `None` if any selector allows the request in database 0. Otherwise the denial of the selector that came closest.
    pub(crate) fn denies(&self, index: Option<usize>, argv: &[&[u8]], keys: &[usize]) -> Option<Denied> {
        self.check(index, argv, keys.iter().copied(), DbContext::FIRST)
    }

    /// [`User::denies`] for key positions that are not in a slice.
    pub(crate) fn check(
        &self,
        index: Option<usize>,
        argv: &[&[u8]],
        keys: impl Iterator<Item = usize> + Clone,
        context: DbContext,
    ) -> Option<Denied> {
        // The database is checked first, so that denial is the furthest from success.
        let progress = |denied: &Denied| (!matches!(denied, Denied::Database(_)), *denied);
        let mut nearest = self.root.check(index, argv, keys.clone(), context)?;
        for selector in &self.selectors {
            nearest =
                std::cmp::max_by_key(nearest, selector.check(index, argv, keys.clone(), context)?, progress);
        }
        Some(nearest)
    }

    /// Whether a selector that allows the request also has read access to all keys.
    pub(crate) fn allows_key_patterns(
        &self,
        index: Option<usize>,
        argv: &[&[u8]],
        keys: impl Iterator<Item = usize> + Clone,
        context: DbContext,
    ) -> bool {
        std::iter::once(&self.root).chain(&self.selectors).any(|selector| {
            selector.may_read_all_keys() && selector.check(index, argv, keys.clone(), context).is_none()
        })
    }

    pub(crate) fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        std::iter::once(&self.root)
            .chain(&self.selectors)
            .any(|selector| selector.allows_channel(channel, is_pattern))
    }

    pub(crate) fn root(&self) -> &Selector {
        &self.root
    }

    pub(crate) fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// Database rules are omitted where possible, because only Valkey 9.1 and later can load them.
    pub(super) fn shows_databases(&self, has_latest_forms: bool) -> bool {
        has_latest_forms
            || !std::iter::once(&self.root).chain(&self.selectors).all(Selector::allows_all_databases)
    }

    pub(crate) fn flags(&self) -> Vec<&'static str> {
        self.flags_in(false)
    }

    pub(super) fn flags_in(&self, has_latest_forms: bool) -> Vec<&'static str> {
        let sanitize = self.sanitize.or(has_latest_forms.then_some(true));
        let mut flags = vec![if self.enabled { "on" } else { "off" }];
        flags.extend(self.no_password.then_some("nopass"));
        flags.extend(sanitize.map(|on| if on { "sanitize-payload" } else { "skip-sanitize-payload" }));
        flags
    }

    /// SHA-256 in hex.
    pub(crate) fn hashes(&self) -> impl Iterator<Item = String> {
        self.passwords.iter().map(hex::encode)
    }

    /// The user in the format of ACL LIST and ACL files.
    pub(crate) fn text(&self) -> String {
        self.text_in(false)
    }

    /// Also names the defaults that only some files list, so it is equal for equal users.
    pub(crate) fn full_text(&self) -> String {
        self.text_with(true, false)
    }

    pub(super) fn text_in(&self, has_latest_forms: bool) -> String {
        self.text_with(has_latest_forms, has_latest_forms)
    }

    fn text_with(&self, has_latest_forms: bool, as_written: bool) -> String {
        let shows_databases = self.shows_databases(has_latest_forms);
        let mut text = format!("user {} {}", self.name, self.flags_in(has_latest_forms).join(" "));
        for hash in self.hashes() {
            text.push_str(&format!(" #{hash}"));
        }
        text.push_str(&format!(" {}", self.root.text_with(shows_databases, as_written)));
        for selector in &self.selectors {
            text.push_str(&format!(" ({})", selector.text_with(shows_databases, as_written)));
        }
        text
    }
}

pub(crate) fn hash(password: &[u8]) -> PasswordHash {
    Sha256::digest(password).into()
}

fn read_hash(hex: &[u8]) -> Result<[u8; 32], RuleError> {
    // Redis accepts only lower-case digits.
    if hex.iter().any(u8::is_ascii_uppercase) {
        return Err(RuleError::BadHash);
    }
    let mut hash = [0; 32];
    hex::decode_to_slice(hex, &mut hash).map_err(|_| RuleError::BadHash)?;
    Ok(hash)
}

// Omits the hashes, because those of weak passwords can be cracked.
impl std::fmt::Debug for User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "User({}, {} passwords)", self.name, self.passwords.len())
    }
}
