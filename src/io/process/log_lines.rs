//! Keeps each record of the terminal log format on one line.
//!
//! Messages quote clients, scripts and other servers. A line break in such text would forge a log record.

use crate::base::stdx::text::one_line;
use slog::{OwnedKVList, Record};
use slog_term::{Decorator, RecordDecorator};
use std::io::{self, Write};

/// Escapes control characters in the message and in the values of a record.
pub(crate) struct SingleLine<D>(pub(crate) D);

impl<D: Decorator> Decorator for SingleLine<D> {
    fn with_record<F>(&self, record: &Record, values: &OwnedKVList, format: F) -> io::Result<()>
    where
        F: FnOnce(&mut dyn RecordDecorator) -> io::Result<()>,
    {
        self.0.with_record(record, values, |inner| format(&mut Escaping { inner, in_text: false }))
    }
}

struct Escaping<'a> {
    inner: &'a mut dyn RecordDecorator,
    /// False for the parts that the formatter supplies, such as the final line break.
    in_text: bool,
}

impl Write for Escaping<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.in_text {
            return self.inner.write(bytes);
        }
        self.inner.write_all(one_line(&String::from_utf8_lossy(bytes)).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

macro_rules! forward {
    ($($method:ident: $in_text:literal,)*) => {$(
        fn $method(&mut self) -> io::Result<()> {
            self.in_text = $in_text;
            self.inner.$method()
        }
    )*};
}

impl RecordDecorator for Escaping<'_> {
    forward! {
        start_msg: true,
        start_value: true,
        reset: false,
        start_whitespace: false,
        start_timestamp: false,
        start_level: false,
        start_comma: false,
        start_key: false,
        start_location: false,
        start_separator: false,
    }
}
