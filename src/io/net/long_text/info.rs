//! The lines that are kept of a long INFO.
//!
//! Redis before 7.4 has a line for each first word of an error that a script has returned. Modules add lines too, so
//! each section has its own limit, and a long one cannot displace those after it.

const SECTION_BYTES_MAX: usize = 1 << 20;
const KEPT_BYTES_MAX: usize = 4 << 20;
const ERROR_COUNTER: &[u8] = b"errorstat_";
/// The counters that show why a master refuses writes.
const KNOWN_ERRORS: [&[u8]; 2] = [b"OOM:", b"NOREPLICAS:"];

#[derive(Default)]
pub(super) struct InfoLines {
    line: Vec<u8>,
    is_line_too_long: bool,
    section_bytes: usize,
    kept: Vec<u8>,
}

impl InfoLines {
    pub(super) fn read(&mut self, mut text: &[u8]) {
        while !text.is_empty() {
            let (part, rest) = text.split_at(memchr::memchr(b'\n', text).map_or(text.len(), |at| at + 1));
            text = rest;
            self.is_line_too_long |= self.line.len() + part.len() > SECTION_BYTES_MAX;
            if !self.is_line_too_long {
                self.line.extend_from_slice(part);
            }
            if part.ends_with(b"\n") {
                self.end_line();
            }
        }
    }

    pub(super) fn kept(&self) -> Vec<u8> {
        self.kept.clone()
    }

    fn end_line(&mut self) {
        let line = &self.line;
        if !self.is_line_too_long && line.starts_with(b"#") {
            self.section_bytes = 0;
        }
        let is_unknown = line
            .strip_prefix(ERROR_COUNTER)
            .is_some_and(|error| !KNOWN_ERRORS.iter().any(|known| error.starts_with(known)));
        let fits = !self.is_line_too_long
            && self.section_bytes + line.len() <= SECTION_BYTES_MAX
            && self.kept.len() + line.len() <= KEPT_BYTES_MAX;
        if fits && !is_unknown {
            self.section_bytes += line.len();
            self.kept.extend_from_slice(line);
        }
        self.line.clear();
        self.is_line_too_long = false;
    }
}
