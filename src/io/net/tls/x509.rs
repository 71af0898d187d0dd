//! Reads the fields of an X.509 certificate that rustls does not expose, and version 1 certificates, which it
//! refuses.
//!
//! Fields are borrowed from the input, so signatures are checked over the original bytes. The typed
//! `x509_cert::Certificate` is not used: it copies the fields, and it refuses certificates that OpenSSL, and
//! therefore Redis, accepts, such as those with a long serial number or a UniversalString in a name.

use std::net::IpAddr;
use x509_cert::der::asn1::{AnyRef, BitStringRef};
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::oid::db::rfc5280::{ID_CE_EXT_KEY_USAGE, ID_CE_NAME_CONSTRAINTS, ID_CE_SUBJECT_ALT_NAME};
use x509_cert::der::{Decode, Length, Reader, SliceReader, Tag, TagNumber, Tagged};

const VERSION: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };
const EXTENSIONS: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(3) };
const DNS_NAME: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber(2) };
const IP_ADDRESS: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber(7) };
/// The string types in which ASCII text has the same bytes.
const STRINGS: [Tag; 4] = [Tag::Utf8String, Tag::PrintableString, Tag::TeletexString, Tag::Ia5String];

/// The unread elements of a SEQUENCE or SET.
#[derive(Clone, Copy)]
struct Elements<'a>(&'a [u8]);

impl<'a> Elements<'a> {
    fn any(&mut self) -> Option<AnyRef<'a>> {
        let mut reader = SliceReader::new(self.0).ok()?;
        let tag = Tag::decode(&mut reader).ok()?;
        let length = read_length(&mut reader)?;
        let content = reader.read_slice(length).ok()?;
        self.0 = reader.read_slice(reader.remaining_len()).ok()?;
        AnyRef::new(tag, content).ok()
    }

    /// The content of the next element, which must have this tag.
    fn take(&mut self, tag: Tag) -> Option<&'a [u8]> {
        self.any().filter(|element| element.tag() == tag).map(AnyRef::value)
    }

    /// The next SEQUENCE with its header, and its content.
    fn sequence_with_header(&mut self) -> Option<(&'a [u8], &'a [u8])> {
        let before = self.0;
        let content = self.take(Tag::Sequence)?;
        Some((before.get(..before.len() - self.0.len())?, content))
    }

    /// A bit string of whole bytes.
    fn bits(&mut self) -> Option<&'a [u8]> {
        self.any()?.decode_as::<BitStringRef<'a>>().ok()?.as_bytes()
    }

    fn next_is(mut self, tag: Tag) -> bool {
        self.take(tag).is_some()
    }

    fn end(self) -> Option<()> {
        self.0.is_empty().then_some(())
    }
}

/// Unlike `Length::decode`, accepts a length that is not in its shortest form, as OpenSSL does.
fn read_length(reader: &mut SliceReader<'_>) -> Option<Length> {
    let Some(first @ 0x81..=0x83) = reader.peek_byte() else { return Length::decode(reader).ok() };
    let (_, digits) = reader.read_slice(Length::from(1 + (first & 0x7f))).ok()?.split_first()?;
    Some(Length::from(digits.iter().fold(0_u32, |length, byte| length << 8 | u32::from(*byte))))
}

pub(super) struct PublicKey<'a> {
    /// The content of its AlgorithmIdentifier.
    pub algorithm: &'a [u8],
    pub key: &'a [u8],
}

impl<'a> PublicKey<'a> {
    /// From the content of a SubjectPublicKeyInfo.
    pub(super) fn parse(content: &'a [u8]) -> Option<Self> {
        let mut der = Elements(content);
        let key = PublicKey { algorithm: der.take(Tag::Sequence)?, key: der.bits()? };
        der.end().map(|()| key)
    }
}

/// An extension's OID and its remaining elements.
type Extension<'a> = (&'a [u8], Elements<'a>);

pub(super) struct Certificate<'a> {
    /// The certificate has no version field, and therefore no extensions.
    pub is_version_1: bool,
    /// The bytes that the issuer signed.
    pub signed: &'a [u8],
    pub signature_algorithm: &'a [u8],
    pub signature: &'a [u8],
    pub issuer: &'a [u8],
    /// notBefore and notAfter.
    pub validity: [AnyRef<'a>; 2],
    pub subject: &'a [u8],
    /// The whole SubjectPublicKeyInfo.
    pub key_info: &'a [u8],
    pub public_key: PublicKey<'a>,
    pub has_alt_name: bool,
    pub has_name_constraints: bool,
    extensions: Vec<Extension<'a>>,
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut outer = Elements(bytes);
        let mut parts = Elements(outer.take(Tag::Sequence)?);
        outer.end()?;
        let (signed, fields) = parts.sequence_with_header()?;
        let (signature_algorithm, signature) = (parts.take(Tag::Sequence)?, parts.bits()?);
        parts.end()?;

        let mut fields = Elements(fields);
        let is_version_1 = !fields.next_is(VERSION);
        if !is_version_1 {
            fields.take(VERSION)?;
        }
        fields.take(Tag::Integer)?;
        if fields.take(Tag::Sequence)? != signature_algorithm {
            return None;
        }
        let issuer = fields.take(Tag::Sequence)?;
        let mut dates = Elements(fields.take(Tag::Sequence)?);
        let validity = [dates.any()?, dates.any()?];
        let subject = fields.take(Tag::Sequence)?;
        let (key_info, key) = fields.sequence_with_header()?;
        let extensions = if is_version_1 { fields.end().map(|()| Vec::new())? } else { extensions(fields)? };
        let has = |wanted: &[u8]| extensions.iter().any(|(id, _)| *id == wanted);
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
            has_alt_name: has(ID_CE_SUBJECT_ALT_NAME.as_bytes()),
            has_name_constraints: has(ID_CE_NAME_CONSTRAINTS.as_bytes()),
            extensions,
        })
    }

    /// The items of an extension whose value is a SEQUENCE.
    fn list_in(&self, extension: ObjectIdentifier) -> Option<Elements<'a>> {
        let &(_, mut rest) = self.extensions.iter().find(|(id, _)| *id == extension.as_bytes())?;
        if rest.next_is(Tag::Boolean) {
            rest.any()?;
        }
        Elements(rest.take(Tag::OctetString)?).take(Tag::Sequence).map(Elements)
    }

    /// A certificate without an extendedKeyUsage allows every purpose.
    pub(super) fn allows(&self, purpose: ObjectIdentifier) -> bool {
        if self.extensions.iter().all(|(id, _)| *id != ID_CE_EXT_KEY_USAGE.as_bytes()) {
            return true;
        }
        let Some(mut list) = self.list_in(ID_CE_EXT_KEY_USAGE) else { return false };
        std::iter::from_fn(|| list.take(Tag::ObjectIdentifier)).any(|id| id == purpose.as_bytes())
    }

    /// The DNS names and IP addresses in the subjectAltName.
    pub(super) fn alt_names(&self) -> Option<Vec<String>> {
        let mut list = self.list_in(ID_CE_SUBJECT_ALT_NAME)?;
        let mut names = Vec::new();
        while let Some(name) = list.any() {
            let bytes = name.value();
            if name.tag() == DNS_NAME {
                names.push(String::from_utf8_lossy(bytes).into_owned());
            } else if name.tag() == IP_ADDRESS {
                let version_4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                let ip = version_4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                names.extend(ip.ok().map(|ip| ip.to_string()));
            }
        }
        Some(names)
    }

    /// The subject's common name, if it has exactly one.
    pub(super) fn common_name(&self) -> Option<&'a str> {
        let mut found = Vec::new();
        let mut sets = Elements(self.subject);
        while sets.end().is_none() {
            let mut attributes = Elements(sets.take(Tag::Set)?);
            while attributes.end().is_none() {
                let mut attribute = Elements(attributes.take(Tag::Sequence)?);
                if attribute.take(Tag::ObjectIdentifier)? == COMMON_NAME.as_bytes() {
                    found.push(attribute.any()?);
                }
            }
        }
        match found[..] {
            [name] if STRINGS.contains(&name.tag()) => std::str::from_utf8(name.value()).ok(),
            _ => None,
        }
    }
}

/// The extensions, read from the fields after the public key.
fn extensions(mut fields: Elements<'_>) -> Option<Vec<Extension<'_>>> {
    let mut found = Vec::new();
    while fields.end().is_none() {
        let field = fields.any()?;
        if field.tag() != EXTENSIONS {
            continue;
        }
        let mut list = Elements(Elements(field.value()).take(Tag::Sequence)?);
        while list.end().is_none() {
            let mut extension = Elements(list.take(Tag::Sequence)?);
            let id = extension.take(Tag::ObjectIdentifier)?;
            found.push((id, extension));
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes an element with a two-byte length, which is longer than DER allows for short content.
    fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        [&[tag, 0x82][..], &(content.len() as u16).to_be_bytes(), &content].concat()
    }

    #[test]
    fn version_1_certificate_that_is_not_strict_der_keeps_its_signed_bytes() {
        let attribute = |id: &[u8], tag, text: &[u8]| {
            element(0x31, &[&element(0x30, &[&element(0x06, &[id]), &element(tag, &[text])])])
        };
        let universal_string = attribute(&[0x55, 0x04, 0x0a], 0x1c, b"\0\0\0o");
        let name = element(0x30, &[&universal_string, &attribute(COMMON_NAME.as_bytes(), 0x0c, b"redis")]);
        let long_serial = element(0x02, &[&[1; 32]]);
        let algorithm = element(0x30, &[&element(0x06, &[&[0x2b, 0x65, 0x70]])]);
        let validity =
            element(0x30, &[&element(0x17, &[b"691231000000Z"]), &element(0x17, &[b"300101000000Z"])]);
        let key = element(0x30, &[&algorithm, &element(0x03, &[b"\0key"])]);
        let signed = element(0x30, &[&long_serial, &algorithm, &name, &validity, &name, &key]);
        let bytes = element(0x30, &[&signed, &algorithm, &element(0x03, &[b"\0signature"])]);

        let certificate = Certificate::parse(&bytes).unwrap();
        assert!(certificate.is_version_1);
        assert_eq!((certificate.signed, certificate.key_info), (&signed[..], &key[..]));
        assert_eq!((certificate.signature, certificate.public_key.key), (&b"signature"[..], &b"key"[..]));
        assert_eq!(certificate.common_name(), Some("redis"));
        assert!((0..bytes.len()).all(|length| Certificate::parse(&bytes[..length]).is_none()));
    }
}
