//! The first line of a library: `#!lua name=...`.

use super::library::{BAD_NAME, is_name};

/// Returns the library name and the code after the first line. The code keeps the leading newline, so that
/// line numbers are preserved.
pub(crate) fn parse(text: &[u8]) -> Result<(String, &[u8]), String> {
    if !text.starts_with(b"#!") {
        return Err("Missing library metadata".into());
    }
    // Redis stops searching for the newline at a NUL byte.
    let searched = text.iter().position(|&byte| byte == 0).map_or(text, |end| &text[..end]);
    let end = memchr::memchr(b'\n', searched).ok_or("Invalid library metadata")?;
    let (line, code) = text.split_at(end);
    let line = std::str::from_utf8(line).map_err(|_| "Invalid library metadata")?;
    let tokens = tokenize(line).ok_or("Invalid library metadata")?;
    let mut tokens = tokens.iter();
    let engine = tokens.next().and_then(|token| token.strip_prefix("#!")).unwrap_or_default();
    let mut name = None;
    for token in tokens {
        match token.split_at_checked(5) {
            Some((mark, value)) if mark.eq_ignore_ascii_case("name=") => {
                if name.replace(value).is_some() {
                    return Err("Invalid metadata value, name argument was given multiple times".into());
                }
            }
            _ => return Err(format!("Invalid metadata value given: {token}")),
        }
    }
    let name = name.ok_or("Library name was not given")?;
    if !is_name(name.as_bytes()) {
        return Err(BAD_NAME.into());
    }
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(format!("Engine '{engine}' not found"));
    }
    Ok((name.to_owned(), code))
}

/// Splits the line into tokens, with the quoting rules of a configuration file.
fn tokenize(line: &str) -> Option<Vec<String>> {
    let mut tokens = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        let mut token = String::new();
        let mut characters = rest.char_indices();
        let mut quote = None;
        let mut end = rest.len();
        while let Some((at, character)) = characters.next() {
            match (quote, character) {
                (None, space) if space.is_ascii_whitespace() => {
                    end = at;
                    break;
                }
                (None, '"' | '\'') => quote = Some(character),
                (Some(open), close) if open == close => {
                    // A closing quote ends the token.
                    quote = None;
                    end = at + 1;
                    if rest[end..].starts_with(|next: char| !next.is_ascii_whitespace()) {
                        return None;
                    }
                    break;
                }
                (Some('"'), '\\') => token.push(characters.next()?.1),
                (_, other) => token.push(other),
            }
        }
        if quote.is_some() {
            return None;
        }
        tokens.push(token);
        rest = rest[end..].trim_start();
    }
    (!tokens.is_empty()).then_some(tokens)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_names_the_library() {
        assert_eq!(parse(b"#!lua name=a_1\nreturn 1"), Ok(("a_1".into(), &b"\nreturn 1"[..])));
        assert_eq!(parse(b"#!LUA NAME=\"b\"\n"), Ok(("b".into(), &b"\n"[..])));
        for (text, why) in [
            (&b"return 1"[..], "Missing library metadata"),
            (b"#!lua name=a", "Invalid library metadata"),
            (b"#!lua name=\"a\n", "Invalid library metadata"),
            (b"#!lua\n", "Library name was not given"),
            (b"#!js name=a\n", "Engine 'js' not found"),
            (b"#!lua name=a-b\n", BAD_NAME),
            (b"#!lua name=\n", BAD_NAME),
            (b"#!lua name=a foo\n", "Invalid metadata value given: foo"),
            (b"#!lua name=a name=b\n", "Invalid metadata value, name argument was given multiple times"),
        ] {
            assert_eq!(parse(text).unwrap_err(), why);
        }
    }
}
