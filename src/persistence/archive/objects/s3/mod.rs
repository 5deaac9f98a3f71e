//! An object store under a prefix in a bucket of S3. `docs/reference/s3.md` describes its settings.
//!
//! rusty-s3 addresses and signs the requests, and ureq speaks HTTP.

mod client;
mod credentials;
mod download;
mod http;
mod listing;
mod settings;
#[cfg(test)]
mod tests;
mod transport;
mod upload;

use std::io::{self, ErrorKind, Read};
use std::sync::Arc;

use nodesync_raft::wal::naming;
use rusty_s3::Method;

use super::store::{Interrupt, Object, ObjectStore, PAGE_NAMES, Upload, check_name};
use client::{Client, Request};
use download::Download;
use listing::ListPage;
use settings::{Settings, Values};
use upload::S3Upload;

/// The store at `s3://BUCKET/PREFIX`.
pub struct S3 {
    client: Arc<Client>,
    /// The beginning of all keys. It is empty, or ends in `/`.
    root: String,
}

impl S3 {
    /// Takes the settings from these variables and the files that they name. It sends nothing.
    pub fn new(
        url: &str,
        variables: Vec<(String, String)>,
        interrupt: Option<Interrupt>,
    ) -> io::Result<S3> {
        let invalid = |text: String| io::Error::new(ErrorKind::InvalidInput, text);
        let path = url.strip_prefix("s3://").unwrap_or_default().trim_end_matches('/');
        let (bucket, root) = match path.split_once('/') {
            Some((bucket, prefix)) => (bucket, format!("{prefix}/")),
            None => (path, String::new()),
        };
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        if bucket.is_empty() || !bucket.bytes().all(is_allowed) {
            return Err(invalid(
                "expected s3://BUCKET/PATH; AWS_ENDPOINT_URL names the server".into(),
            ));
        }
        check_name(path)?;
        let settings = Settings::read(Values(variables)).map_err(invalid)?;
        let interrupt = interrupt.unwrap_or_else(|| Arc::new(|| false));
        let client = Client::new(bucket, settings, interrupt).map_err(invalid)?;
        Ok(S3 { client: Arc::new(client), root })
    }

    fn key(&self, name: &str) -> io::Result<String> {
        check_name(name).map_err(|error| naming(&self.locate(name), error))?;
        Ok(format!("{}{name}", self.root))
    }

    /// The objects of [`ObjectStore::list`], up to the page with which they are enough.
    fn objects(
        &self,
        prefix: &str,
        after: &str,
        is_enough: &dyn Fn(&[Object]) -> bool,
    ) -> io::Result<Vec<Object>> {
        // No name can match, and not every server accepts a start outside of the prefix.
        if after > prefix && !after.starts_with(prefix) {
            return Ok(Vec::new());
        }
        let mut objects = self.pages(prefix, after, "", is_enough)?.objects;
        objects.retain(|object| object.name.as_str() > after);
        if !objects.is_sorted_by(|one, next| one.name < next.name) {
            return Err(http::lacks("order of keys").at(&self.locate(prefix)));
        }
        Ok(objects)
    }

    /// The pages of a listing, joined, until their objects are enough.
    fn pages(
        &self,
        prefix: &str,
        after: &str,
        delimiter: &str,
        is_enough: &dyn Fn(&[Object]) -> bool,
    ) -> io::Result<ListPage> {
        let mut all = ListPage::default();
        let start = if after < prefix || after.is_empty() {
            String::new()
        } else {
            self.root.clone() + after
        };
        let (prefix, mut token) = (self.root.clone() + prefix, String::new());
        loop {
            let mut query = vec![
                ("continuation-token", token.as_str()),
                ("delimiter", delimiter),
                ("encoding-type", "url"),
                ("list-type", "2"),
                ("prefix", prefix.as_str()),
                ("start-after", start.as_str()),
            ];
            query.retain(|(_, value)| !value.is_empty());
            let page = self.client.retry(&mut || {
                let response = self.client.send(&Request::new(Method::Get, "", &query))?;
                let page = ListPage::parse(&http::text(response)?, &self.root)?;
                // A server that ignores the token would send this page for ever.
                if page.next.as_ref() == Some(&token) {
                    return Err(http::lacks("NextContinuationToken"));
                }
                Ok(page)
            });
            let mut page = page.map_err(|error| error.at(&self.client.locate(&prefix)))?;
            all.objects.append(&mut page.objects);
            all.folders.append(&mut page.folders);
            let Some(next) = page.next.filter(|_| !is_enough(&all.objects)) else { return Ok(all) };
            token = next;
        }
    }
}

impl ObjectStore for S3 {
    fn locate(&self, name: &str) -> String {
        self.client.locate(&(self.root.clone() + name)).trim_end_matches('/').into()
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn Upload + '_>> {
        self.create_long(name, 0)
    }

    fn create_long(&self, name: &str, len: u64) -> io::Result<Box<dyn Upload + '_>> {
        Ok(Box::new(S3Upload::new(&self.client, self.key(name)?, len)))
    }

    fn get(&self, name: &str, offset: u64) -> io::Result<Box<dyn Read + Send>> {
        let opened = Download::open(&self.client, self.key(name)?, offset);
        Ok(Box::new(opened.map_err(|error| error.at(&self.locate(name)))?))
    }

    fn list_between(&self, prefix: &str, after: &str, before: &str) -> io::Result<Vec<Object>> {
        let has_reached = |all: &[Object]| all.last().is_some_and(|it| it.name.as_str() >= before);
        let mut objects = self.objects(prefix, after, &has_reached)?;
        objects.retain(|object| object.name.as_str() < before);
        Ok(objects)
    }

    fn first_names(&self, prefix: &str, after: &str) -> io::Result<Vec<String>> {
        let is_full =
            |all: &[Object]| all.iter().filter(|it| *it.name > *after).count() >= PAGE_NAMES;
        let objects = self.objects(prefix, after, &is_full)?;
        Ok(objects.into_iter().take(PAGE_NAMES).map(|object| object.name).collect())
    }

    fn children(&self, folder: &str) -> io::Result<Vec<String>> {
        let ListPage { objects, folders, .. } = self.pages(folder, "", "/", &|_| false)?;
        let all = objects.iter().map(|object| &object.name).chain(&folders);
        let mut names: Vec<_> =
            all.filter_map(|it| it.strip_prefix(folder)).map(String::from).collect();
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        let key = self.key(name)?;
        let request = Request::new(Method::Delete, &key, &[]);
        match self.client.retry(&mut || self.client.send(&request).and_then(http::text)) {
            Err(error) if error.code != "NoSuchKey" => Err(error.at(&self.locate(name))),
            _ => Ok(()),
        }
    }
}
