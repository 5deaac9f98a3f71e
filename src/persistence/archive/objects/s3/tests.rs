//! The failures that a real server does not show on demand. `tests/processes/backups/s3.rs` has
//! MinIO.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use nodesync_base::types::UnixTime;
use nodesync_client::tls::testing::{Authority, save};
use nodesync_client::tls::{Certificates, Demand, Files};
use parking_lot::Mutex;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::credentials::Provider;
use super::upload::part_bytes;
use super::*;

const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];

/// A server on loopback that sends these replies, one for each connection.
struct Server {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
    _port: TcpListener,
}

impl Server {
    fn new(replies: &[String]) -> Server {
        Server::start(replies.to_vec(), None)
    }

    fn start(replies: Vec<String>, tls: Option<Arc<ServerConfig>>) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let host = if tls.is_some() { "https://localhost" } else { "http://127.0.0.1" };
        let url = format!("{host}:{}", listener.local_addr().unwrap().port());
        let server = Server { url, requests: Arc::default(), _port: listener.try_clone().unwrap() };
        let requests = Arc::clone(&server.requests);
        std::thread::spawn(move || {
            for reply in replies {
                let (socket, _) = listener.accept().unwrap();
                let _ = match tls.clone().map(|tls| ServerConnection::new(tls).unwrap()) {
                    Some(tls) => answer(StreamOwned::new(tls, socket), &reply, &requests),
                    None => answer(socket, &reply, &requests),
                };
            }
        });
        server
    }

    fn variables(&self, further: &[(&str, &str)]) -> Vec<(String, String)> {
        let all = [&[("AWS_ENDPOINT_URL", self.url.as_str())][..], further].concat();
        all.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
    }

    fn store(&self, variables: &[(&str, &str)]) -> S3 {
        S3::new("s3://bucket/root", self.variables(variables), None).unwrap()
    }

    /// Checks the number of the requests, and a part of each.
    #[track_caller]
    fn expect(&self, parts: &[&str]) {
        let requests = self.requests.lock();
        assert_eq!(requests.len(), parts.len(), "{requests:#?}");
        for (request, part) in requests.iter().zip(parts) {
            assert!(request.contains(part), "no {part} in {request}");
        }
    }
}

fn answer(stream: impl Read + Write, reply: &str, requests: &Mutex<Vec<String>>) -> io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head)? > 2 {}
    if head.contains("100-continue") {
        stream.get_mut().write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
    }
    let len = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; len.unwrap_or(0)];
    stream.read_exact(&mut body)?;
    body.truncate(500);
    head.push_str(&String::from_utf8_lossy(&body));
    requests.lock().push(head);
    stream.get_mut().write_all(reply.as_bytes())
}

fn reply(status: u16, headers: &str, body: &str) -> String {
    let len = body.len();
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {len}\r\n{headers}\r\n{body}"
    )
}

fn ok(body: &str) -> String {
    reply(200, "etag: one\r\n", body)
}

fn begun() -> String {
    ok("<InitiateMultipartUploadResult><UploadId>7</UploadId></InitiateMultipartUploadResult>")
}

fn refusal(status: u16, code: &str) -> String {
    reply(status, "", &format!(" <?xml version=\"1.0\"?><Error><Code>{code}</Code></Error>"))
}

/// Credentials that expire one hour into this year.
fn temporary(key: &str, year: u32) -> String {
    ok(&format!(
        r#"{{"AccessKeyId": "{key}", "SecretAccessKey": "secret", "Token": "of-{key}",
        "Expiration": "{year}-01-01T01:00:00Z"}}"#
    ))
}

#[test]
fn throttling_and_lost_replies_are_retried_up_to_the_limit() {
    let slow_down = || refusal(503, "SlowDown");
    let server = Server::new(&[slow_down(), String::new(), ok(""), slow_down(), slow_down()]);
    server.store(&KEYS).put("a", &mut &b"content"[..]).unwrap();
    let error = server.store(&[KEYS[0], KEYS[1], ("AWS_MAX_ATTEMPTS", "2")]).delete("a");
    assert_eq!(error.unwrap_err().to_string(), "s3://bucket/root/a: HTTP 503 SlowDown");
    server.expect(&["\r\n\r\ncontent", "\r\n\r\ncontent", "\r\n\r\ncontent", "DELETE", "DELETE"]);
}

#[test]
fn a_refusal_or_a_redirect_ends_the_call_and_is_no_missing_object() {
    let moved = reply(301, "location: /other\r\nx-amz-bucket-region: eu-west-1\r\n", "");
    for (reply, reason) in [
        (refusal(403, "AccessDenied"), "AccessDenied"),
        (refusal(404, "NoSuchBucket"), "NoSuchBucket"),
        (reply(404, "", "there is no /a?X-Amz-Signature=1"), "HTTP 404"),
        (moved, "AWS_REGION=eu-west-1)"),
        (reply(200, "", "<html/>"), "ETag"),
    ] {
        let error = Server::new(&[reply]).store(&KEYS).read("a").unwrap_err();
        let kind =
            if reason == "AccessDenied" { ErrorKind::PermissionDenied } else { ErrorKind::Other };
        assert!(error.kind() == kind && error.to_string().ends_with(reason), "{error}");
    }
}

#[test]
fn a_broken_download_resumes_only_in_the_same_object_at_the_same_byte() {
    let cut = ok("12345678").replace("45678", "");
    let rest = reply(206, "etag: one\r\ncontent-range: bytes 3-7/8\r\n", "45678");
    for (second, wanted) in [
        (rest.clone(), Some(&b"12345678"[..])),
        (rest.replace("one", "two"), None),
        (ok("12345678"), None),
        (refusal(416, "InvalidRange"), None),
    ] {
        let server = Server::new(&[cut.clone(), second]);
        assert_eq!(server.store(&KEYS).read("a").ok().as_deref(), wanted);
        server.expect(&["GET /bucket/root/a?", "range: bytes=3-"]);
    }
}

#[test]
fn a_listing_goes_on_after_an_empty_page_and_never_ends_early() {
    let page = |key: &str, is_truncated: bool, token: &str| {
        ok(&format!(
            "<ListBucketResult><Contents><Key>root/{key}</Key><Size>1</Size><LastModified>\
             1970-01-01T00:00:01.500Z</LastModified></Contents><IsTruncated>{is_truncated}\
             </IsTruncated><NextContinuationToken>{token}</NextContinuationToken>\
             </ListBucketResult>"
        ))
    };
    let server = Server::new(&[page("a", true, "1="), page("", true, "2"), page("b+", false, "")]);
    let object = |name: &str| Object { name: name.into(), len: 1, modified: UnixTime(1500) };
    assert_eq!(server.store(&KEYS).list("", "").unwrap(), [object("a"), object("b+")]);
    server.expect(&["prefix=root%2F&", "continuation-token=1%3D&", "continuation-token=2&"]);
    let server = Server::new(&[page("a", true, "1"), page("b", true, "2")]);
    assert_eq!(server.store(&KEYS).list_between("", "", "b").unwrap(), [object("a")]);
    for second in [page("b", true, ""), page("a", true, "1"), ok("<html/>")] {
        assert!(Server::new(&[page("a", true, "1"), second]).store(&KEYS).list("", "").is_err());
    }
}

#[test]
fn an_error_after_status_200_fails_a_multipart_upload_and_aborts_it() {
    let (transient, lasting) = (refusal(200, "InternalError"), refusal(200, "InvalidPart"));
    let server = Server::new(&[begun(), ok(""), ok(""), transient, lasting, ok("")]);
    let error =
        server.store(&KEYS).put("a", &mut &vec![0_u8; part_bytes(0, 0) + 1][..]).unwrap_err();
    assert!(error.to_string().ends_with("InvalidPart"), "{error}");
    server.expect(&["uploads=", "partNumber=1&", "partNumber=2&", "<Part>", "<Part>", "DELETE"]);
}

#[test]
fn parts_are_equal_for_r2_and_stay_within_the_limits_of_s3() {
    for len in [0, 9 << 30, 100 << 30, 5 << 40] {
        let first = part_bytes(len, 0);
        assert!(first >= 5 << 20 && part_bytes(len, 9_999) <= 5 << 30);
        assert_eq!(part_bytes(len, len as usize / first * 11 / 10), first);
        assert!((0..10_000).map(|it| part_bytes(len, it)).sum::<usize>() > 2 << 40);
    }
}

#[test]
fn an_upload_outlasts_more_throttling_than_other_requests() {
    let server = Server::new(&[vec![refusal(503, "SlowDown"); 5], vec![ok("")]].concat());
    server.store(&KEYS).put("a", &mut &b"content"[..]).unwrap();
}

#[test]
fn after_a_lost_reply_to_its_completion_an_upload_looks_for_its_object() {
    let len = part_bytes(0, 0);
    let end = |byte| {
        reply(206, &format!("etag: one\r\ncontent-range: bytes {len}-{len}/{}\r\n", len + 1), byte)
    };
    for (found, is_stored) in
        [(end("x"), true), (end("y"), false), (refusal(404, "NoSuchKey"), false)]
    {
        let server = Server::new(&[
            begun(),
            ok(""),
            ok(""),
            String::new(),
            refusal(404, "NoSuchUpload"),
            found,
            ok(""),
        ]);
        assert_eq!(server.store(&KEYS).put("a", &mut &vec![b'x'; len + 1][..]).is_ok(), is_stored);
    }
}

#[test]
fn only_the_request_that_begins_an_object_asks_for_encryption() {
    let done = ok("<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>");
    let server = Server::new(&[ok(""), begun(), ok(""), ok(""), done]);
    let store = server.store(&[KEYS[0], KEYS[1], ("AWS_SSE_KMS_KEY_ID", "ours")]);
    for len in [1, part_bytes(0, 0) + 1] {
        store.put("a", &mut &vec![0_u8; len][..]).unwrap();
    }
    for part in ["encryption: aws:kms", "kms-key-id: ours", "host%3Bx-amz-server-side-encryption"] {
        let asks = Vec::from_iter(server.requests.lock().iter().map(|it| it.contains(part)));
        assert_eq!(asks, [true, true, false, false, false], "{part}");
    }
}

#[test]
fn an_interrupt_ends_the_wait_for_a_silent_server() {
    let server = Server::new(&[]);
    let agent = transport::agent(None, Arc::new(|| true));
    let sent = http::send(&agent, Method::Get, &server.url.parse().unwrap(), &[], &[]);
    assert_eq!(sent.err().unwrap().text, format!("{}: interrupted", server.url));
}

#[test]
fn tls_trusts_only_the_named_authorities() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ours"));
    let (certificate, key) = authority.issue();
    let (certificate, key) = (save(dir.path(), "cert", certificate), save(dir.path(), "key", key));
    let own = Certificates::load(Files { certificate, key, ..Files::default() }, Demand::No);
    let server = Server::start(vec![ok(""); 2], own.unwrap().server());
    let put = |trusted: &Authority| {
        let file = save(dir.path(), "bundle", &trusted.pem).unwrap();
        let bundle = ("AWS_CA_BUNDLE", file.to_str().unwrap());
        let store = server.store(&[KEYS[0], KEYS[1], bundle, ("AWS_MAX_ATTEMPTS", "1")]);
        store.put("a", &mut &vec![0_u8; 1 << 20][..])
    };
    put(&authority).unwrap();
    let error = put(&Authority::new("other")).unwrap_err();
    assert!(error.to_string().contains("UnknownIssuer"), "{error}");
}

#[test]
fn credentials_are_renewed_early_and_outlast_an_outage_of_their_source() {
    let down = || reply(500, "", "");
    let server = Server::new(&[temporary("old", 1970), down(), down(), temporary("new", 1971)]);
    let variables = server.variables(&[
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &server.url),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "pod"),
    ]);
    let provider = Provider::new(Settings::read(Values(variables)).unwrap()).unwrap();
    let agent = transport::agent(None, Arc::new(|| false));
    for (minute, key) in [(0, "old"), (29, "old"), (31, "old"), (32, "old"), (60, ""), (61, "new")]
    {
        let credentials = provider.get(&agent, minute * 60_000);
        assert_eq!(credentials.as_ref().map_or("", |it| it.key()), key, "minute {minute}");
    }
    server.expect(&["authorization: pod"; 4]);
}

#[test]
fn rejected_credentials_of_a_web_identity_are_renewed_with_its_newest_token() {
    let assumed = |token: &str| {
        ok(&format!(
            "<AssumeRoleWithWebIdentityResponse><Credentials><AccessKeyId>id</AccessKeyId>\
             <SecretAccessKey>secret</SecretAccessKey><SessionToken>{token}</SessionToken>\
             <Expiration>2999-01-01T00:00:00Z</Expiration></Credentials>\
             </AssumeRoleWithWebIdentityResponse>"
        ))
    };
    let expired = refusal(400, "ExpiredToken");
    let server = Server::new(&[assumed("old"), ok(""), expired, assumed("new"), ok("")]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    let store = server.store(&[("AWS_WEB_IDENTITY_TOKEN_FILE", path), ("AWS_ROLE_ARN", "a:b")]);
    for token in ["first\n", "second\n"] {
        fs::write(path, token).unwrap();
        store.delete("a").unwrap();
    }
    server.expect(&["=first&RoleArn=a%3Ab", "Token=old", "Token=old", "=second&", "Token=new"]);
}

#[test]
fn a_named_metadata_service_gives_the_credentials_of_its_role() {
    let server = Server::new(&[ok("pass"), ok("role\n"), temporary("role", 2999), ok("")]);
    server.store(&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &server.url)]).delete("a").unwrap();
    server.expect(&["PUT /latest/api/token", "token: pass", "credentials/role ", "Token=of-role"]);
}

#[test]
fn a_profile_is_read_again_when_its_keys_are_rejected() {
    let server = Server::new(&[ok(""), refusal(403, "InvalidAccessKeyId"), ok("")]);
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join(".aws");
    fs::create_dir(&dir).unwrap();
    let config = "[profile work]\r\ns3 =\r\n  region = nested\r\nregion = north # why\r\n\
                  [default]\r\nregion = south\r\n";
    save(&dir, "config", config);
    let keys = |id: &str| format!("[work]\naws_access_key_id={id}\naws_secret_access_key = s");
    save(&dir, "credentials", keys("old"));
    let store = server.store(&[("HOME", home.path().to_str().unwrap()), ("AWS_PROFILE", "work")]);
    store.delete("a").unwrap();
    save(&dir, "credentials", keys("new"));
    store.delete("a").unwrap();
    server.expect(&["Credential=old", "%2Fnorth%2Fs3", "Credential=new"]);
}

#[test]
fn wrong_settings_are_named_before_any_request() {
    let server = Server::new(&[]);
    for (url, variable, reason) in [
        ("s3://bucket", ("AWS_ACCESS_KEY_ID", ""), "no credentials"),
        ("s3://bucket", KEYS[0], "set both"),
        ("s3://bucket", ("AWS_PROFILE", "typo"), "no profile `typo`"),
        ("s3://bucket", ("AWS_MAX_ATTEMPTS", "0"), "AWS_MAX_ATTEMPTS"),
        ("s3://bucket", ("AWS_ENDPOINT_URL_S3", &server.url["http://".len()..]), "https://"),
        ("s3://bucket", ("AWS_SERVER_SIDE_ENCRYPTION", "yes"), "AES256"),
        ("s3://", KEYS[0], "s3://BUCKET"),
        ("s3://bucket/../other", KEYS[0], "`..`"),
    ] {
        let error = S3::new(url, server.variables(&[variable]), None).err().unwrap();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn a_lock_or_a_missing_right_is_a_refusal_and_an_outage_is_none() {
    for (status, code, is_refused) in [
        (403, "AccessDenied", true),
        (409, "ObjectLockedByBucketPolicy", true),
        (400, "InvalidRequest", true),
        (404, "NoSuchBucket", false),
        (409, "OperationAborted", false),
        (403, "SignatureDoesNotMatch", false),
        (503, "SlowDown", false),
    ] {
        let server = Server::new(&[refusal(status, code), refusal(status, code)]);
        let store = server.store(&[KEYS[0], KEYS[1], ("AWS_MAX_ATTEMPTS", "1")]);
        let error = store.delete("name").unwrap_err();
        assert_eq!(crate::archive::objects::is_refusal(&error), is_refused, "{error}");
    }
}
