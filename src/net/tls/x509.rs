//! Reads the fields of an X.509 certificate that rustls does not expose, and version 1 certificates, which it refuses.

const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OID: u8 = 0x06;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
/// UTF8String, PrintableString, TeletexString and IA5String: ASCII is the same bytes in each.
const STRINGS: [u8; 4] = [0x0c, 0x13, 0x14, 0x16];

const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x1e];

/// DER elements that follow each other.
struct Der<'a>(&'a [u8]);

impl<'a> Der<'a> {
    /// The tag and the content of the next element.
    fn any(&mut self) -> Option<(u8, &'a [u8])> {
        let (&tag, rest) = self.0.split_first()?;
        let (&first, rest) = rest.split_first()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x83 => {
                let (bytes, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                (bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
            }
            _ => return None,
        };
        let (content, after) = rest.split_at_checked(length)?;
        self.0 = after;
        Some((tag, content))
    }

    fn take(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.any().and_then(|(found, content)| (found == tag).then_some(content))
    }

    /// The next element with its header, and its content.
    fn take_whole(&mut self, tag: u8) -> Option<(&'a [u8], &'a [u8])> {
        let before = self.0;
        let content = self.take(tag)?;
        Some((before.get(..before.len() - self.0.len())?, content))
    }

    /// A bit string of whole bytes.
    fn bits(&mut self) -> Option<&'a [u8]> {
        self.take(BIT_STRING)?.strip_prefix(&[0])
    }

    fn next_is(&self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    fn end(&self) -> Option<()> {
        self.0.is_empty().then_some(())
    }
}

pub(super) struct PublicKey<'a> {
    /// The content of its AlgorithmIdentifier.
    pub algorithm: &'a [u8],
    pub key: &'a [u8],
}

impl<'a> PublicKey<'a> {
    /// From the content of a SubjectPublicKeyInfo.
    pub(super) fn parse(content: &'a [u8]) -> Option<Self> {
        let mut der = Der(content);
        let key = PublicKey { algorithm: der.take(SEQUENCE)?, key: der.bits()? };
        der.end().map(|()| key)
    }
}

pub(super) struct Certificate<'a> {
    /// It has no version field, and so no extensions.
    pub is_version_1: bool,
    /// The bytes that the issuer signed.
    pub signed: &'a [u8],
    pub signature_algorithm: &'a [u8],
    pub signature: &'a [u8],
    pub issuer: &'a [u8],
    /// Tag and text of notBefore and notAfter.
    pub validity: [(u8, &'a [u8]); 2],
    subject: &'a [u8],
    /// The whole SubjectPublicKeyInfo.
    pub key_info: &'a [u8],
    pub public_key: PublicKey<'a>,
    pub has_alt_name: bool,
    pub has_name_constraints: bool,
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut outer = Der(bytes);
        let mut parts = Der(outer.take(SEQUENCE)?);
        outer.end()?;
        let (signed, fields) = parts.take_whole(SEQUENCE)?;
        let (signature_algorithm, signature) = (parts.take(SEQUENCE)?, parts.bits()?);
        parts.end()?;

        let mut fields = Der(fields);
        let is_version_1 = !fields.next_is(VERSION);
        if !is_version_1 {
            fields.take(VERSION)?;
        }
        fields.take(INTEGER)?;
        if fields.take(SEQUENCE)? != signature_algorithm {
            return None;
        }
        let issuer = fields.take(SEQUENCE)?;
        let mut dates = Der(fields.take(SEQUENCE)?);
        let validity = [dates.any()?, dates.any()?];
        let subject = fields.take(SEQUENCE)?;
        let (key_info, key) = fields.take_whole(SEQUENCE)?;
        let extensions =
            if is_version_1 { fields.end().map(|()| Vec::new())? } else { extension_ids(fields)? };
        Some(Certificate {
            is_version_1,
            signed,
            signature_algorithm,
            signature,
            issuer,
            validity,
            subject,
            key_info,
            public_key: PublicKey::parse(key)?,
            has_alt_name: extensions.contains(&SUBJECT_ALT_NAME),
            has_name_constraints: extensions.contains(&NAME_CONSTRAINTS),
        })
    }

    /// The subject's common name, if it has exactly one.
    pub(super) fn common_name(&self) -> Option<&'a str> {
        let mut found = Vec::new();
        let mut sets = Der(self.subject);
        while sets.end().is_none() {
            let mut attributes = Der(sets.take(SET)?);
            while attributes.end().is_none() {
                let mut attribute = Der(attributes.take(SEQUENCE)?);
                if attribute.take(OID)? == COMMON_NAME {
                    found.push(attribute.any()?);
                }
            }
        }
        match found[..] {
            [(tag, text)] if STRINGS.contains(&tag) => std::str::from_utf8(text).ok(),
            _ => None,
        }
    }
}

/// Extension OIDs, read from the fields after the public key.
fn extension_ids(mut fields: Der<'_>) -> Option<Vec<&[u8]>> {
    let mut ids = Vec::new();
    while fields.end().is_none() {
        let (EXTENSIONS, content) = fields.any()? else { continue };
        let mut list = Der(Der(content).take(SEQUENCE)?);
        while list.end().is_none() {
            ids.push(Der(list.take(SEQUENCE)?).take(OID)?);
        }
    }
    Some(ids)
}
