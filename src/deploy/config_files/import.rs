//! `vedette import sentinel.conf`: writes an equivalent sentinel.yaml and reports what was left out. The
//! input file is not modified.

use super::fleet_options::FleetOptions;
use super::state_dir;
use crate::base::config::limits::FILE_BYTES_MAX;
use crate::base::config::sentinel_conf::{self, Fleet, Import};
use crate::base::config::{ConfigError, Secret};
use crate::base::stdx::byte_text;
use crate::base::stdx::text::shell_word;
use crate::client::{Failure, print_result};
use crate::io::disk::text_file;
use crate::sentinel::io::PasswordConflict;
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Converts the file, with the passwords that Redis Sentinel accepts. Prints the errors in it.
pub(in crate::deploy) fn convert(file: &Path, fleet: &Fleet) -> Result<Import, Failure> {
    let shown = file.display();
    let text = text_file::read(file, FILE_BYTES_MAX)
        .map_err(|error| Failure::usage(format!("cannot read {shown}: {error}")))?;
    let report = |errors: Vec<ConfigError>| {
        errors.iter().for_each(|error| eprintln!("{shown}: {error}"));
        Failure::silent(2)
    };
    let files = super::files_on_disk();
    let mut import = sentinel_conf::import_with(&text, fleet, &files).map_err(report)?;
    // Refuse what a start would refuse. The files that it names may be on another machine.
    let (config, _) =
        sentinel_conf::read_with(&text, &super::placeholder_fleet(), None, &files).map_err(report)?;
    let refused = crate::sentinel::io::check_users(&config);
    if !refused.is_empty() {
        return Err(report(refused));
    }
    if let Some(conflict) = PasswordConflict::find(&config) {
        conflict.resolve(&mut import.secrets, &mut import.left_out);
        import.notes.extend(conflict.note());
    }
    Ok(import)
}

pub(crate) fn run(
    file: &Path,
    fleet: &FleetOptions,
    out: Option<&PathBuf>,
    json: bool,
) -> Result<(), Failure> {
    let (shown, mut import) = (file.display(), convert(file, &fleet.as_fleet())?);
    settle_dir(file, &mut import);
    for line in &import.left_out {
        eprintln!("{shown}: left out: {line}");
    }
    for line in &import.notes {
        eprintln!("{shown}: note: {line}");
    }
    let secrets = passwords(&import);
    if let Some((name, _)) = secrets.iter().find(|(_, password)| !fits_in_file(password)) {
        return Err(Failure::usage(format!(
            "{shown}: the password for the file {name} begins or ends with white space, or begins with a byte order \
             mark, which a password file cannot hold; change that password, or run the sentinel from this file"
        )));
    }
    let yaml = with_password_files(&import, out.map(PathBuf::as_path));
    let result = serde_json::json!({
        "yaml": yaml,
        "output": out.map(|out| out.display().to_string()),
        "password_files": secrets.iter().map(|(name, _)| name).collect::<Vec<_>>(),
        "left_out": import.left_out,
        "notes": import.notes,
    });
    let Some(out) = out else {
        for (name, _) in &secrets {
            eprintln!("{shown}: a password was left out: write it into the file {name} (mode 0600)");
        }
        return print_result(json, &result, yaml);
    };
    let folder = out.parent().unwrap_or(Path::new("."));
    let mut missing = Vec::new();
    if !is_already_written(out, &yaml, "name another file with -o")? {
        missing.push((out.clone(), yaml, 0o644));
    }
    for (name, password) in &secrets {
        let (path, text) = (folder.join(name), format!("{password}\n"));
        if !is_already_written(&path, &text, "name a file in another directory with -o")? {
            missing.push((path, text, 0o600));
        }
    }
    std::fs::create_dir_all(folder)
        .map_err(|error| Failure::new(format!("cannot create {}: {error}", folder.display())))?;
    for (path, text, mode) in &missing {
        write(path, text, *mode)?;
    }
    for (name, _) in &secrets {
        eprintln!(
            "{}: contains a password; a systemd unit that runs as its own user needs a LoadCredential= \
             line for it",
            folder.join(name).display()
        );
    }
    print_result(
        json,
        &result,
        format!(
            "{}: written; check it with: vedette check {}\n",
            out.display(),
            shell_word(&out.to_string_lossy())
        ),
    )
}

/// The YAML must name the Raft log of a sentinel that has run from `file`. A temporary `dir` is kept, with a note,
/// because it is not known where the sentinel's user may write.
fn settle_dir(file: &Path, import: &mut Import) {
    let Some(quoted) = import.yaml.lines().find_map(|line| line.strip_prefix("dir: ")) else { return };
    let Ok(dir) = serde_json::from_str::<PathBuf>(quoted) else { return };
    if let Some(used) = state_dir::used_substitute(file, &dir) {
        let used = serde_json::Value::from(used.to_string_lossy());
        import.yaml = import.yaml.replace(&format!("\ndir: {quoted}\n"), &format!("\ndir: {used}\n"));
    } else {
        import.notes.extend(state_dir::warning(file, &dir).map(|why| format!("dir: {why}")));
    }
}

/// Returns the name and content of each password file.
fn passwords(import: &Import) -> Vec<(String, String)> {
    let own = import
        .secrets
        .requirepass
        .iter()
        .map(|secret| ("requirepass".to_owned(), secret.expose().to_owned()));
    let login = import.secrets.sentinel_pass.iter();
    let own = own.chain(login.map(|secret| ("sentinel-login.pass".to_owned(), secret.expose().to_owned())));
    let masters = import.secrets.masters.iter();
    own.chain(masters.map(|(name, (_, secret))| (format!("{name}.pass"), secret.expose().to_owned())))
        .collect()
}

/// Whether a daemon would read the same password back.
pub(in crate::deploy) fn fits_in_file(password: &str) -> bool {
    let text = text_file::read_from(&*byte_text::decode(password), FILE_BYTES_MAX).unwrap_or_default();
    Secret::from_file_text(&text).as_ref().map_or("", Secret::expose) == password
}

/// Returns the YAML with keys that refer to the password files, each under its group.
fn with_password_files(import: &Import, out: Option<&Path>) -> String {
    // The sentinel may start in another working directory.
    let out = out.map(|out| std::path::absolute(out).unwrap_or_else(|_| out.to_owned()));
    let path = |name: &str| out.as_ref().map_or_else(|| PathBuf::from(name), |out| out.with_file_name(name));
    let mut text = format!(
        "# Written by vedette import. Every key is explained in the sample sentinel.yaml.\n\n{}",
        import.yaml
    );
    for (name, (user, _)) in &import.secrets.masters {
        let head = format!("  - name: {}\n", serde_json::Value::from(name.as_str()));
        let user =
            user.as_ref().map(|user| format!("    auth-user: {}\n", serde_json::Value::from(user.as_str())));
        let file = format!("    auth-pass-file: {:?}\n", path(&format!("{name}.pass")));
        text = text.replace(&head, &format!("{head}{}{file}", user.unwrap_or_default()));
    }
    if import.secrets.requirepass.is_some() {
        text.push_str(&format!("\nrequirepass-file: {:?}\n", path("requirepass")));
    }
    if import.secrets.sentinel_pass.is_some() {
        text.push_str(&format!("\nsentinel-pass-file: {:?}\n", path("sentinel-login.pass")));
    }
    text
}

/// Whether the file already has exactly this content, from an earlier import. Different content is an error.
/// All files are checked before any is written, so that a refused import writes nothing.
fn is_already_written(path: &Path, text: &str, remedy: &str) -> Result<bool, Failure> {
    // One byte more than expected is enough to tell that the file differs.
    let (text, mut found) = (byte_text::decode(text), Vec::new());
    let read =
        std::fs::File::open(path).and_then(|file| file.take(text.len() as u64 + 1).read_to_end(&mut found));
    match read {
        Ok(_) if found == *text => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Ok(_) => Err(Failure::new(format!(
            "{} already exists with different content and is not overwritten; nothing was written: {remedy}",
            path.display()
        ))),
        Err(error) => {
            Err(Failure::new(format!("cannot read {}: {error}; nothing was written", path.display())))
        }
    }
}

fn write(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let failed = |error: std::io::Error| Failure::new(format!("cannot write {}: {error}", path.display()));
    let mut options = std::fs::OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(mode).open(path).map_err(failed)?;
    file.write_all(&byte_text::decode(text)).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A second import into a directory must accept identical password files from the first, and must not
    /// leave a YAML file behind if it is refused.
    #[test]
    fn repeated_imports_succeed_or_write_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let conf = dir.path().join("sentinel.conf");
        let import = |out: &str, password: &str| {
            let text = format!("sentinel monitor m 127.0.0.1 6379 2\nsentinel auth-pass m {password}\n");
            std::fs::write(&conf, text).unwrap();
            let peers = vec![(1, "127.0.0.1:26379".parse().unwrap())];
            let fleet = FleetOptions { id: Some(1), peers, join: Vec::new(), bootstrap_expect: None };
            run(&conf, &fleet, Some(&dir.path().join(out)), false)
        };
        import("one.yaml", "first").unwrap();
        import("one.yaml", "first").unwrap();
        import("two.yaml", "first").unwrap();
        import("new/one.yaml", "second").unwrap();
        let refused = import("three.yaml", "second").unwrap_err().message;
        assert!(refused.contains("m.pass") && refused.contains("another directory"), "{refused}");
        assert!(!dir.path().join("three.yaml").exists());
        for password in ["\"first \"", "\"\\xff\\xfefirst\""] {
            let refused = import("other/one.yaml", password).unwrap_err().message;
            assert!(refused.contains("a password file cannot hold"), "{refused}");
        }
        assert_eq!(std::fs::read_to_string(dir.path().join("m.pass")).unwrap(), "first\n");
    }

    #[test]
    fn password_paths_are_absolute_if_the_output_is_only_a_file_name() {
        let import = sentinel_conf::import("requirepass x\n", &super::super::placeholder_fleet()).unwrap();
        let yaml = with_password_files(&import, Some(Path::new("sentinel.yaml")));
        let path = std::env::current_dir().unwrap().join("requirepass");
        assert!(yaml.contains(&format!("requirepass-file: {path:?}\n")), "{yaml}");
    }
}
