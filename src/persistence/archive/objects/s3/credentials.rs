//! Finds credentials, and renews them before they expire.
//!
//! The settings choose one source. No address is probed: the metadata service of EC2 is asked only
//! if a variable names it.

use std::fs;

use parking_lot::Mutex;
use rusty_s3::{Credentials, Method};
use ureq::Agent;
use url::{Url, form_urlencoded};

use super::http::{self, RequestError};
use super::settings::{Settings, Values, http_url};

/// Credentials without a known expiry are read again after this time.
const REREAD_MS: u64 = 60_000;

/// The shortest time between two renewals, while the credentials work.
const RENEWAL_PAUSE_MS: u64 = 10_000;

/// The agent of ECS, to which `AWS_CONTAINER_CREDENTIALS_RELATIVE_URI` refers.
const ECS_AGENT: &str = "http://169.254.170.2";

/// Settings of a profile that need more than a file or a token.
const UNSUPPORTED: [&str; 4] = ["role_arn", "credential_process", "sso_session", "sso_start_url"];

/// Credentials, and their expiry in milliseconds since 1970.
type Issued = (Credentials, Option<u64>);

enum Source {
    Environment(Credentials),
    WebIdentity { sts: Url, token_file: String },
    Profile,
    Container(Url),
    Instance(Url),
}

impl Source {
    fn choose(settings: &Settings) -> Result<Source, String> {
        let Settings { variables, profile } = settings;
        if let Some(keys) = keys(&|name| variables.get(name))? {
            return Ok(Source::Environment(keys));
        }
        if let Some(file) = settings.get("web_identity_token_file") {
            return Ok(Source::WebIdentity {
                sts: settings.endpoint("sts")?,
                token_file: file.into(),
            });
        }
        // Going on would use another identity than the profile names.
        if let Some(name) = UNSUPPORTED.iter().find(|name| profile.get(name).is_some()) {
            return Err(format!(
                "the profile's `{name}` is not supported: set the variables that `aws configure \
                 export-credentials --format env` prints"
            ));
        }
        if profile_keys(profile)?.is_some() {
            return Ok(Source::Profile);
        }
        let url = |name: &str| variables.get(name).map(|text| http_url(name, text));
        let relative = variables.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").map(|path| {
            http_url("the agent of ECS", &format!("{ECS_AGENT}/{}", path.trim_start_matches('/')))
        });
        if let Some(url) = relative.or(url("AWS_CONTAINER_CREDENTIALS_FULL_URI")) {
            return url.map(Source::Container);
        }
        let disabled = variables.get("AWS_EC2_METADATA_DISABLED").unwrap_or_default();
        match url("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
            Some(url) if !disabled.eq_ignore_ascii_case("true") => url.map(Source::Instance),
            _ => {
                Err("no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or another \
                      source of docs/reference/s3.md"
                    .into())
            }
        }
    }
}

/// The credentials of one store.
pub struct Provider {
    settings: Settings,
    source: Source,
    cached: Mutex<Option<Cached>>,
}

struct Cached {
    credentials: Credentials,
    renewal_ms: u64,
    expiry_ms: u64,
}

impl Provider {
    pub fn new(settings: Settings) -> Result<Provider, String> {
        Ok(Provider { source: Source::choose(&settings)?, settings, cached: Mutex::new(None) })
    }

    /// The credentials for a request at this time.
    pub fn get(&self, agent: &Agent, now_ms: u64) -> Result<Credentials, RequestError> {
        let mut cached = self.cached.lock();
        if let Some(fresh) = cached.as_ref().filter(|it| now_ms < it.renewal_ms.min(it.expiry_ms)) {
            return Ok(fresh.credentials.clone());
        }
        match self.fetch(agent) {
            Ok((credentials, expiry)) => {
                // Renewing at half of their life leaves the other half for an outage of the source.
                let wait_ms = expiry.map_or(REREAD_MS, |at| at.saturating_sub(now_ms) / 2);
                let renewal_ms = now_ms + wait_ms.max(RENEWAL_PAUSE_MS);
                let expiry_ms = expiry.unwrap_or(u64::MAX);
                *cached = Some(Cached { credentials: credentials.clone(), renewal_ms, expiry_ms });
                Ok(credentials)
            }
            Err(error) => {
                let Some(valid) = cached.as_mut().filter(|it| now_ms < it.expiry_ms) else {
                    let text = format!("cannot get credentials: {}", error.text);
                    return Err(RequestError { text, code: String::new(), ..error });
                };
                // A source that hangs delays each request that asks it, so ask rarely.
                let wait_ms = ((valid.expiry_ms - now_ms) / 2).min(5 * REREAD_MS);
                valid.renewal_ms = now_ms + wait_ms.max(RENEWAL_PAUSE_MS);
                Ok(valid.credentials.clone())
            }
        }
    }

    /// Drops credentials that S3 has rejected.
    pub fn forget(&self) {
        *self.cached.lock() = None;
    }

    fn fetch(&self, agent: &Agent) -> Result<Issued, RequestError> {
        let variables = &self.settings.variables;
        match &self.source {
            Source::Environment(credentials) => Ok((credentials.clone(), None)),
            Source::WebIdentity { sts, token_file } => self.assume_role(agent, sts, token_file),
            Source::Profile => {
                let read =
                    Settings::read(variables.clone()).and_then(|it| profile_keys(&it.profile));
                let keys = read.and_then(|keys| keys.ok_or("the profile has no keys".into()));
                // Another program may be rewriting the file.
                Ok((keys.map_err(RequestError::transient)?, None))
            }
            Source::Container(url) => {
                let token = match variables.get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
                    Some(file) => Some(read_token(file)?),
                    None => variables.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(String::from),
                };
                let header = token.as_deref().map(|token| ("authorization", token));
                from_json(&http::text(http::send(
                    agent,
                    Method::Get,
                    url,
                    header.as_slice(),
                    &[],
                )?)?)
            }
            Source::Instance(url) => ask_instance(agent, url),
        }
    }

    /// Trades a token, such as that of a Kubernetes service account, for credentials.
    fn assume_role(&self, agent: &Agent, sts: &Url, file: &str) -> Result<Issued, RequestError> {
        let session = self.settings.get("role_session_name").unwrap_or("nodesync");
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("Action", "AssumeRoleWithWebIdentity")
            .append_pair("Version", "2011-06-15")
            .append_pair("RoleSessionName", session)
            .append_pair("WebIdentityToken", &read_token(file)?)
            .extend_pairs(self.settings.get("role_arn").map(|role| ("RoleArn", role)))
            .finish();
        let headers = [("content-type", "application/x-www-form-urlencoded")];
        let body = http::text(http::send(agent, Method::Post, sts, &headers, form.as_bytes())?)?;
        let document = http::document(&body, "AssumeRoleWithWebIdentityResponse")?;
        issued(&|name| http::field(document.root(), name).ok())
    }
}

/// Asks the metadata service of EC2 (version 2) for the credentials of the instance's role.
fn ask_instance(agent: &Agent, service: &Url) -> Result<Issued, RequestError> {
    const ROLES: &str = "/latest/meta-data/iam/security-credentials/";
    let ask = |method: Method, path: &str, header: (&str, &str)| {
        let mut url = service.clone();
        url.set_path(path);
        http::send(agent, method, &url, &[header], &[]).and_then(http::text)
    };
    let lifetime = ("x-aws-ec2-metadata-token-ttl-seconds", "300");
    let token = ask(Method::Put, "/latest/api/token", lifetime)?;
    let header = ("x-aws-ec2-metadata-token", token.trim());
    let role = ask(Method::Get, ROLES, header)?;
    from_json(&ask(Method::Get, &format!("{ROLES}{}", role.trim()), header)?)
}

fn read_token(path: &str) -> Result<String, RequestError> {
    let token = fs::read_to_string(path).map(|token| token.trim().to_owned());
    token.map_err(|error| RequestError::transient(format!("{path}: {error}")))
}

fn from_json(body: &str) -> Result<Issued, RequestError> {
    let json: serde_json::Value = serde_json::from_str(body).map_err(|_| http::lacks("JSON"))?;
    issued(&|name| json[name].as_str())
}

/// The credentials in the fields of a reply.
fn issued<'a>(field: &dyn Fn(&str) -> Option<&'a str>) -> Result<Issued, RequestError> {
    let needed = |name: &str| field(name).ok_or_else(|| http::lacks(name));
    let (key, secret) = (needed("AccessKeyId")?, needed("SecretAccessKey")?);
    let token = field("SessionToken").or(field("Token")).unwrap_or_default();
    let expiry = field("Expiration").map(http::time).transpose()?;
    Ok((Credentials::new_with_token(key, secret, token), expiry.map(|time| time.0)))
}

fn profile_keys(profile: &Values) -> Result<Option<Credentials>, String> {
    keys(&|name| profile.get(&name.to_ascii_lowercase()))
}

/// The credentials in variables or in a profile. An empty token is not sent.
fn keys<'a>(get: &dyn Fn(&str) -> Option<&'a str>) -> Result<Option<Credentials>, String> {
    let token = get("AWS_SESSION_TOKEN").unwrap_or_default();
    match (get("AWS_ACCESS_KEY_ID"), get("AWS_SECRET_ACCESS_KEY")) {
        (Some(key), Some(secret)) => Ok(Some(Credentials::new_with_token(key, secret, token))),
        (None, None) => Ok(None),
        _ => Err("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into()),
    }
}
