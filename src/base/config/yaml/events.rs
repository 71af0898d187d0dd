//! The events of the YAML parser that serde_yaml uses, read one at a time.

#![allow(unsafe_code, reason = "libyaml's event parser has only an unsafe API")]

use libyaml_rs as yaml;
use std::ffi::CStr;
use std::marker::PhantomData;
use std::mem::MaybeUninit;

pub(super) type Anchor = Vec<u8>;

/// `bytes` is the length of the text and the tag. A plain scalar may also be a number, a boolean or null.
pub(super) enum Event {
    Scalar { anchor: Option<Anchor>, bytes: usize, text: String, is_plain: bool },
    CollectionStart { anchor: Option<Anchor>, bytes: usize, is_map: bool },
    CollectionEnd,
    Alias(Anchor),
    Other,
}

/// libyaml's event parser over a borrowed text. Yields each event with its line and column, counted from 1.
pub(super) struct Parser<'text> {
    /// Initialized. It points to itself, so it lives on the heap and is accessed only through this pointer.
    raw: *mut yaml::yaml_parser_t,
    text: PhantomData<&'text str>,
}

impl<'text> Parser<'text> {
    pub(super) fn new(text: &'text str) -> Option<Self> {
        let raw = Box::into_raw(Box::<yaml::yaml_parser_t>::new_uninit());
        // SAFETY: `raw` is a live allocation of the right type, and it is freed here only if no `Parser` owns it.
        // The text outlives the parser by the lifetime parameter.
        unsafe {
            if yaml::yaml_parser_initialize(raw.cast()).fail {
                drop(Box::from_raw(raw));
                return None;
            }
            yaml::yaml_parser_set_encoding(raw.cast(), yaml::YAML_UTF8_ENCODING);
            yaml::yaml_parser_set_input_string(raw.cast(), text.as_ptr(), text.len() as u64);
        }
        Some(Parser { raw: raw.cast(), text: PhantomData })
    }
}

impl Iterator for Parser<'_> {
    type Item = (Event, (usize, usize));

    fn next(&mut self) -> Option<Self::Item> {
        let mut raw = MaybeUninit::<yaml::yaml_event_t>::uninit();
        // SAFETY: the parser is initialized. A successful call initializes the event, whose type selects the union
        // field that is read. Its strings are null or NUL-terminated, and are copied before the event is deleted.
        // A scalar's value is never null and has `length` bytes.
        unsafe {
            if yaml::yaml_parser_parse(self.raw, raw.as_mut_ptr()).fail {
                return None;
            }
            let raw = raw.assume_init_mut();
            let string =
                |start: *mut u8| (!start.is_null()).then(|| CStr::from_ptr(start.cast()).to_bytes().to_vec());
            let length = |start: *mut u8| string(start).map_or(0, |bytes| bytes.len());
            let event = match raw.type_ {
                yaml::YAML_NO_EVENT | yaml::YAML_STREAM_END_EVENT => None,
                yaml::YAML_SCALAR_EVENT => {
                    let scalar = raw.data.scalar;
                    let bytes = scalar.length as usize + length(scalar.tag);
                    let value = std::slice::from_raw_parts(scalar.value, scalar.length as usize);
                    let text = String::from_utf8_lossy(value).into_owned();
                    let is_plain = scalar.style == yaml::YAML_PLAIN_SCALAR_STYLE
                        && string(scalar.tag).is_none_or(|tag| !tag.ends_with(b":str"));
                    Some(Event::Scalar { anchor: string(scalar.anchor), bytes, text, is_plain })
                }
                yaml::YAML_SEQUENCE_START_EVENT => {
                    let start = raw.data.sequence_start;
                    Some(Event::CollectionStart {
                        anchor: string(start.anchor),
                        bytes: length(start.tag),
                        is_map: false,
                    })
                }
                yaml::YAML_MAPPING_START_EVENT => {
                    let start = raw.data.mapping_start;
                    Some(Event::CollectionStart {
                        anchor: string(start.anchor),
                        bytes: length(start.tag),
                        is_map: true,
                    })
                }
                yaml::YAML_SEQUENCE_END_EVENT | yaml::YAML_MAPPING_END_EVENT => Some(Event::CollectionEnd),
                yaml::YAML_ALIAS_EVENT => {
                    Some(Event::Alias(string(raw.data.alias.anchor).unwrap_or_default()))
                }
                _ => Some(Event::Other),
            };
            let at = (raw.start_mark.line as usize + 1, raw.start_mark.column as usize + 1);
            yaml::yaml_event_delete(raw);
            Some((event?, at))
        }
    }
}

impl Drop for Parser<'_> {
    fn drop(&mut self) {
        // SAFETY: `new` allocated the parser as this box and initialized it; nothing uses it afterwards.
        unsafe {
            yaml::yaml_parser_delete(self.raw);
            drop(Box::from_raw(self.raw.cast::<MaybeUninit<yaml::yaml_parser_t>>()));
        }
    }
}
