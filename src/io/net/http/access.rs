//! HTTP authentication and authorization.
//!
//! A user authenticates with a secret, as `Authorization: Bearer SECRET` (programs) or Basic (browsers). A
//! route that changes state takes an [`Operator`] argument, which requires the `act` right. A route that
//! takes an [`Option<Person>`](Person) only learns who the viewer is.
//!
//! Without configured users, no changes are allowed. Secrets are stored as hashes and compared in constant
//! time across all users. Failed logins from other hosts are rate limited. Cross-site requests cannot use a
//! logged-in browser to act. Does not depend on the actions themselves.

use crate::base::config::Secret;
use crate::base::config::http_users::{HttpRight, HttpView};
use crate::base::session::auth::AuthResult;
use crate::base::session::auth_throttle::AuthThrottle;
use crate::base::stdx::time as core_time;
use axum::Json;
use axum::extract::{FromRef, FromRequestParts};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use parking_lot::{Mutex, RwLock};
use sha2::{Digest, Sha256};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;
use subtle::{Choice, ConditionallySelectable, ConstantTimeEq};

/// The remote address of the request's connection. Attached to every request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer(pub SocketAddr);

/// An authenticated user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Person {
    pub name: String,
    pub right: HttpRight,
}

/// An authenticated user with the `act` right, whose request is not cross-site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Operator {
    pub name: String,
    /// The remote address of the connection.
    pub address: String,
}

/// Why a request is denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    /// No configured user has the `act` right.
    NoUsers,
    /// No credentials, or wrong ones.
    Login,
    /// Too many failed logins from this address.
    Later,
    /// The user has only the `view` right.
    ViewOnly,
    /// The request is cross-site.
    Foreign,
}

/// A user as configured.
pub struct User {
    pub name: String,
    pub secret: Secret,
    pub right: HttpRight,
}

struct HashedUser {
    person: Person,
    hash: [u8; 32],
}

/// The HTTP users of this sentinel. They can be replaced at run time.
pub struct HttpAuth {
    users: RwLock<Arc<Vec<HashedUser>>>,
    view: HttpView,
    throttle: Mutex<AuthThrottle>,
    started: Instant,
}

impl HttpAuth {
    pub fn new(users: Vec<User>, view: HttpView) -> Self {
        let auth =
            HttpAuth { users: RwLock::default(), view, throttle: Mutex::default(), started: Instant::now() };
        auth.replace(users);
        auth
    }

    /// Replaces all users.
    pub(crate) fn replace(&self, users: Vec<User>) {
        let known = users.into_iter().map(|user| HashedUser {
            hash: Sha256::digest(user.secret.expose()).into(),
            person: Person { name: user.name, right: user.right },
        });
        *self.users.write() = Arc::new(known.collect());
    }

    /// Whether any user has the `act` right.
    pub(crate) fn anybody_may_act(&self) -> bool {
        self.users.read().iter().any(|user| user.person.right == HttpRight::Act)
    }

    /// Authenticates the request. Returns `None` without credentials, and an error for wrong ones.
    pub(crate) fn who(&self, headers: &HeaderMap, from: IpAddr) -> Result<Option<Person>, Denial> {
        let Some(value) = headers.get(header::AUTHORIZATION) else { return Ok(None) };
        let (name, secret) = credentials(value.as_bytes()).ok_or(Denial::Login)?;
        let now = core_time::Instant::from_millis(self.started.elapsed().as_millis() as u64);
        let source = (!crate::base::session::is_loopback(from)).then_some(from);
        let mut person = None;
        // The prefix keeps a bearer token, which is compared with all users, apart from an empty Basic name.
        let user = name.as_ref().map_or_else(Vec::new, |name| [b":", &name[..]].concat());
        let result = self.throttle.lock().attempt(now, source, &user, &secret, || {
            person = self.find_user(name.as_deref(), &secret);
            person.is_some()
        });
        match result {
            AuthResult::Right => Ok(person),
            AuthResult::Wrong => Err(Denial::Login),
            AuthResult::Later => Err(Denial::Later),
        }
    }

    fn find_user(&self, name: Option<&[u8]>, secret: &[u8]) -> Option<Person> {
        let hash: [u8; 32] = Sha256::digest(secret).into();
        let users = self.users.read().clone();
        // Compare every user even after a match, so that timing reveals nothing.
        let (mut found, mut at) = (Choice::from(0), 0_u64);
        for (index, user) in users.iter().enumerate() {
            let named = name.is_none_or(|name| name == user.person.name.as_bytes());
            let fits = user.hash.ct_eq(&hash) & Choice::from(u8::from(named));
            at.conditional_assign(&(index as u64), fits);
            found |= fits;
        }
        users.get(at as usize).filter(|_| bool::from(found)).map(|user| user.person.clone())
    }

    /// Checks that the request may view the status.
    pub(crate) fn may_look(&self, headers: &HeaderMap, from: IpAddr) -> Result<(), Denial> {
        match self.view {
            HttpView::Anybody => Ok(()),
            HttpView::Users => self.who(headers, from)?.map(|_| ()).ok_or(Denial::Login),
        }
    }

    /// Checks that the request may change state, and returns its user.
    pub(crate) fn may_act(&self, headers: &HeaderMap, from: IpAddr) -> Result<Person, Denial> {
        if !self.anybody_may_act() {
            return Err(Denial::NoUsers);
        }
        if is_cross_site(headers) {
            return Err(Denial::Foreign);
        }
        match self.who(headers, from)? {
            None => Err(Denial::Login),
            Some(person) if person.right == HttpRight::Act => Ok(person),
            Some(_) => Err(Denial::ViewOnly),
        }
    }
}

/// Parses an `Authorization` header into the user name (Basic only) and the secret.
fn credentials(value: &[u8]) -> Option<(Option<Vec<u8>>, Vec<u8>)> {
    let space = value.iter().position(|&byte| byte == b' ')?;
    let (scheme, rest) = (&value[..space], value[space..].trim_ascii());
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return Some((None, rest.to_vec()));
    }
    if !scheme.eq_ignore_ascii_case(b"basic") {
        return None;
    }
    let text = base64::engine::general_purpose::STANDARD.decode(rest).ok()?;
    let colon = text.iter().position(|&byte| byte == b':')?;
    Some((Some(text[..colon].to_vec()), text[colon + 1..].to_vec()))
}

/// Browsers send the site that a request came from. Other clients send no such headers.
fn is_cross_site(headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    if text("sec-fetch-site").is_some_and(|site| site != "same-origin" && site != "none") {
        return true;
    }
    let Some(origin) = text("origin") else { return false };
    let host = origin.split_once("://").map(|(_, host)| host);
    host.is_none() || host != text("host")
}

impl<S: Send + Sync> FromRequestParts<S> for Operator
where
    Arc<HttpAuth>: FromRef<S>,
{
    type Rejection = Denial;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Denial> {
        let auth = Arc::<HttpAuth>::from_ref(state);
        let Person { name, .. } = auth.may_act(&parts.headers, address(parts))?;
        let peer = parts.extensions.get::<Peer>();
        Ok(Operator { name, address: peer.map_or("unknown".to_owned(), |peer| peer.0.to_string()) })
    }
}

/// The client's IP address. A request without one is treated as remote.
pub(crate) fn address(parts: &Parts) -> IpAddr {
    parts.extensions.get::<Peer>().map_or(IpAddr::from([0, 0, 0, 0]), |peer| peer.0.ip())
}

impl IntoResponse for Denial {
    fn into_response(self) -> Response {
        let (status, sentence) = match self {
            Denial::NoUsers => (
                StatusCode::FORBIDDEN,
                "No user is allowed to do this; give a user of `http-users` the right `may: act` in \
                 sentinel.yaml.",
            ),
            Denial::Login => (StatusCode::UNAUTHORIZED, "Log in with a user of `http-users` and its secret."),
            Denial::Later => (
                StatusCode::TOO_MANY_REQUESTS,
                "Too many failed logins from this address; try again in a second.",
            ),
            Denial::ViewOnly => (
                StatusCode::FORBIDDEN,
                "This user has read-only access; set `may: act` in `http-users` to allow actions.",
            ),
            Denial::Foreign => {
                (StatusCode::FORBIDDEN, "Cross-site requests are not allowed; use this sentinel's own page.")
            }
        };
        let body = Json(serde_json::json!({ "error": sentence }));
        match self {
            Denial::Login => {
                let challenge = "Basic realm=\"vedette\", charset=\"UTF-8\"";
                (status, [(header::WWW_AUTHENTICATE, challenge)], body).into_response()
            }
            Denial::Later => (status, [(header::RETRY_AFTER, "1")], body).into_response(),
            _ => (status, body).into_response(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    fn sample_auth(view: HttpView) -> HttpAuth {
        let user = |name: &str, secret: &str, right| User {
            name: name.to_owned(),
            secret: Secret::new(secret.to_owned()),
            right,
        };
        HttpAuth::new(
            vec![user("ann", "s3cret-a", HttpRight::Act), user("bob", "s3cret-b", HttpRight::View)],
            view,
        )
    }

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| ((*name).parse().unwrap(), HeaderValue::from_str(value).unwrap()))
            .collect()
    }

    fn basic(name: &str, secret: &str) -> String {
        format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(format!("{name}:{secret}")))
    }

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[test]
    fn secret_identifies_user_and_right() {
        let auth = sample_auth(HttpView::Users);
        let act = |authorization: &str| auth.may_act(&headers(&[("authorization", authorization)]), HERE);
        assert_eq!(act("Bearer s3cret-a").map(|person| person.name), Ok("ann".to_owned()));
        assert_eq!(act(&basic("ann", "s3cret-a")).map(|person| person.name), Ok("ann".to_owned()));
        assert_eq!(act("Bearer s3cret-b"), Err(Denial::ViewOnly));
        for wrong in
            ["Bearer s3cret-c", "Bearer ", "Basic !", "Digest x", &basic("bob", "s3cret-a"), &basic("", "")]
        {
            assert_eq!(act(wrong), Err(Denial::Login), "{wrong}");
        }
        assert_eq!(auth.may_act(&HeaderMap::new(), HERE), Err(Denial::Login));
        assert_eq!(auth.may_look(&HeaderMap::new(), HERE), Err(Denial::Login));
        assert_eq!(auth.may_look(&headers(&[("authorization", "Bearer s3cret-b")]), HERE), Ok(()));
    }

    #[test]
    fn without_users_access_is_read_only() {
        let auth = HttpAuth::new(Vec::new(), HttpView::Anybody);
        assert_eq!(auth.may_look(&HeaderMap::new(), HERE), Ok(()));
        let any = headers(&[("authorization", "Bearer ")]);
        assert_eq!(auth.may_act(&any, HERE), Err(Denial::NoUsers));
        auth.replace(vec![User {
            name: "ann".into(),
            secret: Secret::new("new".into()),
            right: HttpRight::Act,
        }]);
        assert!(
            auth.may_act(&headers(&[("authorization", "Bearer new")]), HERE).is_ok(),
            "new users take effect at run time"
        );
    }

    #[test]
    fn another_site_cannot_use_a_browser_that_is_logged_in() {
        let auth = sample_auth(HttpView::Anybody);
        let act = |pairs: &[(&'static str, &str)]| {
            let mut all = vec![("authorization", "Bearer s3cret-a"), ("host", "sentinel:26380")];
            all.extend_from_slice(pairs);
            auth.may_act(&headers(&all), HERE).map(|_| ())
        };
        assert_eq!(act(&[("sec-fetch-site", "cross-site")]), Err(Denial::Foreign));
        assert_eq!(act(&[("origin", "http://evil.example")]), Err(Denial::Foreign));
        assert_eq!(act(&[("origin", "null")]), Err(Denial::Foreign));
        assert_eq!(act(&[("origin", "http://sentinel:26380"), ("sec-fetch-site", "same-origin")]), Ok(()));
        assert_eq!(act(&[]), Ok(()));
    }

    #[test]
    fn guesses_from_other_machines_are_slowed_down() {
        let auth = sample_auth(HttpView::Users);
        let wrong = |number: u32| headers(&[("authorization", &format!("Bearer guess-{number}"))]);
        let remote: IpAddr = "10.0.0.9".parse().unwrap();
        assert!(
            (0..30).all(|_| auth.who(&wrong(0), remote) == Err(Denial::Login)),
            "a repeat is not a guess"
        );
        assert!(auth.who(&headers(&[("authorization", "Bearer s3cret-a")]), remote).is_ok());
        let tries: Vec<_> = (0..30).map(|number| auth.who(&wrong(number), remote)).collect();
        assert!(tries.contains(&Err(Denial::Later)), "{tries:?}");
        assert!(
            (0..30).all(|number| auth.who(&wrong(number), HERE) == Err(Denial::Login)),
            "this machine is never locked out"
        );
    }
}
