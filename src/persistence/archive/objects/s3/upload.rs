//! Writes an object of unknown length: by one request, or as a multipart upload.

use std::io::{self, Read, Write};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use rusty_s3::Method;

use super::client::{Client, Request};
use super::download::Download;
use super::http::{self, RequestError};
use crate::archive::objects::store::Upload;

/// S3 takes 10,000 parts of 5 MiB to 5 GiB, and R2 demands that all but the last are equally long.
const EQUAL_PARTS: usize = 9_000;

/// The length of the part after so many others. Only an object that outgrows its `expected` length
/// gets longer parts.
pub fn part_bytes(expected: u64, earlier_parts: usize) -> usize {
    // A ninth is left for the overhead of encryption, and for a wrong estimate.
    let equal = (expected as usize / (EQUAL_PARTS / 9 * 8)).max(8 << 20);
    (equal << (earlier_parts.saturating_sub(EQUAL_PARTS) / 50).min(10)).min(5 << 30)
}

pub struct S3Upload<'a> {
    client: &'a Arc<Client>,
    key: String,
    /// The next part. It stays in memory until S3 has it, because a request may be repeated.
    part: Vec<u8>,
    /// The id of the multipart upload, from its beginning to its completion.
    id: Option<String>,
    etags: Vec<String>,
    /// The expected length, and that of the parts before `part`.
    expected: u64,
    sent: u64,
}

impl<'a> S3Upload<'a> {
    pub fn new(client: &'a Arc<Client>, key: String, expected: u64) -> S3Upload<'a> {
        S3Upload { client, key, part: Vec::new(), id: None, etags: Vec::new(), expected, sent: 0 }
    }

    /// Only the request that begins the object may have the headers of encryption.
    fn headers(&self) -> Vec<(&str, &str)> {
        let all = self.client.encryption.iter().filter(|_| self.id.is_none());
        all.map(|(name, value)| (*name, value.as_str())).collect()
    }

    /// Outlasts the throttling of a server, and any outage that would waste the parts so far.
    fn retry<T>(
        &self,
        attempt: &mut dyn FnMut() -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        self.client.retry_longer_if(&|error| error.status.is_some() || self.id.is_some(), attempt)
    }

    /// Sends the buffered bytes, and returns their ETag.
    fn put(&self, query: &[(&str, &str)]) -> Result<String, RequestError> {
        // S3 then refuses bytes that were damaged on the way. Object Lock requires this too.
        let digest = STANDARD.encode(Md5::digest(&self.part));
        let headers = &[vec![("content-md5", digest.as_str())], self.headers()].concat();
        let request =
            Request { method: Method::Put, key: &self.key, query, headers, body: &self.part };
        self.retry(&mut || {
            // Without an ETag, the endpoint is some other server that answers 200.
            http::header(&self.client.send(&request)?, "etag").ok_or_else(|| http::lacks("ETag"))
        })
    }

    /// Returns one field of the reply, whose root must have this name.
    fn post(
        &self,
        query: (&str, &str),
        body: &[u8],
        root: &str,
        field: &str,
    ) -> Result<String, RequestError> {
        let (query, headers) = ([query], &self.headers());
        let request = Request { body, headers, ..Request::new(Method::Post, &self.key, &query) };
        self.retry(&mut || {
            let reply = http::text(self.client.send(&request)?)?;
            http::field(http::document(&reply, root)?.root(), field).map(String::from)
        })
    }

    fn send_part(&mut self) -> Result<(), RequestError> {
        let id = match self.id.clone() {
            Some(id) => id,
            None => self.post(("uploads", ""), &[], "InitiateMultipartUploadResult", "UploadId")?,
        };
        self.id = Some(id.clone());
        let number = (self.etags.len() + 1).to_string();
        let etag = self.put(&[("partNumber", &number), ("uploadId", &id)])?;
        self.etags.push(etag);

        Ok(())
    }

    fn complete(&mut self) -> Result<(), RequestError> {
        let Some(id) = self.id.clone() else { return self.put(&[]).map(drop) };
        self.send_part()?;
        let mut list = String::from("<CompleteMultipartUpload>");
        for (number, etag) in (1..).zip(&self.etags) {
            let etag = etag.replace('&', "&amp;").replace('<', "&lt;");
            list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        list += "</CompleteMultipartUpload>";
        match self.post(("uploadId", &id), list.as_bytes(), "CompleteMultipartUploadResult", "ETag")
        {
            // An earlier attempt has completed the upload, and its reply was lost.
            Err(error) if error.code == "NoSuchUpload" && self.is_stored() => {}
            completed => _ = completed?,
        }
        self.id = None;
        Ok(())
    }

    /// True if the object has this upload's length and last part. Its ETag would not tell: that
    /// depends on the provider and on the encryption.
    fn is_stored(&self) -> bool {
        let Ok(rest) = Download::open(self.client, self.key.clone(), self.sent) else {
            return false;
        };
        let mut end = Vec::new();
        rest.take(self.part.len() as u64 + 1).read_to_end(&mut end).is_ok() && end == self.part
    }
}

impl Write for S3Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full part waits for more bytes: it may be the whole object.
        if self.part.len() == part_bytes(self.expected, self.etags.len()) && !bytes.is_empty() {
            self.send_part().map_err(|error| error.at(&self.client.locate(&self.key)))?;
            self.sent += self.part.len() as u64;
            self.part.clear();
        }
        let len = bytes.len().min(part_bytes(self.expected, self.etags.len()) - self.part.len());
        self.part.try_reserve(len)?;
        self.part.write(&bytes[..len])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for S3Upload<'_> {
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        self.complete().map_err(|error| error.at(&self.client.locate(&self.key)))
    }
}

impl Drop for S3Upload<'_> {
    fn drop(&mut self) {
        // Parts cost money until their upload is aborted. If this fails, a lifecycle rule must.
        if let Some(id) = &self.id {
            let _ = self.client.send(&Request::new(Method::Delete, &self.key, &[("uploadId", id)]));
        }
    }
}
