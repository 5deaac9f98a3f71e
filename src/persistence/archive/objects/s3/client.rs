//! Signs requests to a bucket, and repeats those that may succeed later.

use std::time::Duration;

use jiff::Timestamp;
use nodesync_base::clock::wall_micros;
use rusty_s3::{Bucket, Method, signing};
use ureq::Agent;

use super::credentials::Provider;
use super::http::{self, RequestError, Response};
use super::settings::Settings;
use super::transport::{self, LOOK_INTERVAL};
use crate::archive::objects::store::Interrupt;

/// The life of a signature. It equals the skew of clocks that S3 accepts.
const SIGNATURE_SECONDS: u64 = 900;

/// The default number of attempts at one request, …
const ATTEMPTS: u32 = 5;

/// … and at one that is worth a minute or two.
const LONG_ATTEMPTS: u32 = 16;

/// The longest pause after a first failure. It doubles with each further one, up to 12.8 s.
const FIRST_PAUSE_MS: u64 = 200;
const DOUBLINGS_MAX: u32 = 6;

/// A request to S3. The signature needs the query and the headers sorted by name.
pub struct Request<'a> {
    pub method: Method,
    /// Empty for the bucket itself.
    pub key: &'a str,
    pub query: &'a [(&'a str, &'a str)],
    pub headers: &'a [(&'a str, &'a str)],
    pub body: &'a [u8],
}

impl<'a> Request<'a> {
    pub fn new(method: Method, key: &'a str, query: &'a [(&'a str, &'a str)]) -> Request<'a> {
        Request { method, key, query, headers: &[], body: &[] }
    }
}

/// The client of one bucket.
pub struct Client {
    bucket: Bucket,
    agent: Agent,
    credentials: Provider,
    attempts: Option<u32>,
    /// The headers of each request that begins an object.
    pub encryption: Vec<(&'static str, String)>,
    interrupt: Interrupt,
}

impl Client {
    pub fn new(bucket: &str, settings: Settings, interrupt: Interrupt) -> Result<Client, String> {
        Ok(Client {
            bucket: settings.bucket(bucket)?,
            agent: transport::agent(settings.authorities(), interrupt.clone()),
            attempts: settings.attempts()?,
            encryption: settings.encryption()?,
            credentials: Provider::new(settings)?,
            interrupt,
        })
    }

    pub fn locate(&self, key: &str) -> String {
        format!("s3://{}/{key}", self.bucket.name())
    }

    /// Sends a request once.
    pub fn send(&self, request: &Request<'_>) -> Result<Response, RequestError> {
        let Request { method, key, query, headers, body } = *request;
        debug_assert!(query.is_sorted() && headers.is_sorted());
        let credentials = self.credentials.get(&self.agent, wall_micros() / 1000)?;
        let url = signing::sign(
            &Timestamp::now(),
            method,
            self.bucket.object_url(key),
            credentials.key(),
            credentials.secret(),
            credentials.token(),
            self.bucket.region(),
            SIGNATURE_SECONDS,
            query.iter().copied(),
            headers.iter().copied(),
        );
        http::send(&self.agent, method, &url, headers, body)
    }

    /// Repeats `attempt` while it fails transiently. It should also read the reply, which can
    /// break off too.
    pub fn retry<T>(
        &self,
        attempt: &mut dyn FnMut() -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        self.retry_longer_if(&|_| false, attempt)
    }

    /// Repeats `attempt`, and for much longer after an error that `is_worth_waiting`.
    pub fn retry_longer_if<T>(
        &self,
        is_worth_waiting: &dyn Fn(&RequestError) -> bool,
        attempt: &mut dyn FnMut() -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let attempts = |error: &_| {
            self.attempts.unwrap_or(if is_worth_waiting(error) { LONG_ATTEMPTS } else { ATTEMPTS })
        };
        let (mut failures, mut has_renewed) = (0, false);
        while !(self.interrupt)() {
            match attempt() {
                Err(error) if error.rejects_credentials() && !has_renewed => {
                    self.credentials.forget();
                    has_renewed = true;
                }
                Err(error) if error.is_transient && failures + 1 < attempts(&error) => {
                    self.back_off(failures);
                    failures += 1;
                }
                result => return result,
            }
        }
        Err(RequestError::lasting("interrupted"))
    }

    fn back_off(&self, earlier_failures: u32) {
        // The random half keeps throttled nodes from returning together.
        let half_ms = (FIRST_PAUSE_MS << earlier_failures.min(DOUBLINGS_MAX)) / 2;
        let mut left = Duration::from_millis(half_ms + getrandom::u64().unwrap_or(0) % half_ms);
        while !left.is_zero() && !(self.interrupt)() {
            std::thread::sleep(left.min(LOOK_INTERVAL));
            left = left.saturating_sub(LOOK_INTERVAL);
        }
    }
}
