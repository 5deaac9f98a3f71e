//! The `AWS_*` variables, and the two files of the AWS command line.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use rusty_s3::{Bucket, UrlStyle};
use url::Url;

/// The system's certificate authorities on Debian, Red Hat, SUSE, and Alpine or macOS.
const SYSTEM_AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Names with values. The last value of a name counts, and an empty one counts as none.
#[derive(Clone, Default)]
pub struct Values(pub Vec<(String, String)>);

impl Values {
    pub fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.0.iter().rfind(|(key, _)| key == name)?;
        Some(value.trim()).filter(|value| !value.is_empty())
    }

    /// Adds a section of an INI file. A line that is indented below `s3 =` is named `s3.NAME`.
    fn add_section(&mut self, file: &str, title: &str) {
        let (mut is_inside, mut parent) = (false, String::new());
        for whole in file.trim_start_matches('\u{feff}').lines() {
            let line = [" #", " ;", "\t#", "\t;"].iter().fold(whole.trim(), |line, comment| {
                line.split_once(comment).map_or(line, |(before, _)| before)
            });
            if let Some((found, _)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
                is_inside = found.split_whitespace().eq(title.split_whitespace());
                parent.clear();
            } else if is_inside
                && !line.starts_with(['#', ';'])
                && let Some((name, value)) = line.split_once('=')
            {
                if !whole.starts_with([' ', '\t']) {
                    parent.clear();
                }
                let name = name.trim().to_ascii_lowercase();
                self.0.push((format!("{parent}{name}"), value.into()));
                if parent.is_empty() && value.trim().is_empty() {
                    parent = name + ".";
                }
            }
        }
    }
}

/// The environment, and the chosen profile of the files.
pub struct Settings {
    pub variables: Values,
    pub profile: Values,
}

impl Settings {
    pub fn read(variables: Values) -> Result<Settings, String> {
        let config = read_file(&variables, "AWS_CONFIG_FILE", "config")?;
        let credentials = read_file(&variables, "AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
        let name = variables.get("AWS_PROFILE").unwrap_or("default");
        let mut profile = Values::default();
        profile.add_section(&config, name);
        profile.add_section(&config, &format!("profile {name}"));
        profile.add_section(&credentials, name);
        if let Some(title) = profile.get("services").map(|name| format!("services {name}")) {
            profile.add_section(&config, &title);
        }
        // Without its endpoint, the data would go to another provider.
        if profile.0.is_empty() && name != "default" {
            return Err(format!("AWS_PROFILE: there is no profile `{name}`"));
        }
        Ok(Settings { variables, profile })
    }

    /// The variable `AWS_NAME`, or else `name` in the profile.
    pub fn get(&self, name: &str) -> Option<&str> {
        let variable = format!("AWS_{}", name.to_ascii_uppercase());
        self.variables.get(&variable).or(self.profile.get(name))
    }

    fn region(&self) -> &str {
        let named = self.variables.get("AWS_REGION").or(self.variables.get("AWS_DEFAULT_REGION"));
        named.or(self.profile.get("region")).unwrap_or("us-east-1")
    }

    fn custom_endpoint(&self, service: &str) -> Option<&str> {
        let own = self.variables.get(&format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase()));
        own.or(self.variables.get("AWS_ENDPOINT_URL"))
            .or(self.profile.get(&format!("{service}.endpoint_url")))
            .or(self.profile.get("endpoint_url"))
    }

    /// The endpoint of `s3` or `sts`.
    pub fn endpoint(&self, service: &str) -> Result<Url, String> {
        if let Some(custom) = self.custom_endpoint(service) {
            return http_url("the endpoint (AWS_ENDPOINT_URL)", custom);
        }
        let region = self.region();
        if !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            return Err(format!("AWS_REGION: `{region}` is no region"));
        }
        let country = if region.starts_with("cn-") { ".cn" } else { "" };
        http_url("the endpoint", &format!("https://{service}.{region}.amazonaws.com{country}"))
    }

    pub fn bucket(&self, name: &str) -> Result<Bucket, String> {
        // The certificate of AWS covers only one label before its endpoint.
        let is_label = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        let style = match self.profile.get("s3.addressing_style") {
            Some("virtual") => UrlStyle::VirtualHost,
            Some("path") => UrlStyle::Path,
            _ if is_label && self.custom_endpoint("s3").is_none() => UrlStyle::VirtualHost,
            _ => UrlStyle::Path,
        };
        Bucket::new(self.endpoint("s3")?, style, name.to_owned(), self.region().to_owned())
            .map_err(|error| format!("the bucket and the endpoint form no URL: {error}"))
    }

    /// The number of attempts at one request, if the operator has chosen one.
    pub fn attempts(&self) -> Result<Option<u32>, String> {
        let parse = |text: &str| {
            text.parse().ok().filter(|count| *count > 0).ok_or("AWS_MAX_ATTEMPTS must be 1 or more")
        };
        Ok(self.get("max_attempts").map(parse).transpose()?)
    }

    /// The headers that ask for server-side encryption, sorted by name.
    pub fn encryption(&self) -> Result<Vec<(&'static str, String)>, String> {
        let key = self.get("sse_kms_key_id");
        let method = self.get("server_side_encryption").or(key.map(|_| "aws:kms"));
        if !matches!(
            (method, key),
            (None | Some("AES256"), None) | (Some("aws:kms" | "aws:kms:dsse"), _)
        ) {
            let text = "AWS_SERVER_SIDE_ENCRYPTION must be aws:kms, aws:kms:dsse, or without \
                        AWS_SSE_KMS_KEY_ID also AES256";
            return Err(text.into());
        }
        let headers = [
            ("x-amz-server-side-encryption", method),
            ("x-amz-server-side-encryption-aws-kms-key-id", key),
        ];
        Ok(headers.into_iter().filter_map(|(name, value)| Some((name, value?.into()))).collect())
    }

    /// The file of the trusted certificate authorities.
    pub fn authorities(&self) -> Option<PathBuf> {
        let named = self.get("ca_bundle").or(self.variables.get("SSL_CERT_FILE"));
        let system = || SYSTEM_AUTHORITIES.iter().map(PathBuf::from).find(|path| path.exists());
        named.map(PathBuf::from).or_else(system)
    }
}

/// The error does not quote the URL, which may hold a secret.
pub fn http_url(setting: &str, text: &str) -> Result<Url, String> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| format!("{setting} must be a URL that begins with https:// or http://"))
}

/// The file that a variable names, or else the one in `~/.aws`.
fn read_file(variables: &Values, variable: &str, name: &str) -> Result<String, String> {
    let named = variables.get(variable).map(String::from);
    let is_optional = named.is_none();
    let usual = variables.get("HOME").map(|home| format!("{home}/.aws/{name}"));
    let Some(path) = named.or(usual) else { return Ok(String::new()) };
    fs::read_to_string(&path).or_else(|error| match error.kind() {
        // The sandbox of a service may hide its home.
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied
            if is_optional =>
        {
            Ok(String::new())
        }
        _ => Err(format!("{path}: {error}")),
    })
}
