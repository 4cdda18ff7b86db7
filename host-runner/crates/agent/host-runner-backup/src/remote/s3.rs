//! A client for the S3 operations on current objects that the agent needs. Source: Amazon S3 API reference.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use api::{RemoteTargetFault, S3Bucket, Timestamp};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_client::{RequestFailure, ServerTrust};
use md5::{Digest as _, Md5};
use planner::Backoff;
use reqwest::header::{CONTENT_LENGTH, DATE, HeaderMap, RANGE};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, StatusCode};
use roxmltree::{Document, Node};
use rusty_s3::{Bucket, Credentials, Method, UrlStyle, signing};
use tokio::time::Instant;
use url::{Host, Url};

use super::{FILE_BYTES_MAX, LISTING_ENTRIES_MAX, RemoteEntry, RemoteError};
use crate::sys::clock::now;

const DEFAULT_REGION: &str = "us-east-1";
/// How long a server may stay silent. An upload must finish within it, plus its size at [`UPLOAD_BYTES_PER_S_MIN`].
pub const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);
pub const UPLOAD_BYTES_PER_S_MIN: u64 = 32 << 10;
/// The delays add up to less than 8 s, because a user may be waiting.
const RETRIES_MAX: u32 = 4;
const RETRY_DELAY_MIN: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(4);
/// Also how far a clock may be wrong, because S3 accepts a signature from 15 minutes before its time.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// A slow upload can use up the signature's lifetime.
const RETRY_WINDOW: Duration = Duration::from_secs(10 * 60);

/// Returns the region that requests to a bucket are signed for.
pub fn region(bucket: &S3Bucket) -> &str {
    match bucket.region.as_str() {
        "" => DEFAULT_REGION,
        region => region,
    }
}

/// Returns the key of the object at a path below the bucket's prefix.
pub fn object_key(prefix: &str, path: &str) -> String {
    match prefix.trim_matches('/') {
        "" => path.to_owned(),
        prefix => format!("{prefix}/{path}"),
    }
}

pub struct S3Client {
    http: Client,
    bucket: Bucket,
    credentials: Credentials,
    prefix: String,
}

impl fmt::Debug for S3Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3Client")
            .field("bucket_url", &self.bucket.base_url().as_str())
            .finish_non_exhaustive()
    }
}

/// A complete response.
pub struct Reply {
    pub status: StatusCode,
    pub headers: HeaderMap,
    body: Vec<u8>,
}

impl S3Client {
    pub fn new(bucket: &S3Bucket, secret: &str) -> Result<Self, RemoteError> {
        let address = address(bucket).ok_or_else(|| RemoteError::other("the endpoint is invalid"))?;
        // A redirect would invalidate the signature.
        let mut builder = http_client::builder().redirect(Policy::none()).no_gzip();
        if is_loopback(address.base_url()) {
            // As restic does.
            builder = builder.no_proxy();
        }
        if let Some(pem) = &bucket.ca_certificate {
            let invalid =
                || RemoteError::new(RemoteTargetFault::Certificate, "the CA certificate is invalid");
            let tls = ServerTrust::only(pem).and_then(|trust| trust.into_client_config().ok());
            builder = builder.tls_backend_preconfigured(tls.ok_or_else(invalid)?);
        }
        Ok(Self {
            http: builder.build().map_err(request_error)?,
            bucket: address,
            credentials: Credentials::new(bucket.access_key_id.clone(), secret),
            prefix: bucket.prefix.clone(),
        })
    }

    /// Lists a folder. If `is_recursive`, the names include the subfolders.
    pub async fn list(&self, dir: &str, is_recursive: bool) -> Result<Vec<RemoteEntry>, RemoteError> {
        let prefix = self.key(&format!("{dir}/"));
        let (mut entries, mut token) = (Vec::new(), None::<String>);
        // Counts empty pages too.
        let mut listed = 0;
        while listed < LISTING_ENTRIES_MAX {
            let mut query = vec![("list-type", "2"), ("prefix", prefix.as_str())];
            query.extend((!is_recursive).then_some(("delimiter", "/")));
            query.extend(token.as_deref().map(|token| ("continuation-token", token)));
            let request = self.request(Method::Get, "", &query, &[]);
            let body = send(request, SILENCE_TIMEOUT).await?.into_success()?;
            let (page, next) = parse_listing(&String::from_utf8_lossy(&body), &prefix)
                .ok_or_else(|| RemoteError::other("the endpoint does not respond like an S3 service"))?;
            listed += page.len().max(1_000);
            entries.extend(page);
            token = next;
            if token.is_none() {
                return Ok(entries);
            }
        }
        Err(RemoteError::other(format!("{dir} has too many entries")))
    }

    /// Returns the key of the object at a path.
    pub fn key(&self, path: &str) -> String {
        object_key(&self.prefix, path)
    }

    /// Reads the current object, or one version of it.
    pub async fn read(
        &self,
        path: &str,
        version: Option<&str>,
        range: Option<Range<u64>>,
    ) -> Result<Option<Vec<u8>>, RemoteError> {
        let query = version.map(|id| ("versionId", id));
        let mut request = self.request(Method::Get, &self.key(path), query.as_slice(), &[]);
        if let Some(range) = range {
            request = request.header(
                RANGE,
                format!("bytes={}-{}", range.start, range.end.saturating_sub(1)),
            );
        }

        let reply = send(request, SILENCE_TIMEOUT).await?;
        let code = (reply.status == StatusCode::NOT_FOUND).then(|| reply.error_field("Code"));
        if matches!(code.flatten().as_deref(), Some("NoSuchKey" | "NoSuchVersion")) {
            return Ok(None);
        }
        reply.into_success().map(Some)
    }

    pub async fn write(&self, path: &str, content: Vec<u8>) -> Result<(), RemoteError> {
        self.put(path, &[], Vec::new(), content)
            .await?
            .into_success()
            .map(drop)
    }

    /// Sends a `PUT` request for an object, or for the part of it that `query` names.
    pub async fn put(
        &self,
        path: &str,
        query: &[(&str, &str)],
        mut headers: Vec<(&'static str, String)>,
        content: Vec<u8>,
    ) -> Result<Reply, RemoteError> {
        // Required for whatever gets a retention, which a bucket may give to every object. It is also all that
        // ties the content to the signature.
        headers.push(("content-md5", STANDARD.encode(Md5::digest(&content))));

        let length = content.len() as u64;
        let request = self.request(Method::Put, &self.key(path), query, &headers);
        let timeout = SILENCE_TIMEOUT + Duration::from_secs(length / UPLOAD_BYTES_PER_S_MIN);
        send(request.header(CONTENT_LENGTH, length).body(content), timeout).await
    }

    pub async fn delete(&self, path: &str) -> Result<(), RemoteError> {
        let request = self.request(Method::Delete, &self.key(path), &[], &[]);
        send(request, SILENCE_TIMEOUT).await?.into_success().map(drop)
    }

    /// Returns a signed request. `key` is empty for the bucket itself, and the names of `headers` are in lower case.
    ///
    /// The signature is in the URL, with which anyone can repeat the request. It must not reach a log or an error.
    pub fn request(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&'static str, String)],
    ) -> RequestBuilder {
        // A signature covers both in sorted order, which the library expects of its caller.
        let query: BTreeMap<_, _> = query.iter().copied().collect();
        let headers: BTreeMap<_, _> = headers
            .iter()
            .map(|(name, value)| (*name, value.as_str()))
            .collect();

        let url = signing::sign(
            &now().0,
            method,
            self.bucket.object_url(key),
            self.credentials.key(),
            self.credentials.secret(),
            None,
            self.bucket.region(),
            SIGNATURE_LIFETIME.as_secs(),
            query.iter().map(|(name, value)| (*name, *value)),
            headers.iter().map(|(name, value)| (*name, *value)),
        );

        let request = match method {
            Method::Head => self.http.head(url),
            Method::Get => self.http.get(url),
            Method::Post => self.http.post(url),
            Method::Put => self.http.put(url),
            Method::Delete => self.http.delete(url),
        };
        headers
            .into_iter()
            .fold(request, |request, (name, value)| request.header(name, value))
    }
}

/// Returns whether the service is below a path, which restic cannot address.
pub fn has_path(bucket: &S3Bucket) -> bool {
    Url::parse(&bucket.endpoint).is_ok_and(|url| url.path() != "/")
}

fn address(bucket: &S3Bucket) -> Option<Bucket> {
    let (style, name) = if bucket.is_dns_style {
        // A host name has no case, and the library refuses a name that it would have to change.
        (UrlStyle::VirtualHost, bucket.bucket.to_ascii_lowercase())
    } else {
        (UrlStyle::Path, bucket.bucket.clone())
    };
    Bucket::new(
        bucket.endpoint.parse().ok()?,
        style,
        name,
        region(bucket).to_owned(),
    )
    .ok()
}

fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

/// Why a request got no complete response.
enum SendFailure {
    /// The server has closed the connection, as it may with one that was idle.
    Interrupted(RemoteError),
    Other(RemoteError),
}

/// Sends a request, and repeats it after a passing failure, as S3 services expect. `timeout` bounds the time until a
/// response begins.
///
/// Every request can be repeated: a second `PUT` at worst adds a version with the same content.
pub async fn send(request: RequestBuilder, timeout: Duration) -> Result<Reply, RemoteError> {
    let deadline = Instant::now() + RETRY_WINDOW;
    let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);

    loop {
        let attempt = request
            .try_clone()
            .ok_or_else(|| RemoteError::other("the request is invalid"))?;
        let (is_transient, result) = match send_once(attempt, timeout).await {
            Ok(reply) => (reply.is_transient(), Ok(reply)),
            Err(SendFailure::Interrupted(error)) => (true, Err(error)),
            Err(SendFailure::Other(error)) => (false, Err(error)),
        };
        if !is_transient || backoff.failures() == RETRIES_MAX || Instant::now() > deadline {
            return result;
        }

        tokio::time::sleep(backoff.after_failure(rand::random_range(0.5..1.0))).await;
    }
}

async fn send_once(request: RequestBuilder, timeout: Duration) -> Result<Reply, SendFailure> {
    let mut response = within(timeout, request.send()).await?;
    let mut body = Vec::new();
    while let Some(chunk) = within(SILENCE_TIMEOUT, response.chunk()).await? {
        body.extend_from_slice(&chunk);
        if body.len() as u64 > FILE_BYTES_MAX {
            return Err(SendFailure::Other(RemoteError::other(
                "the response is too large",
            )));
        }
    }
    Ok(Reply {
        status: response.status(),
        headers: response.headers().clone(),
        body,
    })
}

async fn within<T>(
    timeout: Duration,
    step: impl Future<Output = reqwest::Result<T>>,
) -> Result<T, SendFailure> {
    let result = tokio::time::timeout(timeout, step).await;
    let result = result.map_err(|_| SendFailure::Other(RemoteError::timed_out()))?;
    result.map_err(|error| match RequestFailure::classify(&error) {
        RequestFailure::Interrupted(_) => SendFailure::Interrupted(request_error(error)),
        _ => SendFailure::Other(request_error(error)),
    })
}

fn request_error(error: reqwest::Error) -> RemoteError {
    // The URL has the signature.
    match RequestFailure::classify(&error.without_url()) {
        RequestFailure::Certificate(cause) => RemoteError::new(
            RemoteTargetFault::Certificate,
            format!("the server's certificate is not trusted: {cause}"),
        ),
        RequestFailure::InvalidUrl(cause) => RemoteError::other(cause),
        RequestFailure::Unreachable(cause) | RequestFailure::Interrupted(cause) => {
            RemoteError::new(RemoteTargetFault::Unreachable, cause)
        }
    }
}

impl Reply {
    /// Returns whether the service is failing or overloaded, rather than refusing this request.
    fn is_transient(&self) -> bool {
        match self.status.as_u16() {
            408 | 429 | 500 | 502 | 503 | 504 => true,
            400 => self.error_field("Code").as_deref() == Some("RequestTimeout"),
            _ => false,
        }
    }

    /// Returns the time of the response, by the server's clock.
    pub fn date(&self) -> Option<Timestamp> {
        let parser = jiff::fmt::rfc2822::DateTimeParser::new().relaxed_weekday(true);
        parser
            .parse_timestamp(self.headers.get(DATE)?.as_bytes())
            .ok()
            .map(Timestamp)
    }

    fn is_clock_skewed(&self) -> bool {
        self.date()
            .is_some_and(|date| date.0.duration_since(now().0).unsigned_abs() >= SIGNATURE_LIFETIME)
    }

    pub fn error_field(&self, name: &str) -> Option<String> {
        let text = String::from_utf8_lossy(&self.body);
        let document = Document::parse(&text).ok()?;
        child_text(document.root_element(), name).map(str::to_owned)
    }

    pub fn into_success(self) -> Result<Vec<u8>, RemoteError> {
        if self.status.is_success() {
            return Ok(self.body);
        }
        let code = self.error_field("Code");
        let fault = match (code.as_deref(), self.status) {
            (Some("InvalidAccessKeyId" | "SignatureDoesNotMatch"), _) | (_, StatusCode::UNAUTHORIZED) => {
                RemoteTargetFault::Credentials
            }
            (Some("RequestTimeTooSkewed" | "RequestNotReadyYet"), _) => RemoteTargetFault::ClockSkew,
            // Services have no common code for a signed URL that has expired or is not valid yet.
            (_, StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN) if self.is_clock_skewed() => {
                RemoteTargetFault::ClockSkew
            }
            (
                Some(
                    "AuthorizationQueryParametersError"
                    | "AuthorizationHeaderMalformed"
                    | "PermanentRedirect"
                    | "InvalidRegion",
                ),
                _,
            ) => RemoteTargetFault::WrongRegion,
            (Some("NoSuchBucket"), _) => RemoteTargetFault::BucketMissing,
            (_, StatusCode::FORBIDDEN) => RemoteTargetFault::AccessDenied,
            (_, StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT) => {
                RemoteTargetFault::Unreachable
            }
            _ => RemoteTargetFault::Unknown,
        };
        let cause = match (code, self.error_field("Message")) {
            (Some(code), Some(message)) => format!("{code}: {}", message.trim_end_matches('.')),
            (Some(code), None) => code,
            (None, _) => format!("the server responded with {}", self.status),
        };

        let mut error = RemoteError::new(fault, cause);
        error.is_service_failing = self.is_transient();
        Err(error)
    }
}

pub fn child_text<'a>(node: Node<'a, '_>, name: &str) -> Option<&'a str> {
    node.children()
        .find(|child| child.tag_name().name() == name)?
        .text()
}

/// Parses a page of `ListObjectsV2` into its entries and the token of the next page.
///
/// `rusty_s3` has a parser too, but it refuses any XML namespace other than Amazon's, such as that of Google Cloud Storage.
fn parse_listing(text: &str, prefix: &str) -> Option<(Vec<RemoteEntry>, Option<String>)> {
    let document = Document::parse(text).ok()?;
    let root = document.root_element();
    if !root.tag_name().name().starts_with("ListBucket") {
        return None;
    }
    let entries = root.children().filter_map(|node| {
        let key = match node.tag_name().name() {
            "Contents" => child_text(node, "Key")?,
            "CommonPrefixes" => child_text(node, "Prefix")?,
            _ => return None,
        };
        let name = key.strip_prefix(prefix)?.trim_end_matches('/');
        let size = child_text(node, "Size").and_then(|size| size.parse().ok());
        (!name.is_empty()).then(|| RemoteEntry {
            name: name.to_owned(),
            size: size.unwrap_or_default(),
        })
    });
    let next = match child_text(root, "IsTruncated") {
        Some("true") => Some(child_text(root, "NextContinuationToken")?.to_owned()),
        _ => None,
    };
    Some((entries.collect(), next))
}

#[cfg(test)]
pub(super) mod tests {
    use http_body_util::BodyExt as _;
    use hyper::body::Incoming;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::net::TcpListener;
    use tokio_util::task::AbortOnDropHandle;

    use super::*;
    use crate::proxy::http_server;
    use crate::remote::rules::tests::bucket;

    /// No valid status, so the server fails without a response.
    const DROPS_CONNECTION: u16 = 0;

    /// Returns the client of a server that answers with these statuses and error codes, in this order.
    pub async fn scripted_client(replies: Vec<(u16, &'static str)>) -> (S3Client, AbortOnDropHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bucket = S3Bucket {
            endpoint: format!("http://{}", listener.local_addr().unwrap()),
            ..bucket()
        };

        let server = tokio::spawn(async move {
            for (status, code) in replies {
                let respond = service_fn(move |request: hyper::Request<Incoming>| async move {
                    request.into_body().collect().await.unwrap();
                    let body = format!("<Error><Code>{code}</Code></Error>");
                    hyper::Response::builder()
                        .status(status)
                        .header("connection", "close")
                        .body(body)
                });
                let (stream, _) = listener.accept().await.unwrap();
                let _served = http_server()
                    .serve_connection(TokioIo::new(stream), respond)
                    .await;
            }
        });
        (
            S3Client::new(&bucket, "secret").unwrap(),
            AbortOnDropHandle::new(server),
        )
    }

    #[test]
    fn error_responses_are_classified() {
        for (status, code, fault) in [
            (403, "SignatureDoesNotMatch", RemoteTargetFault::Credentials),
            (403, "RequestTimeTooSkewed", RemoteTargetFault::ClockSkew),
            (403, "AccessDenied", RemoteTargetFault::AccessDenied),
            (
                400,
                "AuthorizationQueryParametersError",
                RemoteTargetFault::WrongRegion,
            ),
            (404, "NoSuchBucket", RemoteTargetFault::BucketMissing),
            (503, "<", RemoteTargetFault::Unreachable),
        ] {
            let reply = Reply {
                status: StatusCode::from_u16(status).unwrap(),
                headers: HeaderMap::new(),
                body: format!("<Error><Code>{code}</Code></Error>").into_bytes(),
            };
            assert_eq!(reply.into_success().unwrap_err().fault, fault, "{code}");
        }
    }

    #[test]
    fn refusal_is_blamed_on_the_clocks_only_if_they_differ() {
        for (minutes, fault) in [
            (-20, RemoteTargetFault::ClockSkew),
            (5, RemoteTargetFault::AccessDenied),
            (20, RemoteTargetFault::ClockSkew),
        ] {
            let date = now()
                .0
                .checked_add(jiff::SignedDuration::from_mins(minutes))
                .unwrap();
            let date = date.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
            let reply = Reply {
                status: StatusCode::FORBIDDEN,
                headers: HeaderMap::from_iter([(DATE, date.parse().unwrap())]),
                body: b"<Error><Code>AccessDenied</Code></Error>".to_vec(),
            };
            assert_eq!(reply.into_success().unwrap_err().fault, fault, "{minutes}");
        }
    }

    #[test]
    fn request_is_signed_in_canonical_form() {
        let client = S3Client::new(&bucket(), "secret").unwrap();
        let query = [("versionId", "a/b+ ="), ("retention", "")];
        let headers = [("x-amz-meta-a", "1".to_owned()), ("content-md5", "2".to_owned())];

        let request = client
            .request(Method::Put, "a b/c", &query, &headers)
            .build()
            .unwrap();

        let canonical =
            "X-Amz-SignedHeaders=content-md5%3Bhost%3Bx-amz-meta-a&retention=&versionId=a%2Fb%2B%20%3D&";
        assert!(request.url().as_str().contains(canonical), "{}", request.url());
        assert_eq!(request.url().path(), "/vault/a%20b/c");
        assert_eq!(request.headers().len(), 2);
    }

    #[tokio::test]
    async fn errors_do_not_have_the_signed_url() {
        let (client, _server) = scripted_client(vec![(500, "")]).await;
        let response = client
            .request(Method::Get, "config", &[], &[])
            .send()
            .await
            .unwrap();

        // This kind of error has no cause, so its own text is reported.
        let error = response.error_for_status().unwrap_err();
        assert!(error.to_string().contains("X-Amz-Signature"));
        assert!(!format!("{:?}", request_error(error)).contains("X-Amz"));
    }

    #[tokio::test]
    async fn passing_failures_are_repeated_and_refusals_are_not() {
        let cases = [
            (500, "InternalError", true),
            (502, "", true),
            (503, "SlowDown", true),
            (504, "", true),
            (429, "TooManyRequests", true),
            (400, "RequestTimeout", true),
            (DROPS_CONNECTION, "", true),
            (400, "InvalidRequest", false),
            (403, "AccessDenied", false),
            (501, "NotImplemented", false),
        ];

        let run = async |(status, code, is_repeated): (u16, &'static str, bool)| {
            let (client, _server) =
                scripted_client(vec![(status, code), (200, ""), (status, code), (200, "")]).await;
            let read = client.read("config", None, None).await;
            assert_eq!(read.is_ok(), is_repeated, "{status} {code}");
            if is_repeated {
                client.write("config", vec![1]).await.unwrap();
            }
        };
        futures::future::join_all(cases.map(run)).await;
    }

    #[tokio::test]
    async fn lasting_outage_ends_the_retries_and_does_not_blame_the_settings() {
        let mut replies = vec![(503, "SlowDown"); 5];
        replies.push((200, ""));
        let (client, _server) = scripted_client(replies).await;

        let error = client.delete("config").await.unwrap_err();
        assert!(error.remedy().contains("try again later"), "{}", error.remedy());
    }

    #[test]
    fn listing_has_files_folders_and_the_next_page() {
        let text = "<ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'><IsTruncated>true</IsTruncated>\
            <NextContinuationToken>t</NextContinuationToken><Contents><Key>p/</Key></Contents>\
            <Contents><Key>p/config</Key><Size>7</Size></Contents><CommonPrefixes><Prefix>p/data/</Prefix></CommonPrefixes></ListBucketResult>";
        let (entries, next) = parse_listing(text, "p/").unwrap();
        let entries: Vec<_> = entries
            .iter()
            .map(|entry| (entry.name.as_str(), entry.size))
            .collect();
        assert_eq!(
            (entries, next.as_deref()),
            (vec![("config", 7), ("data", 0)], Some("t"))
        );
        assert_eq!(parse_listing("<html/>", "p/"), None);
    }

    #[test]
    fn bucket_is_addressed_in_the_path_or_the_host_name() {
        let mut bucket = bucket();
        assert_eq!(
            address(&bucket).unwrap().base_url().as_str(),
            "https://s3.example:9000/vault/"
        );
        bucket.is_dns_style = true;
        bucket.bucket = "Vault".to_owned();
        assert_eq!(
            address(&bucket).unwrap().base_url().as_str(),
            "https://vault.s3.example:9000/"
        );
    }
}
