//! Sequential binary reader and writer with little-endian numbers and length prefixes. Safe on untrusted
//! input: every read checks the remaining bytes and the caller's limit, and nothing is allocated based on a
//! declared length.

/// A decoding error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("data ends in the middle of a value")]
    Short,
    #[error("data has trailing bytes")]
    Trailing,
    #[error("a length is larger than allowed")]
    TooLong,
    #[error("data contains an invalid value")]
    Meaningless,
    /// Records are checksummed or authenticated, so an unknown kind is not damage.
    #[error("its kind, {0}, comes from a newer version: upgrade Vedette")]
    NewerKind(u8),
}

/// A reader over the remaining bytes.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Reader { rest: bytes }
    }

    fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        let (head, rest) = self.rest.split_at_checked(count).ok_or(Malformed::Short)?;
        self.rest = rest;
        Ok(head)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        self.take(N)?.try_into().map_err(|_| Malformed::Short)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, Malformed> {
        Ok(self.array::<1>()?[0])
    }

    pub(crate) fn u16(&mut self) -> Result<u16, Malformed> {
        Ok(u16::from_le_bytes(self.array()?))
    }

    pub(crate) fn u32(&mut self) -> Result<u32, Malformed> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    pub(crate) fn u64(&mut self) -> Result<u64, Malformed> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    pub(crate) fn flag(&mut self) -> Result<bool, Malformed> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed::Meaningless),
        }
    }

    /// A value that may be absent, read by `read` when it is there.
    pub(crate) fn option<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Option<T>, Malformed> {
        if self.flag()? { read(self).map(Some) } else { Ok(None) }
    }

    /// Reads an item count. It must be at most `max`, and the remaining input must be long enough for that
    /// many items of `least_bytes` each.
    pub(crate) fn count(&mut self, max: usize, least_bytes: usize) -> Result<usize, Malformed> {
        let count = self.u32()? as usize;
        if count > max {
            return Err(Malformed::TooLong);
        }
        if count.saturating_mul(least_bytes) > self.rest.len() {
            return Err(Malformed::Short);
        }
        Ok(count)
    }

    pub(crate) fn bytes(&mut self, max: usize) -> Result<&'a [u8], Malformed> {
        let length = self.u32()? as usize;
        if length > max {
            return Err(Malformed::TooLong);
        }
        self.take(length)
    }

    pub(crate) fn text(&mut self, max: usize) -> Result<&'a str, Malformed> {
        std::str::from_utf8(self.bytes(max)?).map_err(|_| Malformed::Meaningless)
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// Fails if any bytes remain unread.
    pub(crate) fn end(self) -> Result<(), Malformed> {
        if self.rest.is_empty() { Ok(()) } else { Err(Malformed::Trailing) }
    }
}

/// Writes what [`Reader`] reads.
pub(crate) trait Put {
    fn put(&mut self, bytes: &[u8]);

    fn put_u8(&mut self, value: u8) {
        self.put(&[value]);
    }

    fn put_u16(&mut self, value: u16) {
        self.put(&value.to_le_bytes());
    }

    fn put_u32(&mut self, value: u32) {
        self.put(&value.to_le_bytes());
    }

    fn put_u64(&mut self, value: u64) {
        self.put(&value.to_le_bytes());
    }

    fn put_flag(&mut self, value: bool) {
        self.put_u8(u8::from(value));
    }

    /// Lengths are 32 bits wide, far more than any frame needs.
    fn put_count(&mut self, count: usize) {
        self.put_u32(u32::try_from(count).unwrap_or(u32::MAX));
    }

    fn put_bytes(&mut self, bytes: &[u8]) {
        self.put_count(bytes.len());
        self.put(bytes);
    }

    fn put_option<T>(&mut self, value: Option<T>, write: impl FnOnce(&mut Self, T))
    where
        Self: Sized,
    {
        self.put_flag(value.is_some());
        if let Some(value) = value {
            write(self, value);
        }
    }
}

impl Put for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_and_trailing_bytes() {
        let mut bytes = Vec::new();
        bytes.put_u16(7);
        bytes.put_bytes("päar".as_bytes());
        bytes.put_option(Some(9u64), |out, value| out.put_u64(value));
        bytes.put_flag(true);
        let mut reader = Reader::new(&bytes);
        assert_eq!(reader.u16(), Ok(7));
        assert_eq!(reader.text(10), Ok("päar"));
        assert_eq!(reader.option(Reader::u64), Ok(Some(9)));
        assert_eq!(reader.end(), Err(Malformed::Trailing));
        assert_eq!(reader.flag(), Ok(true));
        assert_eq!(reader.end(), Ok(()));
    }

    #[test]
    fn lengths_are_checked_against_limit_and_input() {
        let mut bytes = Vec::new();
        bytes.put_u32(u32::MAX);
        assert_eq!(Reader::new(&bytes).bytes(16), Err(Malformed::TooLong));
        assert_eq!(Reader::new(&bytes).bytes(usize::MAX), Err(Malformed::Short));
        assert_eq!(Reader::new(&bytes).count(usize::MAX, 8), Err(Malformed::Short));
        assert_eq!(Reader::new(&[2]).flag(), Err(Malformed::Meaningless));
    }
}
