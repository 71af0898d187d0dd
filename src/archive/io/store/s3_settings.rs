//! Builds the S3 client from the `AWS_*` variables.

use super::s3_connector::PrivateCaConnector;
use crate::io::disk::text_file;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::{BackoffConfig, Certificate, ClientOptions, RetryConfig};
use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Short, so that an outage is reported soon. The archiver then tries again.
const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(50),
        max_backoff: Duration::from_secs(1),
        base: 3.0,
    },
    max_retries: 100,
    retry_timeout: Duration::from_secs(10),
};
/// Also limits the time to send one part of an upload. `AWS_READ_TIMEOUT` overrides it.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const CA_BUNDLE_BYTES_MAX: usize = 4 << 20;

pub(super) const SET_CREDENTIALS: &str =
    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (the files in ~/.aws are not read)";
/// In order of precedence.
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
const ROLES: [&str; 3] = [
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
];
const SECRETS: [&str; 5] = [
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_TOKEN",
    "AWS_SSE_CUSTOMER_KEY_BASE64",
    "AWS_PROXY_URL",
];

/// Not `Debug`, because it holds secrets.
#[derive(Clone)]
pub(super) struct Settings {
    variables: BTreeMap<String, String>,
}

impl Settings {
    pub(super) fn from_environment() -> Settings {
        // Secrets made from files often end in a newline, and templates leave unused variables empty.
        let variables = std::env::vars_os()
            .map(|(name, value)| {
                (name.to_string_lossy().into_owned(), value.to_string_lossy().trim().to_owned())
            })
            .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty());
        Settings { variables: variables.collect() }
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    pub(super) fn endpoint(&self) -> Option<&str> {
        ENDPOINTS.iter().find_map(|name| self.get(name))
    }

    pub(super) fn has_access_key(&self) -> bool {
        self.get("AWS_ACCESS_KEY_ID").is_some()
    }

    /// Makes text from the service or the library safe to log.
    pub(super) fn redact(&self, text: &str) -> String {
        let secrets = SECRETS.iter().filter_map(|name| self.get(name));
        let text = secrets.fold(text.to_owned(), |text, secret| text.replace(secret, "***"));
        text.chars().filter(|c| !c.is_control()).take(300).collect()
    }

    pub(super) fn client(&self, bucket: &str) -> Result<AmazonS3, String> {
        self.builder(bucket)?.build().map_err(|error| {
            let cause = self.root_cause(&error);
            format!("{cause}; check the AWS_* variables, and that ca-certificates is installed")
        })
    }

    /// A client with one more variable, which shares the cached credentials of `base`. Returns `None` if the user
    /// has set that variable.
    pub(super) fn client_with(
        &self,
        bucket: &str,
        base: &AmazonS3,
        name: &str,
        value: &str,
    ) -> Option<AmazonS3> {
        let mut settings = self.clone();
        if settings.variables.insert(name.to_owned(), value.to_owned()).is_some() {
            return None;
        }
        settings.builder(bucket).ok()?.with_credentials(Arc::clone(base.credentials())).build().ok()
    }

    fn builder(&self, bucket: &str) -> Result<AmazonS3Builder, String> {
        self.check_credentials()?;
        self.check_addresses()?;
        crate::io::net::tls::install_provider();
        let mut builder = AmazonS3Builder::new().with_client_options(self.http_options()).with_retry(RETRY);
        if let Some(pem) = self.ca_bundle()? {
            builder = builder.with_http_connector(PrivateCaConnector { pem });
        }
        if let Some(endpoint) = self.get("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
            builder = builder.with_metadata_endpoint(endpoint.trim_end_matches('/'));
        }
        for (name, value) in &self.variables {
            if let Ok(key) = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>() {
                builder = builder.with_config(key, value);
            }
        }
        Ok(builder.with_bucket_name(bucket))
    }

    /// The outer errors repeat the request and the retry counts, which would make every message different.
    pub(super) fn root_cause(&self, error: &(dyn Error + 'static)) -> String {
        error.source().map_or_else(|| self.redact(&error.to_string()), |source| self.root_cause(source))
    }

    fn check_credentials(&self) -> Result<(), String> {
        if self.has_access_key() != self.get("AWS_SECRET_ACCESS_KEY").is_some() {
            return Err("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set; set both".into());
        }
        for name in ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN"] {
            if self.get(name).is_some_and(|value| !value.bytes().all(|byte| byte.is_ascii_graphic())) {
                return Err(format!("{name} contains a space or a special character; copy it again"));
            }
        }
        let has_role = ROLES.iter().any(|name| self.get(name).is_some());
        let no_metadata =
            self.get("AWS_EC2_METADATA_DISABLED").is_some_and(|v| v.eq_ignore_ascii_case("true"));
        if !self.has_access_key() && !has_role && no_metadata {
            return Err(format!("there are no credentials; {SET_CREDENTIALS}"));
        }
        Ok(())
    }

    fn check_addresses(&self) -> Result<(), String> {
        let is_endpoint = |text: &str| {
            (text.starts_with("http://") || text.starts_with("https://"))
                && !text.contains(['@', '?', '#'])
                && reqwest::Url::parse(text).is_ok()
                && text.parse::<hyper::Uri>().is_ok()
        };
        if let Some(name) = ENDPOINTS.iter().find(|name| !self.get(name).is_none_or(is_endpoint)) {
            return Err(format!("{name} is not valid; write it like https://s3.example.com:9000"));
        }
        let is_region = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        match ["AWS_REGION", "AWS_DEFAULT_REGION"].iter().find(|name| !self.get(name).is_none_or(is_region)) {
            Some(name) => Err(format!("{name} is not valid; write it like eu-west-1")),
            None => Ok(()),
        }
    }

    fn http_options(&self) -> ClientOptions {
        let is_plain = self.endpoint().is_some_and(|endpoint| endpoint.starts_with("http://"));
        // A limit on the whole request would interrupt the download of a large snapshot.
        let options = ClientOptions::new().with_timeout_disabled().with_read_timeout(READ_TIMEOUT);
        // Loading the system's certificates fails on a host that has none.
        options.with_allow_http(is_plain).with_no_system_certificates(is_plain && self.has_access_key())
    }

    fn ca_bundle(&self) -> Result<Option<String>, String> {
        let Some(path) = self.get("AWS_CA_BUNDLE") else { return Ok(None) };
        let pem = text_file::read(Path::new(path), CA_BUNDLE_BYTES_MAX)
            .map_err(|error| format!("AWS_CA_BUNDLE names {path}, which cannot be read: {error}"))?;
        if Certificate::from_pem_bundle(pem.as_bytes()).unwrap_or_default().is_empty() {
            return Err(format!("AWS_CA_BUNDLE names {path}, which is not a file of PEM certificates"));
        }
        Ok(Some(pem))
    }
}
