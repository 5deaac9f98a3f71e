//! One page of a listing (`ListObjectsV2`).

use url::form_urlencoded;

use super::http::{self, RequestError, field};
use crate::archive::objects::store::Object;

#[derive(Default)]
pub struct ListPage {
    pub objects: Vec<Object>,
    pub folders: Vec<String>,
    /// The token of the next page. Even an empty page may have one.
    pub next: Option<String>,
}

impl ListPage {
    /// Reads a reply, and takes `root` off each key.
    pub fn parse(body: &str, root: &str) -> Result<ListPage, RequestError> {
        let document = http::document(body, "ListBucketResult")?;
        let list = document.root_element();
        // Some servers ignore our wish for encoded keys.
        let is_encoded = field(list, "EncodingType").is_ok();
        let name_of = |key: &str| {
            let key = if is_encoded { decode(key) } else { key.to_owned() };
            key.strip_prefix(root).map(String::from).ok_or_else(|| http::lacks("Key"))
        };
        let mut page = ListPage::default();
        for item in list.children() {
            match item.tag_name().name() {
                "Contents" => page.objects.push(Object {
                    name: name_of(field(item, "Key")?)?,
                    len: field(item, "Size")?.parse().map_err(|_| http::lacks("Size"))?,
                    modified: http::time(field(item, "LastModified")?)?,
                }),
                "CommonPrefixes" => page.folders.push(name_of(field(item, "Prefix")?)?),
                _ => {}
            }
        }
        // Web consoles create a folder as an empty object.
        page.objects.retain(|it| !it.name.is_empty() && !it.name.ends_with('/'));
        if field(list, "IsTruncated")? != "false" {
            page.next = Some(field(list, "NextContinuationToken")?.into());
        }
        Ok(page)
    }
}

/// S3 encodes a key as a value in a form, with `+` for a blank.
fn decode(key: &str) -> String {
    let form = format!("key={}", key.replace('&', "%26"));
    form_urlencoded::parse(form.as_bytes()).map(|(_, value)| value).collect()
}
