//! Turns a failed S3 request into a cause and a remedy.
//!
//! Only the code and message of an error response are shown. The rest can repeat the request's session token.

use super::StoreError;
use super::StoreErrorKind::{self, Refused, Unavailable};
use super::s3_settings::{SET_CREDENTIALS, Settings};
use object_store::RetryError;
use std::error::Error;

pub(super) fn explain(
    settings: &Settings,
    action: &str,
    url: &str,
    error: &object_store::Error,
) -> StoreError {
    let service = settings.endpoint().unwrap_or("S3");
    let request = failed_request(error);
    let (kind, cause, remedy) = match request.and_then(RetryError::status) {
        Some(status) => {
            let body = request.and_then(RetryError::body).unwrap_or_default();
            let code = element(body, "Code");
            if code == "NoSuchKey" {
                return StoreError::not_found(url);
            }
            let answer = match code {
                "" => status.to_string(),
                _ => {
                    format!("{} {code} ({})", status.as_u16(), element(body, "Message").trim_end_matches('.'))
                }
            };
            let (kind, remedy) = classify(status.as_u16(), code);
            (kind, format!("{service} answered {}", settings.redact(&answer)), remedy)
        }
        None => {
            let cause = settings.root_cause(error);
            // The library exposes no type for these two causes.
            let remedy = if cause.contains("certificate") {
                "check the host name, or set AWS_CA_BUNDLE to the certificate of a private CA"
            } else if cause.contains("region") {
                SET_REGION
            } else {
                "check the service, the network and AWS_ENDPOINT_URL"
            };
            (Unavailable, format!("the request to {service} failed: {cause}"), remedy)
        }
    };
    StoreError::new(kind, action, url, format!("{cause}; {remedy}"))
}

/// For a failure to get the credentials of an instance's or a pod's role.
pub(super) fn no_credentials(settings: &Settings, url: &str, error: &object_store::Error) -> StoreError {
    let status = failed_request(error).and_then(RetryError::status);
    let cause = status.map_or_else(|| settings.root_cause(error), |status| status.to_string());
    let cause = format!("there are no credentials, and asking for an IAM role failed ({cause})");
    StoreError::new(Refused, "use", url, format!("{cause}; {SET_CREDENTIALS}"))
}

const SET_REGION: &str = "set AWS_REGION to the bucket's region";

fn classify(status: u16, code: &str) -> (StoreErrorKind, &'static str) {
    match (status, code) {
        (_, "NoSuchBucket") => (Refused, "create the bucket or correct the URL"),
        (_, "InvalidAccessKeyId") => (Refused, "check AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL"),
        (_, "SignatureDoesNotMatch") => (Refused, "check AWS_SECRET_ACCESS_KEY"),
        (_, "ExpiredToken" | "InvalidToken" | "InvalidTokenId") => (Refused, "renew AWS_SESSION_TOKEN"),
        (_, "RequestTimeTooSkewed") => (Refused, "correct this host's clock"),
        (300..=399, _) | (_, "AuthorizationHeaderMalformed") => (Refused, SET_REGION),
        (401 | 403, _) => (
            Refused,
            "allow s3:ListBucket and s3:GetObject, and for the archiver also s3:PutObject, s3:DeleteObject and \
             s3:AbortMultipartUpload",
        ),
        (429, _) | (_, "SlowDown") => (Unavailable, "raise the service's request limit or reduce its load"),
        (507, _) => (Unavailable, "free space or lower --retain"),
        (200 | 408 | 500.., _) | (_, "RequestTimeout" | "NoSuchUpload") => (Unavailable, "check the service"),
        _ => (Refused, "check the bucket's settings, and that AWS_ENDPOINT_URL names an S3 API"),
    }
}

fn failed_request<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a RetryError> {
    error.downcast_ref().or_else(|| failed_request(error.source()?))
}

fn element<'a>(xml: &'a str, name: &str) -> &'a str {
    xml.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split('<').next()).unwrap_or_default()
}
