//! The S3 operations on object versions and their retention. Source: Amazon S3 API reference.

use std::ops::Range;

use api::Timestamp;
use reqwest::StatusCode;
use roxmltree::{Document, Node};
use rusty_s3::Method;
use serde::{Deserialize, Serialize};

use super::RemoteError;
use super::s3::{Reply, S3Client, SILENCE_TIMEOUT, child_text, send};
use crate::BackupError;

/// The only mode that holds against the bucket's own keys.
const MODE: &str = "COMPLIANCE";
/// Limit on the pages of a listing, which have up to 1,000 versions.
const PAGES_MAX: usize = 1_000;

/// Content that can never change, unlike that of the object at its path.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectVersion {
    /// Relative to the target's prefix.
    pub path: String,
    pub version: String,
    pub size: u64,
}

/// An entry of `ListObjectVersions`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedVersion {
    pub object: ObjectVersion,
    /// By the storage's clock. Some storage also sets it when the retention changes.
    pub modified_at: Timestamp,
    /// Equal only for equal content.
    pub etag: Option<String>,
    pub is_latest: bool,
    pub is_delete_marker: bool,
}

impl ListedVersion {
    /// Returns whether a request without a version would read this one.
    pub fn is_current(&self) -> bool {
        self.is_latest && !self.is_delete_marker
    }
}

/// A bucket with versioning.
#[derive(Debug)]
pub struct VersionedBucket {
    /// The name of its target.
    pub(super) name: String,
    pub(super) client: S3Client,
}

impl VersionedBucket {
    pub fn name(&self) -> &str {
        &self.name
    }

    fn check<T>(&self, result: Result<T, RemoteError>) -> Result<T, BackupError> {
        result.map_err(|error| error.at(&self.name))
    }

    fn unexpected_response(&self, operation: &str) -> BackupError {
        RemoteError::other(format!(
            "the response to {operation} is not that of an S3 service"
        ))
        .at(&self.name)
    }

    async fn get(&self, key: &str, query: &[(&str, &str)]) -> Result<Reply, BackupError> {
        let request = self.client.request(Method::Get, key, query, &[]);
        self.check(send(request, SILENCE_TIMEOUT).await)
    }

    /// Returns the time by the storage's clock, which decides when a lock ends.
    ///
    /// # Errors
    /// Fails if the bucket does not have Object Lock enabled.
    pub async fn time(&self) -> Result<Timestamp, BackupError> {
        let reply = self.get("", &[("object-lock", "")]).await?;
        let unavailable = || BackupError::ObjectLockUnavailable {
            target: self.name.clone(),
        };

        let is_unconfigured = reply.status == StatusCode::NOT_FOUND
            && reply.error_field("Code").as_deref() != Some("NoSuchBucket");
        if is_unconfigured || reply.status == StatusCode::NOT_IMPLEMENTED {
            return Err(unavailable());
        }

        let date = reply.date();
        let body = self.check(reply.into_success())?;
        if find_field(&body, "ObjectLockEnabled").as_deref() != Some("Enabled") {
            return Err(unavailable());
        }

        date.ok_or_else(|| self.unexpected_response("GetObjectLockConfiguration"))
    }

    /// Returns whether the bucket gives each new object a retention in governance mode.
    pub async fn has_governance_default(&self) -> Result<bool, BackupError> {
        let reply = self.get("", &[("object-lock", "")]).await?;
        let body = self.check(reply.into_success())?;
        Ok(find_field(&body, "Mode").as_deref() == Some("GOVERNANCE"))
    }

    /// Passes each version whose path starts with `prefix` to `visit`, ordered by path and then newest first. It leaves
    /// out paths that Millpond never writes, and that would need encoding.
    pub async fn visit_versions(
        &self,
        prefix: &str,
        mut visit: impl FnMut(ListedVersion),
    ) -> Result<(), BackupError> {
        let root = self.client.key("");
        let key_prefix = self.client.key(prefix);
        let mut marker = None::<PageMarker>;

        for _ in 0..PAGES_MAX {
            // Without the encoding, one key with a control character would make the whole response invalid XML.
            let mut query = vec![
                ("versions", ""),
                ("encoding-type", "url"),
                ("prefix", &key_prefix),
            ];
            if let Some(marker) = &marker {
                query.push(("key-marker", &marker.key));
                query.extend(marker.version.as_deref().map(|id| ("version-id-marker", id)));
            }

            let body = self.check(self.get("", &query).await?.into_success())?;
            let (versions, next) = parse_versions(&String::from_utf8_lossy(&body), &root)
                .ok_or_else(|| self.unexpected_response("ListObjectVersions"))?;
            versions.into_iter().for_each(&mut visit);

            marker = next;
            if marker.is_none() {
                return Ok(());
            }
        }
        Err(RemoteError::other(format!(
            "{prefix} has more than {PAGES_MAX} pages of object versions"
        ))
        .at(&self.name))
    }

    /// Collects what [`visit_versions`](Self::visit_versions) visits.
    pub async fn list_versions(&self, prefix: &str) -> Result<Vec<ListedVersion>, BackupError> {
        let mut versions = Vec::new();
        self.visit_versions(prefix, |version| versions.push(version))
            .await?;
        Ok(versions)
    }

    /// Reads a version or a part of it. Returns `None` if it no longer exists.
    pub async fn read(
        &self,
        object: &ObjectVersion,
        range: Option<Range<u64>>,
    ) -> Result<Option<Vec<u8>>, BackupError> {
        self.check(self.client.read(&object.path, Some(&object.version), range).await)
    }

    /// Stores a new version, which is locked from the start if there is an `until`.
    pub async fn write(
        &self,
        path: &str,
        content: Vec<u8>,
        until: Option<Timestamp>,
    ) -> Result<ObjectVersion, BackupError> {
        let size = content.len() as u64;
        let headers = until.into_iter().flat_map(|until| {
            [
                ("x-amz-object-lock-mode", MODE.to_owned()),
                ("x-amz-object-lock-retain-until-date", format_date(until)),
            ]
        });

        let reply = self.check(self.client.put(path, &[], headers.collect(), content).await)?;
        let version = reply.headers.get("x-amz-version-id");
        let version = version.and_then(|id| id.to_str().ok()).map(str::to_owned);
        self.check(reply.into_success().map_err(RemoteError::during_write))?;

        Ok(ObjectVersion {
            path: path.to_owned(),
            version: version.ok_or_else(|| self.unexpected_response("PutObject"))?,
            size,
        })
    }

    /// Returns whether the storage reports a version as locked in compliance mode until at least `until`.
    pub async fn is_retained(&self, object: &ObjectVersion, until: Timestamp) -> Result<bool, BackupError> {
        let query = [("retention", ""), ("versionId", object.version.as_str())];
        let reply = self.get(&self.client.key(&object.path), &query).await?;

        // For a version without a retention, Amazon answers 404, and MinIO 400.
        let has_no_retention = reply.error_field("Code").as_deref() == Some("NoSuchObjectLockConfiguration");
        if has_no_retention || reply.status == StatusCode::NOT_FOUND {
            return Ok(false);
        }

        let body = self.check(reply.into_success())?;
        let end = find_field(&body, "RetainUntilDate").and_then(|date| date.parse().ok().map(Timestamp));
        Ok(find_field(&body, "Mode").as_deref() == Some(MODE) && end >= Some(until))
    }

    /// Locks a version until at least `until`, which must be a whole second.
    pub async fn retain(&self, object: &ObjectVersion, until: Timestamp) -> Result<(), BackupError> {
        let query = [("retention", ""), ("versionId", object.version.as_str())];
        let body = format!(
            "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{MODE}</Mode>\
             <RetainUntilDate>{}</RetainUntilDate></Retention>",
            format_date(until)
        );
        let reply = self.check(
            self.client
                .put(&object.path, &query, Vec::new(), body.into())
                .await,
        )?;

        // The storage refuses to shorten a lock, as after the number of days was reduced. Otherwise its refusal is the
        // cause, whatever becomes of the second request.
        if reply.status.is_client_error() && matches!(self.is_retained(object, until).await, Ok(true)) {
            return Ok(());
        }
        self.check(reply.into_success().map(drop))
    }

    /// Deletes a version for good. Returns false if the storage refuses, as it does while the version is locked.
    pub async fn delete(&self, object: &ObjectVersion) -> Result<bool, BackupError> {
        let query = [("versionId", object.version.as_str())];
        let key = self.client.key(&object.path);
        let request = self.client.request(Method::Delete, &key, &query, &[]);
        let reply = self.check(send(request, SILENCE_TIMEOUT).await)?;

        // Amazon refuses with 403, and MinIO with 400.
        match reply.status {
            StatusCode::NOT_FOUND => Ok(true),
            StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN | StatusCode::CONFLICT => Ok(false),
            _ => self.check(reply.into_success().map(|_| true)),
        }
    }
}

fn format_date(time: Timestamp) -> String {
    time.0.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

fn find_field(body: &[u8], name: &str) -> Option<String> {
    let text = String::from_utf8_lossy(body);
    let document = Document::parse(&text).ok()?;
    let field = document
        .descendants()
        .find(|node| node.tag_name().name() == name)?;
    field.text().map(str::to_owned)
}

/// Returns whether a path means the same in a URL.
pub fn is_plain_path(path: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    path.split('/')
        .all(|segment| !matches!(segment, "" | "." | "..") && segment.bytes().all(is_plain))
}

/// Where the next page of a listing starts.
#[derive(Debug, PartialEq, Eq)]
struct PageMarker {
    key: String,
    version: Option<String>,
}

/// Parses a page of `ListObjectVersions`. `root` is the part of each key that precedes its path.
fn parse_versions(text: &str, root: &str) -> Option<(Vec<ListedVersion>, Option<PageMarker>)> {
    let document = Document::parse(text).ok()?;
    let page = document.root_element();
    if page.tag_name().name() != "ListVersionsResult" {
        return None;
    }

    let is_encoded = child_text(page, "EncodingType") == Some("url");
    let key_in = |node: Node<'_, '_>, name: &str| {
        let key = child_text(node, name)?;
        if !is_encoded {
            return Some(key.to_owned());
        }
        let (decoded, _) = url::form_urlencoded::parse(key.as_bytes()).next()?;
        Some(decoded.into_owned())
    };

    let mut versions = Vec::new();
    for node in page.children() {
        let is_delete_marker = match node.tag_name().name() {
            "Version" => false,
            "DeleteMarker" => true,
            _ => continue,
        };
        let key = key_in(node, "Key")?;
        let Some(path) = key.strip_prefix(root).filter(|path| is_plain_path(path)) else {
            continue;
        };

        // An incomplete entry fails the listing, because a lock point without it would be incomplete too.
        versions.push(ListedVersion {
            object: ObjectVersion {
                path: path.to_owned(),
                version: child_text(node, "VersionId")?.to_owned(),
                size: child_text(node, "Size").unwrap_or("0").parse().ok()?,
            },
            modified_at: Timestamp(child_text(node, "LastModified")?.parse().ok()?),
            etag: child_text(node, "ETag").map(str::to_owned),
            is_latest: child_text(node, "IsLatest") == Some("true"),
            is_delete_marker,
        });
    }

    let next = match child_text(page, "IsTruncated") {
        Some("true") => Some(PageMarker {
            key: key_in(page, "NextKeyMarker")?,
            version: child_text(page, "NextVersionIdMarker").map(str::to_owned),
        }),
        _ => None,
    };
    Some((versions, next))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::s3::tests::scripted_client;

    #[tokio::test]
    async fn refused_retention_is_reported_with_its_own_cause() {
        let object = ObjectVersion {
            path: "config".to_owned(),
            version: "v".to_owned(),
            size: 1,
        };
        let until = Timestamp::default();

        for (status, code, is_answer) in [
            (400, "NoSuchObjectLockConfiguration", true),
            (404, "NoSuchObjectLockConfiguration", true),
            (400, "InvalidRequest", false),
        ] {
            let (client, _server) =
                scripted_client(vec![(403, "AccessDenied"), (status, code), (status, code)]).await;
            let bucket = VersionedBucket {
                name: "vault".to_owned(),
                client,
            };

            let refusal = bucket.retain(&object, until).await.unwrap_err().to_api().message;
            assert!(refusal.contains("AccessDenied"), "{refusal}");
            assert_eq!(
                bucket.is_retained(&object, until).await.ok(),
                is_answer.then_some(false)
            );
        }
    }

    #[test]
    fn listing_has_versions_and_markers_but_no_path_that_could_leave_the_prefix() {
        let entry = |kind: &str, key: &str| {
            format!(
                "<{kind}><Key>{key}</Key><VersionId>v</VersionId><IsLatest>true</IsLatest>\
                 <LastModified>2027-01-04T10:00:00.000Z</LastModified></{kind}>"
            )
        };
        let entries = [
            entry("Version", "lab%2Fa/config"),
            entry("DeleteMarker", "lab/a/pool.age"),
            entry("Version", "lab/a/../../other"),
            entry("Version", "lab/a/READ+ME%01"),
            entry("Version", "other/a"),
        ];
        let text = format!(
            "<ListVersionsResult><EncodingType>url</EncodingType><IsTruncated>true</IsTruncated>\
             <NextKeyMarker>lab/a+b</NextKeyMarker><NextVersionIdMarker>w</NextVersionIdMarker>{}</ListVersionsResult>",
            entries.concat()
        );

        let (versions, next) = parse_versions(&text, "lab/").unwrap();
        let found: Vec<_> = versions
            .iter()
            .map(|listed| (listed.object.path.as_str(), listed.is_current()))
            .collect();
        assert_eq!(found, [("a/config", true), ("a/pool.age", false)]);
        assert_eq!(next.unwrap().key, "lab/a b");

        assert_eq!(
            parse_versions(&text.replace("VersionId>v<", "VersionId><"), "lab/"),
            None
        );
        assert_eq!(parse_versions("<ListBucketResult/>", ""), None);
    }
}
