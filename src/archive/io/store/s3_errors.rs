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
    let (kind, cause, remedy) = match Answer::of(error) {
        Some(Answer { code: "NoSuchKey", .. }) => return StoreError::not_found(url),
        Some(answer) => {
            let text = match answer.code {
                "" => answer.status.to_string(),
                code => {
                    format!("{} {code} ({})", answer.status.as_u16(), answer.message.trim_end_matches('.'))
                }
            };
            let (kind, remedy) = answer.classify(action);
            (kind, format!("{service} answered {}", settings.redact(&text)), remedy)
        }
        None => {
            let cause = settings.root_cause(error);
            // The library exposes no type for these causes.
            let remedy = if cause.starts_with("DeleteObjects request failed for key") {
                ALLOW_DELETION
            } else if cause.contains("certificate") {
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

/// Whether the service gave an answer that repeating the same request would not change.
pub(super) fn is_refusal(error: &object_store::Error) -> bool {
    Answer::of(error).is_some_and(|answer| answer.classify("").0 == Refused)
}

pub(super) fn is_missing(error: &object_store::Error) -> bool {
    Answer::of(error).is_some_and(|answer| answer.code == "NoSuchKey")
}

pub(super) fn needs_checksum(error: &object_store::Error) -> bool {
    Answer::of(error).is_some_and(|answer| answer.is_about_checksum())
}

/// Services without bulk deletion answer with many different codes, so only an outage is excluded. The failure of
/// one object in a successful request is included, because the library drops its status.
pub(super) fn needs_single_deletes(error: &object_store::Error) -> bool {
    is_refusal(error) || failed_request(error).is_none()
}

const SET_REGION: &str = "set AWS_REGION to the bucket's region";
const ALLOW_DELETION: &str =
    "allow s3:DeleteObject, or if the bucket locks its objects, make --retain longer than the lock";

/// An error response.
struct Answer<'a> {
    status: reqwest::StatusCode,
    code: &'a str,
    message: &'a str,
}

impl<'a> Answer<'a> {
    fn of(error: &'a object_store::Error) -> Option<Self> {
        let request = failed_request(error)?;
        let body = request.body().unwrap_or_default();
        Some(Answer {
            status: request.status()?,
            code: element(body, "Code"),
            message: element(body, "Message"),
        })
    }

    fn mentions(&self, lowercase: &str) -> bool {
        self.message.to_ascii_lowercase().contains(lowercase)
    }

    /// S3 uses the general code `InvalidRequest` for a missing checksum, so only the message identifies the cause.
    fn is_about_checksum(&self) -> bool {
        self.mentions("content-md5") || self.mentions("x-amz-checksum")
    }

    fn classify(&self, action: &str) -> (StoreErrorKind, &'static str) {
        match (self.status.as_u16(), self.code) {
            (_, "NoSuchBucket") => (Refused, "create the bucket or correct the URL"),
            (_, "InvalidAccessKeyId") => (Refused, "check AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL"),
            (_, "SignatureDoesNotMatch") => (Refused, "check AWS_SECRET_ACCESS_KEY"),
            (_, "ExpiredToken" | "InvalidToken" | "InvalidTokenId") => (Refused, "renew AWS_SESSION_TOKEN"),
            (_, "RequestTimeTooSkewed") => (Refused, "correct this host's clock"),
            (300..=399, _) | (_, "AuthorizationHeaderMalformed") => (Refused, SET_REGION),
            (_, "InvalidObjectState") => (
                Refused,
                "the object is in a storage class such as Glacier; restore the archive's objects with `aws s3api \
                 restore-object`, and exclude them from the bucket's lifecycle transitions",
            ),
            (400 | 403, code) if code.starts_with("KMS.") || self.mentions("kms:") => {
                (Refused, "enable the KMS key, and allow kms:GenerateDataKey and kms:Decrypt on it")
            }
            (400 | 501, _) if action == "write" && self.is_about_checksum() => (
                Refused,
                "unset AWS_CHECKSUM_ALGORITHM; if the service accepts only Content-MD5, turn off the bucket's \
                 default retention",
            ),
            (401 | 403 | 409, _) if action == "delete" => (Refused, ALLOW_DELETION),
            (400, _) if action == "delete" && self.mentions("worm") => (Refused, ALLOW_DELETION),
            // A policy that requires an encryption header gives the same answer as a missing permission.
            (401 | 403, _) if action == "write" => (
                Refused,
                "allow s3:PutObject and s3:AbortMultipartUpload; if the bucket's policy requires encryption, set \
                 AWS_SERVER_SIDE_ENCRYPTION to AES256, or to aws:kms with AWS_SSE_KMS_KEY_ID",
            ),
            (401 | 403, _) => (Refused, "allow s3:ListBucket and s3:GetObject"),
            (429, _) | (_, "SlowDown") => {
                (Unavailable, "raise the service's request limit or reduce its load")
            }
            (507, _) => (Unavailable, "free space or lower --retain"),
            (200 | 408 | 500 | 502.., _) | (_, "RequestTimeout" | "NoSuchUpload") => {
                (Unavailable, "check the service")
            }
            _ if action == "delete" => {
                (Refused, "check the bucket's settings, and unset AWS_DISABLE_BULK_DELETE")
            }
            _ => (Refused, "check the bucket's settings, and that AWS_ENDPOINT_URL names an S3 API"),
        }
    }
}

fn failed_request<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a RetryError> {
    error.downcast_ref().or_else(|| failed_request(error.source()?))
}

fn element<'a>(xml: &'a str, name: &str) -> &'a str {
    xml.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split('<').next()).unwrap_or_default()
}
