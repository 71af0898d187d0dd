//! A command's arguments packed into one buffer, because a script may call hundreds of thousands of commands.

use crate::resp::Argv;
use smallvec::SmallVec;

#[derive(Debug, Default)]
pub struct Words {
    bytes: Vec<u8>,
    /// End offset of each argument.
    ends: SmallVec<[usize; 4]>,
}

impl Words {
    pub fn of(argv: &[&[u8]]) -> Self {
        let mut words = Words::default();
        words.bytes.reserve_exact(argv.iter().map(|word| word.len()).sum());
        argv.iter().for_each(|word| words.push(word));
        words
    }

    pub fn push(&mut self, word: &[u8]) {
        self.bytes.extend_from_slice(word);
        self.ends.push(self.bytes.len());
    }

    pub fn argv(&self) -> Argv<'_> {
        let mut begin = 0;
        let word = |end: &usize| {
            let word = &self.bytes[begin..*end];
            begin = *end;
            word
        };
        self.ends.iter().map(word).collect()
    }

    /// Clears the arguments, keeping enough capacity for a typical command.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(4096);
        self.ends.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_come_back_as_they_were() {
        let all: [&[u8]; 4] = [b"SET", b"", b"a b", b"\0"];
        let mut words = Words::of(&all);
        assert_eq!(&words.argv()[..], all);
        words.clear();
        assert!(words.argv().is_empty());
    }
}
