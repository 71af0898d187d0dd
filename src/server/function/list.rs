//! FUNCTION LIST and FUNCTION STATS.

use super::Functions;
use super::library::{Library, flag_names};
use crate::base::resp::Writer;
use crate::base::stdx::glob;
use crate::data::commands::CommandError;
use crate::server::script::{Kind, Scripting};

type Done = Result<(), CommandError>;

impl Functions {
    pub(super) fn list(&self, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
        let (mut pattern, mut with_code) = (None, false);
        let mut args = argv.iter().skip(2);
        while let Some(arg) = args.next() {
            if !with_code && arg.eq_ignore_ascii_case(b"withcode") {
                with_code = true;
            } else if pattern.is_none() && arg.eq_ignore_ascii_case(b"libraryname") {
                let given = args.next().ok_or("ERR library name argument was not given")?;
                pattern = Some(given.to_ascii_lowercase());
            } else {
                let arg = String::from_utf8_lossy(arg);
                return Err(CommandError::Text(format!("ERR Unknown argument {arg}")));
            }
        }
        let is_wanted = |library: &&Library| {
            pattern
                .as_ref()
                .is_none_or(|pattern| glob::matches(pattern, library.name.to_ascii_lowercase().as_bytes()))
        };
        let wanted: Vec<&Library> = self.libraries.values().filter(is_wanted).collect();
        out.array(wanted.len());
        for library in wanted {
            put_library(library, with_code, out);
        }
        Ok(())
    }

    /// FUNCTION STATS: the running function, and library and function counts.
    pub(super) fn stats(&self, scripting: &Scripting, out: &mut Writer<'_>) -> Done {
        let running = scripting.standing();
        if let Some((Kind::Eval, ..)) = running {
            return Err(scripting.busy_error());
        }
        out.map(2);
        out.bulk(b"running_script");
        match running {
            None => out.null(),
            Some((_, name, took)) => {
                out.map(3);
                out.bulk(b"name");
                out.bulk(name.as_bytes());
                out.bulk(b"command");
                out.array(self.request.len());
                for arg in &self.request {
                    out.bulk(arg);
                }
                out.bulk(b"duration_ms");
                out.integer(took.as_millis() as i64);
            }
        }
        out.bulk(b"engines");
        out.map(1);
        out.bulk(b"LUA");
        out.map(2);
        out.bulk(b"libraries_count");
        out.integer(self.library_count() as i64);
        out.bulk(b"functions_count");
        out.integer(self.function_count() as i64);
        Ok(())
    }
}

fn put_library(library: &Library, with_code: bool, out: &mut Writer<'_>) {
    out.map(if with_code { 4 } else { 3 });
    out.bulk(b"library_name");
    out.bulk(library.name.as_bytes());
    out.bulk(b"engine");
    out.bulk(b"LUA");
    out.bulk(b"functions");
    out.array(library.functions.len());
    for function in &library.functions {
        out.map(3);
        out.bulk(b"name");
        out.bulk(function.name.as_bytes());
        out.bulk(b"description");
        match &function.description {
            Some(description) => out.bulk(description),
            None => out.null(),
        }
        out.bulk(b"flags");
        let flags = flag_names(function.flags);
        out.set(flags.len());
        for flag in flags {
            out.simple(flag);
        }
    }
    if with_code {
        out.bulk(b"library_code");
        out.bulk(&library.text);
    }
}
