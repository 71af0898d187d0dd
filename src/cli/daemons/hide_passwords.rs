//! Hides passwords given as flags of `vedette server`. Any local user can read a process's command line, so
//! they are overwritten in process memory. Other arguments stay visible to `ps` and `pgrep`.
//!
//! Only the original arguments are overwritten. If they cannot be located, nothing changes and a warning is
//! logged.

use crate::base::config::server::ServerConfig;
use crate::base::config::server::directives::is_secret;
use crate::base::config::server::flags::is_first_value;
use slog::{Logger, warn};
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::FileExt;

/// Index of `arg_start` among the fields of `/proc/self/stat` that follow the program name.
const ARG_START_FIELD: usize = 45;

pub(super) fn hide(config: &ServerConfig, logger: &Logger) {
    let line: Vec<u8> = std::env::args_os().flat_map(|arg| [arg.into_vec(), vec![0]].concat()).collect();
    let secrets = secrets(&line);
    if secrets.is_empty() {
        return;
    }
    let result = match config.stock.hides_secrets {
        true => overwrite(&line, &secrets),
        false => Err("set-proc-title is no".to_owned()),
    };
    if let Err(why) = result {
        warn!(
            logger,
            "passwords on the command line remain readable by all users of this machine ({why}); move them \
             to files with requirepass-file, masterauth-file and aclfile"
        );
    }
}

/// Returns the byte ranges of the values of secret directives. Each argument ends with a zero byte.
fn secrets(line: &[u8]) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let (mut begin, mut is_hidden, mut needs_value) = (0, false, false);
    for arg in line.split_inclusive(|byte| *byte == 0) {
        let end = begin + arg.len() - 1;
        let word = &line[begin..end];
        let is_value = std::mem::take(&mut needs_value) && is_first_value(&String::from_utf8_lossy(word));
        match word.strip_prefix(b"--").filter(|_| !is_value) {
            Some(flag) => {
                // The value may be in the same argument, after a space.
                let name_length = flag.iter().take_while(|byte| !byte.is_ascii_whitespace()).count();
                let value = begin + "--".len() + name_length + 1..end;
                is_hidden = is_secret(&flag[..name_length]);
                needs_value = is_hidden && value.is_empty();
                if is_hidden && !value.is_empty() {
                    found.push(value);
                }
            }
            None if is_hidden && begin < end => found.push(begin..end),
            None => {}
        }
        begin = end + 1;
    }
    found
}

/// Writes through `/proc/self/mem`, so that a bad address causes an error instead of a crash.
fn overwrite(line: &[u8], secrets: &[Range<usize>]) -> Result<(), String> {
    let stat = fs::read_to_string("/proc/self/stat").map_err(|error| format!("/proc/self/stat: {error}"))?;
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let begin = fields.split(' ').nth(ARG_START_FIELD).and_then(|field| field.parse::<u64>().ok());
    let begin = begin.ok_or("/proc/self/stat has no arg_start field")?;
    let write_memory = || {
        let memory = File::options().read(true).write(true).open("/proc/self/mem")?;
        let mut current = vec![0; line.len()];
        memory.read_exact_at(&mut current, begin)?;
        if current != line {
            return Err(std::io::Error::other("the memory at arg_start does not match the command line"));
        }
        secrets.iter().try_for_each(|secret| {
            memory.write_all_at(&vec![b'*'; secret.len()], begin + secret.start as u64)
        })
    };
    write_memory().map_err(|error| format!("/proc/self/mem: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_of_secret_directives_are_hidden() {
        let line = "vedette server my.conf --port 7000 --RequirePass a --user bob on >b --masterauth  --dir requirepass --masterauth c ";
        let mut bytes = line.replace(' ', "\0").into_bytes();
        for secret in secrets(&bytes) {
            bytes[secret].fill(b'*');
        }
        let hidden = "vedette server my.conf --port 7000 --RequirePass * --user *** ** ** --masterauth  --dir requirepass --masterauth * ";
        assert_eq!(String::from_utf8(bytes).unwrap().replace('\0', " "), hidden);
    }

    #[test]
    fn values_beside_their_name_or_with_dashes_are_hidden() {
        let mut bytes = b"vedette\0--requirepass a b\0--primaryauth\0--c\0--port\0x\0".to_vec();
        for secret in secrets(&bytes) {
            bytes[secret].fill(b'*');
        }
        assert_eq!(bytes, b"vedette\0--requirepass ***\0--primaryauth\0***\0--port\0x\0");
    }
}
