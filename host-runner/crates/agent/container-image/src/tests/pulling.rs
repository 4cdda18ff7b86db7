//! Pulls from a scripted registry. The tests of the whole agent use a real one.

use std::path::PathBuf;

use api_types::Registry;
use serde_json::json;
use support::https_server::{MockHttpsServer, http_response, ok_response};
use tempfile::TempDir;

use super::{SampleImage, descriptor};
use crate::{Digest, ResolvedImage, Result, check_registry, pull};

const LAYER: &[u8] = b"0123456789";
const TOKEN_PATH: &str = "/token?scope=repository%3Aweb%3Apull";

struct Fixture {
    server: MockHttpsServer,
    registry: Registry,
    dir: TempDir,
}

impl Fixture {
    /// Serves `web:1`. A mirror gets the original registry in `query`.
    async fn new(query: &str) -> Self {
        let (server, image) = (
            MockHttpsServer::start().await,
            SampleImage::new(&[LAYER.to_vec()]),
        );
        for blob in &image.0 {
            for kind in ["blobs", "manifests"] {
                server.respond_with(
                    &format!("/v2/web/{kind}/{}{query}", Digest::of(blob)),
                    [ok_response(blob)],
                );
            }
        }
        server.respond_with(
            &format!("/v2/web/manifests/1{query}"),
            [ok_response(image.manifest())],
        );
        let name = server.url("").replace("https://", "");
        let registry = Registry {
            name,
            ca_certificate: Some(server.certificate.replace('\n', "\r\n")),
            ..Registry::default()
        };
        Self {
            server,
            registry,
            dir: TempDir::new().unwrap(),
        }
    }

    async fn pull(&self, suffix: &str) -> Result<ResolvedImage<PathBuf>> {
        let name = format!("{}/web{suffix}", self.registry.name);
        pull(
            &name,
            std::slice::from_ref(&self.registry),
            self.dir.path(),
            &mut |_, _| Ok(()),
        )
        .await
    }

    async fn assert_fails(&self, suffix: &str, cause: &str) {
        let error = self.pull(suffix).await.unwrap_err();
        assert!(
            error.to_string().contains(cause) && !error.is_retryable(),
            "{error}"
        );
    }

    fn serve_layer<const N: usize>(&self, responses: [Vec<u8>; N]) {
        self.server
            .respond_with(&format!("/v2/web/blobs/{}", Digest::of(LAYER)), responses);
    }

    fn require_token(&self) {
        let realm = self.server.url("/token");
        let challenge = format!("401 Unauthorized\r\nwww-authenticate: Bearer realm=\"{realm}\"");
        self.server.respond_with("/v2/", [http_response(&challenge, "")]);
    }

    fn last_request(&self) -> String {
        self.server.requests().pop().unwrap()
    }
}

#[tokio::test]
async fn password_is_exchanged_for_a_token() {
    let mut fixture = Fixture::new("").await;
    (fixture.registry.user, fixture.registry.password) = (Some("a".into()), Some("b".into()));
    fixture.require_token();
    let denial = http_response(
        "401 Unauthorized",
        r#"{"details": "incorrect username or password"}"#,
    );
    fixture.server.respond_with(TOKEN_PATH, [denial]);
    fixture.assert_fails(":1", "denies access").await;
    assert!(fixture.last_request().contains("authorization: basic ytpi"));
    // Docker Hub sends both members.
    let token = ok_response(r#"{"token": "t0k", "access_token": "t0k", "expires_in": 300}"#);
    fixture.server.respond_with(TOKEN_PATH, [token]);
    let settings = fixture.pull(":1").await.unwrap().settings;
    assert!(fixture.last_request().contains("authorization: bearer t0k"));
    let check = json!({"command": ["/bin/sh", "-c", "true"], "interval_s": 2, "timeout_s": 30, "start_period_s": 0, "retries": 3});
    assert_eq!(
        json!(settings),
        json!({"command": ["serve"], "environment": {"A": "b=c"}, "volumes": {"/data": 0}, "health_check": check})
    );
}

#[tokio::test]
async fn outage_of_the_token_service_and_a_rate_limit_may_pass() {
    let fixture = Fixture::new("").await;
    let token = ok_response(r#"{"token": "t0k"}"#);
    let outage = http_response("503 Service Unavailable", "<html>");
    let expired = http_response("401 Unauthorized", "");
    let limited = http_response("429 Too Many Requests", "");
    fixture.require_token();
    fixture
        .server
        .respond_with(TOKEN_PATH, [outage.clone(), token.clone(), outage, token]);
    fixture.serve_layer([expired.clone(), limited, expired, ok_response(LAYER)]);

    // The second outage meets the renewal of an expired token.
    for cause in ["issues no token", "issues no token", "rate limit"] {
        let error = fixture.pull(":1").await.unwrap_err();
        assert!(error.to_string().contains(cause) && error.may_pass(), "{error}");
    }
    fixture.pull(":1").await.unwrap();
}

#[tokio::test]
async fn index_yields_the_baseline_image_for_this_host() {
    let (fixture, image) = (Fixture::new("").await, SampleImage::new(&[LAYER.to_vec()]));
    let platforms: [(_, _, &[u8]); 4] = [
        ("arm64", None, b"a"),
        ("unknown", None, b"b"),
        ("amd64", Some("v3"), b"c"),
        ("amd64", None, image.manifest()),
    ];
    let entries = platforms.map(|(architecture, variant, manifest)| {
        let os = if architecture == "unknown" {
            architecture
        } else {
            "linux"
        };
        let mut entry = descriptor("manifest.v1+json", manifest);
        entry["platform"] = json!({"os": os, "architecture": architecture, "variant": variant});
        entry
    });
    let indexes = [&entries[..2], &entries].map(|entries| json!({"manifests": entries}).to_string());
    fixture
        .server
        .respond_with("/v2/web/manifests/multi", indexes.iter().map(ok_response));
    fixture
        .assert_fails(":multi", "built for linux/arm64, but this host needs linux/amd64")
        .await;
    assert_eq!(
        fixture.pull(":multi").await.unwrap().digest,
        Digest::of(indexes[1].as_bytes())
    );
}

#[tokio::test]
async fn interrupted_layer_resumes_and_a_damaged_one_starts_over() {
    let fixture = Fixture::new("").await;
    let rest = http_response("206 Partial Content", &LAYER[4..]);
    fixture.serve_layer([
        http_response("200 OK\r\ncontent-length: 10", &LAYER[..4]),
        rest.clone(),
    ]);
    assert!(fixture.pull(":1").await.unwrap_err().is_retryable());
    let (path, _) = fixture.pull(":1").await.unwrap().layers.remove(0);
    assert!(fixture.last_request().contains("range: bytes=4-"));
    // The second registry ignores ranges.
    for first_response in [rest, ok_response(LAYER)] {
        std::fs::write(&path, [0; 4]).unwrap();
        fixture.serve_layer([first_response, ok_response(LAYER)]);
        fixture.pull(":1").await.unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), LAYER);
    }
}

#[tokio::test]
async fn each_failure_names_its_cause() {
    let mut fixture = Fixture::new("").await;
    fixture
        .assert_fails(":2", "no image with this name and tag")
        .await;
    let huge = json!({"config": descriptor("", b""), "layers": [{"digest": Digest::of(b"").to_string(), "size": u64::MAX}]});
    for (status, body, cause) in [
        (
            "429 Too Many Requests",
            r#"{"errors": [{"code": "TOOMANYREQUESTS"}]}"#,
            "pull rate limit",
        ),
        ("429 Too Many Requests", "<html>", "pull rate limit"),
        ("200 OK", r#"{"schemaVersion": 1}"#, "obsolete"),
        (
            "200 OK",
            r#"{"config": {"digest": "sha256:../x", "size": 1}}"#,
            "not SHA-256",
        ),
        ("200 OK", &huge.to_string(), "32 GiB"),
    ] {
        fixture
            .server
            .respond_with("/v2/web/manifests/2", [http_response(status, body)]);
        fixture.assert_fails(":2", cause).await;
    }
    let pinned = Digest::of(b"other");
    fixture.server.respond_with(
        &format!("/v2/web/manifests/{pinned}"),
        [ok_response(SampleImage::new(&[]).manifest())],
    );
    fixture
        .assert_fails(&format!(":1@{pinned}"), "does not match its digest")
        .await;
    fixture.serve_layer([ok_response("9876543210")]);
    fixture.assert_fails(":1", "does not match its digest").await;
    fixture.registry.ca_certificate = None;
    fixture.assert_fails(":1", "--ca-file").await;
}

#[tokio::test]
async fn mirror_comes_first_and_never_gets_the_registrys_password() {
    let mut origin = Fixture::new("").await;
    let (empty, mirror) = (
        Fixture::new("?nothing").await,
        Fixture::new(&format!("?ns={}", origin.registry.name)).await,
    );
    (origin.registry.user, origin.registry.password) = (Some("a".into()), Some("b".into()));
    mirror.server.respond_with(
        "/v2/",
        [http_response(
            "401 Unauthorized\r\nwww-authenticate: Basic realm=\"x\"",
            "",
        )],
    );
    for (mirrors, uses_origin) in [(vec![&empty, &mirror], false), (vec![&empty], true)] {
        origin.registry.mirrors = mirrors
            .iter()
            .map(|mirror| mirror.registry.name.clone())
            .collect();
        let registries = [&origin, &empty, &mirror].map(|fixture| fixture.registry.clone());
        pull(
            &format!("{}/web:1", origin.registry.name),
            &registries,
            origin.dir.path(),
            &mut |_, _| Ok(()),
        )
        .await
        .unwrap();
        assert_eq!(origin.server.requests().is_empty(), !uses_origin);
    }
    assert!(!mirror.server.requests().concat().contains("authorization"));
}

#[test]
fn registry_is_named_as_in_images() {
    let is_valid = |name: &str| {
        check_registry(&Registry {
            name: name.into(),
            ..Registry::default()
        })
        .is_ok()
    };
    assert_eq!(["docker.io", "nas:5000", "192.0.2.1"].map(is_valid), [true; 3]);
    assert_eq!(
        ["", "nas", "https://ghcr.io", "ghcr.io/owner", "index.docker.io"].map(is_valid),
        [false; 5]
    );
}
