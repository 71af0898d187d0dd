//! A command's arguments packed into one buffer, because a script may call hundreds of thousands of commands.

use crate::base::resp::Argv;
use smallvec::SmallVec;

#[derive(Debug, Default)]
pub(crate) struct PackedArgs {
    bytes: Vec<u8>,
    /// End offset of each argument.
    ends: SmallVec<usize, 4>,
}

impl PackedArgs {
    pub(crate) fn of(argv: &[&[u8]]) -> Self {
        let mut args = PackedArgs::default();
        args.bytes.reserve_exact(argv.iter().map(|arg| arg.len()).sum());
        args.ends.reserve_exact(argv.len());
        argv.iter().for_each(|arg| args.push(arg));
        args
    }

    pub(crate) fn push(&mut self, arg: &[u8]) {
        self.bytes.extend_from_slice(arg);
        self.ends.push(self.bytes.len());
    }

    pub(crate) fn argv(&self) -> Argv<'_> {
        let mut begin = 0;
        let arg = |end: &usize| {
            let arg = &self.bytes[begin..*end];
            begin = *end;
            arg
        };
        self.ends.iter().map(arg).collect()
    }

    /// Clears the arguments, keeping enough capacity for a typical command.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(4096);
        self.ends.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_round_trip() {
        let all: [&[u8]; 4] = [b"SET", b"", b"a b", b"\0"];
        let mut args = PackedArgs::of(&all);
        assert_eq!(&args.argv()[..], all);
        args.clear();
        assert!(args.argv().is_empty());
    }
}
