//! Writes an object of unknown length: by one request, or as a multipart upload.

use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use rusty_s3::Method;

use super::client::{Client, Request};
use super::http::{self, RequestError};
use crate::archive::objects::store::Upload;

/// The length of the part after so many others. S3 takes 10,000 parts of 5 MiB to 5 GiB, so parts
/// grow with the object, which can then reach 7.8 TiB.
pub fn part_bytes(earlier_parts: usize) -> usize {
    (8 << 20) << (earlier_parts / 1000).min(9)
}

pub struct S3Upload<'a> {
    client: &'a Client,
    key: String,
    /// The next part. It stays in memory until S3 has it, because a request may be repeated.
    part: Vec<u8>,
    /// The id of the multipart upload, from its beginning to its completion.
    id: Option<String>,
    etags: Vec<String>,
}

impl<'a> S3Upload<'a> {
    pub fn new(client: &'a Client, key: String) -> S3Upload<'a> {
        S3Upload { client, key, part: Vec::new(), id: None, etags: Vec::new() }
    }

    /// Sends the buffered bytes, and returns their ETag.
    fn put(&self, query: &[(&str, &str)]) -> Result<String, RequestError> {
        // S3 then refuses bytes that were damaged on the way. Object Lock requires this too.
        let digest = STANDARD.encode(Md5::digest(&self.part));
        let headers = &[("content-md5", digest.as_str())];
        let request =
            Request { method: Method::Put, key: &self.key, query, headers, body: &self.part };
        self.client.retry(&mut || {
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
        let query = [query];
        let request = Request { body, ..Request::new(Method::Post, &self.key, &query) };
        self.client.retry(&mut || {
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
        self.part.clear();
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
        self.post(("uploadId", &id), list.as_bytes(), "CompleteMultipartUploadResult", "ETag")?;
        self.id = None;
        Ok(())
    }
}

impl Write for S3Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full part waits for more bytes: it may be the whole object.
        if self.part.len() == part_bytes(self.etags.len()) && !bytes.is_empty() {
            self.send_part().map_err(|error| error.at(&self.client.locate(&self.key)))?;
        }
        let len = bytes.len().min(part_bytes(self.etags.len()) - self.part.len());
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
