//! The URL of an archive. As in the AWS command line, the path is literal, without percent-encoding.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

const FORMS: &str = "write s3://BUCKET/PREFIX or file:///ABSOLUTE/PATH";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    Directory(PathBuf),
    /// `prefix` may be empty, and has no slash at either end.
    S3 {
        bucket: String,
        prefix: String,
    },
}

impl Location {
    /// Whether the text is meant as a URL and not as a file name.
    pub(crate) fn is_url(text: &str) -> bool {
        let is_scheme =
            |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
        text.split_once("://").is_some_and(|(scheme, _)| is_scheme(scheme))
    }

    fn directory(path: &str) -> Result<Location, String> {
        let path = path.strip_prefix("localhost").unwrap_or(path);
        if !path.starts_with('/') {
            return Err("a file URL needs an absolute path, as in file:///var/backups/vedette".into());
        }
        Ok(Location::Directory(Path::new(path).components().collect()))
    }

    fn bucket(path: &str) -> Result<Location, String> {
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        let prefix = prefix.trim_end_matches('/');
        if bucket.contains([':', '@']) || path.contains('?') {
            return Err("an S3 URL names only a bucket and a prefix; set the rest in AWS_ENDPOINT_URL, \
                        AWS_REGION, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                .into());
        }
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if !bucket.starts_with(char::is_alphanumeric) || !bucket.chars().all(is_allowed) {
            return Err(format!("the bucket name is missing or not valid; {FORMS}"));
        }
        if !prefix.is_empty() && prefix.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err("the prefix may not contain `//`, or `.` or `..` between slashes".into());
        }
        Ok(Location::S3 { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }
}

impl FromStr for Location {
    /// Does not repeat the text, which may contain a password.
    type Err = String;

    fn from_str(text: &str) -> Result<Location, String> {
        if text.contains(char::is_control) {
            return Err(format!("the archive URL contains a control character; {FORMS}"));
        }
        let (scheme, path) = text.split_once("://").unwrap_or_default();
        match scheme.to_ascii_lowercase().as_str() {
            "file" => Location::directory(path),
            "s3" => Location::bucket(path),
            "" => Err(format!("an archive is named by a URL; {FORMS}")),
            _ => Err(format!(
                "this kind of URL is not supported; {FORMS}, and set AWS_ENDPOINT_URL for a service other than AWS"
            )),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Directory(root) => write!(out, "file://{}", root.display()),
            Location::S3 { bucket, prefix } if prefix.is_empty() => write!(out, "s3://{bucket}"),
            Location::S3 { bucket, prefix } => write!(out, "s3://{bucket}/{prefix}"),
        }
    }
}
