//! Reads an object, and resumes where a connection has broken.

use std::io::{self, Read};
use std::sync::Arc;

use rusty_s3::Method;

use super::client::{Client, Request};
use super::http::{self, RequestError};

pub struct Download {
    client: Arc<Client>,
    key: String,
    /// The position of the next byte in the object.
    offset: u64,
    /// The ETag of the first reply.
    etag: Option<String>,
    /// `None` after a failure.
    body: Option<Box<dyn Read + Send>>,
}

impl Download {
    pub fn open(client: &Arc<Client>, key: String, offset: u64) -> Result<Download, RequestError> {
        let mut download = Download { client: client.clone(), key, offset, etag: None, body: None };
        let body = client.retry(&mut || download.request())?;
        Ok(Download { body: Some(body), ..download })
    }

    fn request(&mut self) -> Result<Box<dyn Read + Send>, RequestError> {
        let range = format!("bytes={}-", self.offset);
        let range = (self.offset > 0).then_some(("range", range.as_str()));
        let request =
            Request { headers: range.as_slice(), ..Request::new(Method::Get, &self.key, &[]) };
        let response = match self.client.send(&request) {
            // A file, too, has no bytes from its end on.
            Err(error) if error.code == "InvalidRange" && self.etag.is_none() => {
                return Ok(Box::new(io::empty()));
            }
            response => response?,
        };
        let header = |name| http::header(&response, name);
        let etag = header("etag").ok_or_else(|| http::lacks("ETag"))?;
        if *self.etag.get_or_insert_with(|| etag.clone()) != etag {
            return Err(RequestError::lasting("the object was replaced while it was read"));
        }
        let start = format!("bytes {}-", self.offset);
        if self.offset > 0 && !header("content-range").is_some_and(|it| it.starts_with(&start)) {
            return Err(http::lacks("Content-Range"));
        }
        // Otherwise a broken connection would look like the end of the object.
        if header("content-length").or(header("transfer-encoding")).is_none() {
            return Err(http::lacks("Content-Length"));
        }
        Ok(Box::new(response.into_body().into_reader()))
    }
}

impl Read for Download {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if bytes.is_empty() {
            return Ok(0);
        }
        let client = Arc::clone(&self.client);
        let read = client.retry(&mut || {
            let mut body = self.body.take().map_or_else(|| self.request(), Ok)?;
            let len = body.read(bytes).map_err(RequestError::transient)?;
            self.body = Some(body);
            self.offset += len as u64;
            Ok(len)
        });
        read.map_err(|error| error.at(&client.locate(&self.key)))
    }
}
