//! One HTTP request to a service of AWS, and the meaning of its reply.
//!
//! A signed URL grants access, and a reply may echo it. So a failure quotes only the host, and the
//! code and the message of an error document.

use std::fmt::Display;
use std::io::{self, ErrorKind};

use jiff::Timestamp;
use nodesync_base::types::UnixTime;
use roxmltree::{Document, Node};
use rusty_s3::Method;
use ureq::{Agent, Body, http};
use url::Url;

/// A server that refuses a longer body may close the connection before we read its reason. So we
/// ask first (RFC 9110 §10.1.1).
const UNANNOUNCED_BYTES_MAX: usize = 256 << 10;

pub type Response = http::Response<Body>;

/// Why a request has failed.
#[derive(Debug)]
pub struct RequestError {
    /// The service's name for the error, such as `NoSuchKey`; empty if it gave none.
    pub code: String,
    pub text: String,
    /// True if the same request may succeed later.
    pub is_transient: bool,
    /// The status of the reply. If there is one, the endpoint is right.
    pub status: Option<u16>,
}

impl RequestError {
    pub fn transient(text: impl Display) -> RequestError {
        RequestError { is_transient: true, ..RequestError::lasting(text) }
    }

    pub fn lasting(text: impl Display) -> RequestError {
        RequestError {
            code: String::new(),
            text: text.to_string(),
            is_transient: false,
            status: None,
        }
    }

    fn of_reply(status: u16, body: &str) -> RequestError {
        let document = parse(body).ok();
        let find = |name| field(document.as_ref()?.root(), name).ok();
        let code = find("Code").unwrap_or_default().to_owned();
        let mut text = format!("HTTP {status} {code}").trim_end().to_owned();
        if let Some(message) = find("Message") {
            text += ": ";
            text.extend(message.chars().filter(|it| !it.is_control()).take(500));
        }
        let is_transient = matches!(status, 408 | 429 | 500 | 502..=504)
            || matches!(
                code.as_str(),
                "BadDigest"
                    | "IDPCommunicationError"
                    | "InternalError"
                    | "OperationAborted"
                    | "RequestTimeout"
                    | "ServiceUnavailable"
                    | "SlowDown"
                    | "Throttling"
            );
        RequestError { code, text, is_transient, status: Some(status) }
    }

    /// True if newer credentials may help.
    pub fn rejects_credentials(&self) -> bool {
        matches!(
            self.code.as_str(),
            "ExpiredToken"
                | "InvalidAccessKeyId"
                | "InvalidToken"
                | "InvalidTokenId"
                | "SignatureDoesNotMatch"
                | "TokenRefreshRequired"
        )
    }

    /// True if the server forbids this request. Locks have no common code: Google answers 403, and
    /// R2 409 `ObjectLockedByBucketPolicy`.
    fn is_refusal(&self) -> bool {
        let is_client_error = matches!(self.status, Some(400..=403 | 405..500));
        is_client_error && !self.is_transient && !self.rejects_credentials()
    }

    /// The error for the caller of a store. A missing bucket must not look like a missing object,
    /// nor a broken connection like a cut one.
    pub fn at(self, location: &str) -> io::Error {
        let kind = match self.code.as_str() {
            "NoSuchKey" => ErrorKind::NotFound,
            _ if self.is_refusal() => ErrorKind::PermissionDenied,
            _ => ErrorKind::Other,
        };
        io::Error::new(kind, format!("{location}: {}", self.text))
    }
}

/// Sends a request once. Any status but 2xx is an error.
pub fn send(
    agent: &Agent,
    method: Method,
    url: &Url,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Result<Response, RequestError> {
    let mut request = http::Request::builder().method(method.to_str()).uri(url.as_str());
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    if body.len() > UNANNOUNCED_BYTES_MAX {
        request = request.header("expect", "100-continue");
    }
    let sent = match method {
        Method::Put | Method::Post => agent.run(request.body(body).map_err(RequestError::lasting)?),
        _ => agent.run(request.body(()).map_err(RequestError::lasting)?),
    };
    let response = sent.map_err(|error| {
        let origin = url.origin().ascii_serialization();
        RequestError::transient(format!("{origin}: {}", error.into_io()))
    })?;
    if response.status().is_success() {
        return Ok(response);
    }
    let (status, region) = (response.status().as_u16(), header(&response, "x-amz-bucket-region"));
    let mut error = RequestError::of_reply(status, &text(response)?);
    if let (300..=400, Some(region)) = (status, region) {
        error.text += &format!(" (the bucket needs AWS_REGION={region})");
    }
    Err(error)
}

pub fn header(response: &Response, name: &str) -> Option<String> {
    Some(response.headers().get(name)?.to_str().ok()?.to_owned())
}

/// The body of a reply, of at most 10 MB.
pub fn text(mut response: Response) -> Result<String, RequestError> {
    response.body_mut().read_to_string().map_err(|error| RequestError::transient(error.into_io()))
}

/// Reads the XML of a successful reply, whose root must have this name.
pub fn document<'a>(body: &'a str, root: &str) -> Result<Document<'a>, RequestError> {
    let document = parse(body)?;
    match document.root_element().tag_name().name() {
        name if name == root => {}
        // S3 sends the status of a slow request before it knows the outcome.
        "Error" => return Err(RequestError::of_reply(200, body)),
        _ => return Err(RequestError::lasting(format!("the reply is no {root}"))),
    }
    Ok(document)
}

fn parse(body: &str) -> Result<Document<'_>, RequestError> {
    // Blanks keep the connection alive while S3 works.
    Document::parse(body.trim_start()).map_err(|_| RequestError::transient("the reply is no XML"))
}

/// The text of the first element of this name below `node`.
pub fn field<'a>(node: Node<'a, '_>, name: &str) -> Result<&'a str, RequestError> {
    let element = node.descendants().find(|it| it.tag_name().name() == name);
    element.and_then(|it| it.text()).ok_or_else(|| lacks(name))
}

pub fn lacks(name: &str) -> RequestError {
    RequestError::lasting(format!("the reply has no valid {name}"))
}

/// Reads a time of RFC 3339.
pub fn time(text: &str) -> Result<UnixTime, RequestError> {
    let time: Timestamp = text.parse().map_err(|_| lacks("time"))?;
    Ok(UnixTime(time.as_millisecond().max(0).cast_unsigned()))
}
