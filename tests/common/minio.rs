//! A real MinIO on a loopback port, with one empty bucket.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::process::{Command, Stdio};
use std::sync::Arc;

use nodesync::archive::objects::{ObjectStore, S3};
use tempfile::TempDir;

use super::cluster::KillOnDrop;
use super::tool::{command, output_of, result_of};
use super::{Port, SOON, eventually, skip};

const BUCKET: &str = "bucket";
const USER: &str = "tester";
const PASSWORD: &str = "not/a+real-secret";

/// A server that runs until this value is dropped.
pub struct Minio {
    process: KillOnDrop,
    port: Port,
    dir: TempDir,
}

impl Minio {
    /// Starts the server and waits until it serves. Without the program, the test is skipped.
    pub fn start() -> Option<Minio> {
        let (port, dir) = (Port::take(), tempfile::tempdir().unwrap());
        fs::create_dir_all(dir.path().join("data").join(BUCKET)).unwrap();
        let log = File::create(dir.path().join("log")).unwrap();
        let mut server = Command::new("minio");
        server.args(["server", "data", "--address", &format!("127.0.0.1:{}", port.number)]);
        server.env_clear().env("HOME", dir.path()).env("PATH", std::env::var_os("PATH").unwrap());
        server.env("MINIO_ROOT_USER", USER).env("MINIO_ROOT_PASSWORD", PASSWORD);
        // It must neither contact its makers nor listen on a second port.
        server
            .envs(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"].map(|it| (it, "off")));
        // This keeps it from reserving gigabytes of buffers.
        server.env("MINIO_CI_CD", "on").current_dir(dir.path());
        server.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let process = match server.spawn() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                skip("minio");
                return None;
            }
            child => KillOnDrop(child.unwrap()),
        };
        let mut minio = Minio { process, port, dir };
        let store = minio.store("");
        eventually("MinIO serves", 2 * SOON, || {
            assert_eq!(minio.process.0.try_wait().unwrap(), None, "MinIO has ended");
            store.children("").inspect_err(|error| eprintln!("{error}")).ok()
        });
        Some(minio)
    }

    /// The `s3://` URL of a prefix or an object.
    pub fn url(&self, path: &str) -> String {
        format!("s3://{BUCKET}/{path}")
    }

    /// The variables of a client. They override those of the developer's own account.
    pub fn env(&self) -> Vec<(&'static str, String)> {
        let endpoint = format!("http://127.0.0.1:{}", self.port.number);
        let variables = [
            ("AWS_ENDPOINT_URL_S3", endpoint.as_str()),
            ("AWS_ACCESS_KEY_ID", USER),
            ("AWS_SECRET_ACCESS_KEY", PASSWORD),
            ("AWS_SESSION_TOKEN", ""),
            ("AWS_REGION", "us-east-1"),
            ("AWS_PROFILE", ""),
            ("AWS_CONFIG_FILE", "/dev/null"),
            ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
        ];
        variables.map(|(name, value)| (name, value.to_owned())).into()
    }

    /// The objects under a prefix.
    pub fn store(&self, prefix: &str) -> Arc<dyn ObjectStore> {
        let variables = self.env().into_iter().map(|(name, value)| (name.into(), value));
        Arc::new(S3::new(&self.url(prefix), variables.collect(), None).unwrap())
    }

    /// Turns Object Lock on for a new bucket, which keeps each version for a day. Returns its URL.
    pub fn locked_bucket(&self) -> Option<String> {
        let rule = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
                    <DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention>\
                    </Rule></ObjectLockConfiguration>";
        self.curl("s3", "locked", &["-XPUT", "-Hx-amz-bucket-object-lock-enabled: true"])?;
        self.curl("s3", "locked?object-lock=", &["-XPUT", "-Hcontent-type: text/xml", "-d", rule])?;
        Some("s3://locked".into())
    }

    /// The listing of all versions and delete markers in that bucket, as XML.
    pub fn locked_versions(&self) -> String {
        self.curl("s3", "locked?versions=", &[]).unwrap()
    }

    /// As [`Minio::env`], with temporary credentials that may not delete.
    pub fn env_without_delete(&self) -> Option<Vec<(&'static str, String)>> {
        let policy = r#"Policy={"Version": "2012-10-17", "Statement": [{"Effect": "Allow",
            "Action": ["s3:ListBucket", "s3:GetObject", "s3:PutObject"],
            "Resource": ["arn:aws:s3:::*"]}]}"#;
        let form = ["-dAction=AssumeRole&Version=2011-06-15", "--data-urlencode", policy];
        let reply = self.curl("sts", "", &form)?;
        let field = |name: &str| reply.split(&format!("{name}>")).nth(1).unwrap().replace("</", "");
        let keys = [
            ("AWS_ACCESS_KEY_ID", field("AccessKeyId")),
            ("AWS_SECRET_ACCESS_KEY", field("SecretAccessKey")),
            ("AWS_SESSION_TOKEN", field("SessionToken")),
        ];
        Some(self.env().into_iter().chain(keys).collect())
    }

    /// A signed request that the program has no use for. Without curl, the test is skipped.
    fn curl(&self, service: &str, path: &str, flags: &[&str]) -> Option<String> {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", &format!("-u{USER}:{PASSWORD}")]);
        curl.args(["--aws-sigv4", &format!("aws:amz:us-east-1:{service}")]).args(flags);
        curl.args((service == "s3").then_some("-Hx-amz-content-sha256: UNSIGNED-PAYLOAD"));
        let output =
            match curl.arg(format!("http://127.0.0.1:{}/{path}", self.port.number)).output() {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    skip("curl");
                    return None;
                }
                output => output.unwrap(),
            };
        assert!(output.status.success(), "{path}: {output:?}");
        Some(String::from_utf8(output.stdout).unwrap())
    }

    /// As [`super::tool::run`], as a client of this server.
    #[track_caller]
    pub fn run(&self, line: &str) -> (Option<i32>, String, String) {
        result_of(output_of(command(line).envs(self.env()).spawn().unwrap()))
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
            eprintln!("The log of MinIO:\n{log}");
        }
    }
}
