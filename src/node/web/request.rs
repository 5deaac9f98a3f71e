//! Parses the head of an HTTP request with the crate `httparse`, and checks it by the rules of RFC
//! 9112.
//!
//! A proxy in front of the node may interpret a head in another way. Where the standard warns of
//! that, the request is refused: two lengths, two hosts, or a transfer coding beside a length.

use std::net::IpAddr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use httparse::Header;

use nodesync_client::host_of;

/// The most headers of a request.
const HEADERS_MAX: usize = 64;

/// The methods of RFC 9110 §9 and RFC 5789 that no page here supports.
const OTHER_METHODS: [&str; 7] = ["POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];

/// The parts of a request that the pages need.
#[derive(Debug, PartialEq, Eq)]
pub struct Request {
    /// The path, without a query.
    pub path: String,
    /// The parameters of the query as `name=value`, not decoded.
    query: Vec<String>,
    /// True for HEAD: the response has no body.
    pub is_head: bool,
    /// True if the connection stays open for further requests.
    pub keeps_alive: bool,
    /// The name and password of Basic, or the password of Bearer.
    pub login: Option<(Vec<u8>, Vec<u8>)>,
    /// The origin of the page that has sent the request.
    pub origin: Option<String>,
    /// The name or IP address by which the client knows this node, without a port.
    pub host: String,
    /// The host with its port, as the client has written it.
    pub authority: String,
    /// The `Sec-WebSocket-Key`, if this request opens a WebSocket.
    pub socket_key: Option<String>,
}

/// The response to an invalid or unsupported request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpError {
    pub status: &'static str,
    pub reason: &'static str,
}

const fn refusal(status: &'static str, reason: &'static str) -> HttpError {
    HttpError { status, reason }
}

const fn bad(reason: &'static str) -> HttpError {
    refusal("400 Bad Request", reason)
}

/// The request at the front of these bytes, and its length; `None` if it is not complete.
///
/// # Errors
/// The request is invalid, or no page here supports it.
pub fn parse(bytes: &[u8]) -> Result<Option<(Request, usize)>, HttpError> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Request::new(&mut headers);
    let len = match head.parse(bytes) {
        Ok(httparse::Status::Complete(len)) => len,
        Ok(httparse::Status::Partial) => return Ok(None),
        Err(error) => return Err(unreadable(error, bytes)),
    };
    const NO_LINE: HttpError = bad("malformed HTTP request\n");
    let (method, target) = (head.method.ok_or(NO_LINE)?, head.path.ok_or(NO_LINE)?);
    match method {
        "GET" | "HEAD" => {}
        _ if OTHER_METHODS.contains(&method) => {
            return Err(refusal("405 Method Not Allowed", "only GET and HEAD are supported\n"));
        }
        _ => return Err(refusal("501 Not Implemented", "only GET and HEAD are supported\n")),
    }
    let is_http_1_1 = head.version == Some(1);
    check_body(head.headers, is_http_1_1)?;
    let host = host(head.headers, is_http_1_1)?;
    let (host, target) = split_target(host, target)?;
    let header = |name: &str| values(head.headers, name).next();
    let connection = text(header("connection")).to_ascii_lowercase();
    // RFC 6455 §4.2.1.
    let is_socket = (method == "GET" && is_http_1_1 && connection.contains("upgrade"))
        && text(header("upgrade")).eq_ignore_ascii_case("websocket")
        && text(header("sec-websocket-version")) == "13";
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let request = Request {
        path: if path.is_empty() { "/".into() } else { path.to_owned() },
        query: query.split('&').filter(|part| !part.is_empty()).map(str::to_owned).collect(),
        is_head: method == "HEAD",
        keeps_alive: is_http_1_1 && !connection.contains("close"),
        login: header("authorization").and_then(login),
        origin: header("origin").map(|origin| text(Some(origin))),
        host: host_of(host).to_owned(),
        authority: host.to_owned(),
        socket_key: header("sec-websocket-key").filter(|_| is_socket).map(|key| text(Some(key))),
    };
    Ok(Some((request, len)))
}

/// The refusal for a head that cannot be parsed. Folded lines (§5.2) and blanks before the colon of
/// a header (§5.1) are invalid.
fn unreadable(error: httparse::Error, bytes: &[u8]) -> HttpError {
    let line = bytes.trim_ascii_start().split(|byte| *byte == b'\n').next().unwrap_or_default();
    let version = line.trim_ascii_end().rsplit(|byte| *byte == b' ').next().unwrap_or_default();
    match error {
        httparse::Error::TooManyHeaders => {
            refusal("431 Request Header Fields Too Large", "there are more than 64 headers\n")
        }
        httparse::Error::Version if version.starts_with(b"HTTP/") => {
            refusal("505 HTTP Version Not Supported", "this node speaks HTTP/1.1\n")
        }
        _ => bad("malformed HTTP request\n"),
    }
}

/// The values of all headers with this name.
fn values<'a>(headers: &[Header<'a>], name: &str) -> impl Iterator<Item = &'a [u8]> {
    let named = headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name));
    named.map(|header| header.value)
}

fn text(value: Option<&[u8]>) -> String {
    String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
}

/// Refuses a body, which would be read as the next request, and any head that leaves its length
/// unclear (RFC 9112 §6.3).
fn check_body(headers: &[Header<'_>], is_http_1_1: bool) -> Result<(), HttpError> {
    const TOO_LARGE: HttpError =
        refusal("413 Content Too Large", "a request must not have a body\n");
    const LENGTH: HttpError = bad("Content-Length must be one number\n");
    let mut length = None;
    for value in values(headers, "content-length").flat_map(|all| all.split(|byte| *byte == b',')) {
        let digits = std::str::from_utf8(value.trim_ascii()).map_err(|_| LENGTH)?;
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        let number = digits.trim_start_matches('0');
        if !is_number || length.is_some_and(|length| length != number) {
            return Err(LENGTH);
        }
        length = Some(number);
    }
    let codings = values(headers, "transfer-encoding").map(|value| text(Some(value)));
    let codings = codings.collect::<Vec<_>>().join(",").to_ascii_lowercase();
    if values(headers, "transfer-encoding").next().is_some() {
        // §6.1: an intermediary may not have understood the transfer coding.
        if length.is_some() || !is_http_1_1 {
            return Err(bad("Transfer-Encoding does not go with Content-Length or HTTP/1.0\n"));
        }
        if codings.rsplit(',').next().map(str::trim) != Some("chunked") {
            return Err(bad("the last Transfer-Encoding must be chunked\n"));
        }
        return Err(TOO_LARGE);
    }
    if length.is_some_and(|length| !length.is_empty()) { Err(TOO_LARGE) } else { Ok(()) }
}

/// The header `Host`: exactly one in HTTP/1.1, and at most one in HTTP/1.0 (§3.2).
fn host<'a>(headers: &[Header<'a>], is_http_1_1: bool) -> Result<&'a str, HttpError> {
    let mut hosts = values(headers, "host");
    match (hosts.next(), hosts.next()) {
        (Some(host), None) => valid_host(host),
        (None, _) if !is_http_1_1 => Ok(""),
        (None, _) => Err(bad("HTTP/1.1 needs a Host header\n")),
        (Some(_), Some(_)) => Err(bad("there is more than one Host header\n")),
    }
}

/// Checks a host, with a port or without (RFC 3986 §3.2.2).
fn valid_host(host: &[u8]) -> Result<&str, HttpError> {
    let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~%!$&'()*+,;=:[]".contains(byte);
    let valid = std::str::from_utf8(host).ok().filter(|host| host.as_bytes().iter().all(is_part));
    valid.ok_or(bad("invalid Host header\n"))
}

/// The host and the path of the target. If the target contains a host, that replaces the header
/// `Host` (§3.2.2).
fn split_target<'a>(host: &'a str, target: &'a str) -> Result<(&'a str, &'a str), HttpError> {
    if target.starts_with('/') {
        return Ok((host, target));
    }
    let scheme = target.split_once("://").filter(|(scheme, _)| {
        scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https")
    });
    let (_, rest) = scheme.ok_or(bad("the path must begin with a slash\n"))?;
    let (host, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    match host {
        "" => Err(bad("invalid Host header\n")),
        _ => Ok((valid_host(host.as_bytes())?, target)),
    }
}

/// The name and the password in a header `Authorization`.
fn login(value: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, rest) = value.split_at_checked(value.iter().position(|byte| *byte == b' ')?)?;
    let rest = rest.trim_ascii();
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return Some((Vec::new(), rest.to_vec()));
    }
    let pair =
        BASE64_STANDARD.decode(rest).ok().filter(|_| scheme.eq_ignore_ascii_case(b"basic"))?;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    Some((pair[..colon].to_vec(), pair[colon + 1..].to_vec()))
}

impl Request {
    /// True if the client knows this node by a name that no other site can have.
    pub fn is_direct(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok()
    }

    /// True if the query has this parameter, with or without a value.
    pub fn has(&self, name: &str) -> bool {
        self.query.iter().any(|part| part == name) || self.value(name).is_some()
    }

    /// The value of a parameter of the query.
    pub fn value(&self, name: &str) -> Option<&str> {
        self.query.iter().find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Request, HttpError> {
        let found = parse(text.as_bytes())?;
        Ok(found.expect("it is complete").0)
    }

    #[test]
    fn a_request_is_read_with_its_query_and_its_password() {
        let request = read(
            "GET /readyz?verbose&id=5001 HTTP/1.1\r\nhost: [::1]:5000\r\norigin: http://h:1\r\n\
             Authorization: Basic YW55OnNlY3JldDox\r\n\r\n",
        )
        .unwrap();
        assert_eq!((request.path.as_str(), request.value("id")), ("/readyz", Some("5001")));
        assert!(request.has("verbose") && request.has("id") && !request.has("i"));
        assert!(request.keeps_alive && !request.is_head && request.host == "::1");
        assert_eq!(request.login, Some((b"any".to_vec(), b"secret:1".to_vec())));
        let other = read("HEAD / HTTP/1.0\r\nauthorization: bearer x\r\nhost: h\r\n\r\n");
        let other = other.unwrap();
        assert!(!other.keeps_alive && other.is_head && other.host == "h");
        assert_eq!(other.login, Some((Vec::new(), b"x".to_vec())));
    }

    #[test]
    fn a_target_may_name_its_host() {
        for (target, host, path) in [
            ("/metrics", "other", "/metrics"),
            ("http://node:5000/metrics", "node", "/metrics"),
            ("HTTP://[::1]:5000/metrics?a", "::1", "/metrics"),
            ("https://node", "node", "/"),
            ("http://node?a=1", "node", "/"),
        ] {
            let request = read(&format!("GET {target} HTTP/1.1\r\nHost: other:1\r\n\r\n")).unwrap();
            assert_eq!((&request.host[..], &request.path[..]), (host, path), "{target}");
        }
    }

    #[test]
    fn what_is_no_plain_request_is_refused() {
        let long = format!("GET / HTTP/1.1\r\nHost: h\r\n{}\r\n", "a: b\r\n".repeat(64));
        for (text, status) in [
            ("POST / HTTP/1.1\r\n\r\n", "405"),
            ("BREW / HTTP/1.1\r\n\r\n", "501"),
            ("GET / HTTP/1.1\r\n\r\n", "400"),
            ("GET / HTTP/1.1\r\nHost: a\r\nHost: a\r\n\r\n", "400"),
            ("GET / HTTP/1.0\r\nHost: a\r\nHost: b\r\n\r\n", "400"),
            ("GET / HTTP/1.1\r\nHost: a b\r\n\r\n", "400"),
            ("GET / HTTP/1.1\r\nHost: u@a\r\n\r\n", "400"),
            ("GET path HTTP/1.1\r\nHost: a\r\n\r\n", "400"),
            ("GET http:///path HTTP/1.1\r\nHost: a\r\n\r\n", "400"),
            ("GET / HTTP/1.1\r\nHost: a\r\n folded\r\n\r\n", "400"),
            ("GET / HTTP/1.1\r\nHost : a\r\n\r\n", "400"),
            ("GET / HTTP/1.1\r\nno header\r\n\r\n", "400"),
            ("GET / HTTP/2.0\r\n\r\n", "505"),
            ("SET k v\r\n\r\n", "400"),
            (&long, "431"),
        ] {
            let refusal = read(text).expect_err(text);
            assert!(refusal.status.starts_with(status), "{text:?}: {refusal:?}");
        }
    }

    #[test]
    fn a_body_is_refused_and_one_of_unclear_length_is_bad() {
        for (headers, status) in [
            ("Content-Length: 5", "413"),
            ("Content-Length: 5\r\nContent-Length: 5", "413"),
            ("Content-Length: 5\r\nContent-Length: 0", "400"),
            ("Content-Length: 0\r\nContent-Length: 5", "400"),
            ("Content-Length: 5, 6", "400"),
            ("Content-Length: +5", "400"),
            ("Content-Length:", "400"),
            ("Transfer-Encoding: chunked", "413"),
            ("Transfer-Encoding: gzip, chunked", "413"),
            ("Transfer-Encoding: gzip", "400"),
            ("Transfer-Encoding: chunked\r\nContent-Length: 5", "400"),
        ] {
            let refusal = read(&format!("GET / HTTP/1.1\r\nHost: h\r\n{headers}\r\n\r\n"));
            let refusal = refusal.expect_err(headers);
            assert!(refusal.status.starts_with(status), "{headers:?}: {refusal:?}");
        }
        let old = read("GET / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n").unwrap_err();
        assert!(old.status.starts_with("400"), "{old:?}");
        for headers in ["Content-Length: 0", "Content-Length: 0\r\nContent-Length: 00"] {
            read(&format!("GET / HTTP/1.1\r\nHost: h\r\n{headers}\r\n\r\n")).unwrap();
        }
    }

    #[test]
    fn lines_may_end_without_a_carriage_return_and_a_part_is_no_request() {
        assert_eq!(read("GET /livez HTTP/1.1\nHost: h\n\n").unwrap().path, "/livez");
        assert_eq!(parse(b"GET / HTTP/1.1\r\nhost"), Ok(None));
    }
}
