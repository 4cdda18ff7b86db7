//! Uploads of certificates.

use api::{CertificateStatus, ErrorCode, POOL_DOMAIN_ID};
use hyper::{Method, StatusCode};
use serde_json::json;

use crate::cli_verbs::{USAGE, fail, succeed};
use crate::support::{AgentOptions, TestAgent};

const YEAR_S: i64 = 365 * 86_400;

#[tokio::test(flavor = "multi_thread")]
async fn certificate_that_browsers_would_reject_needs_an_explicit_request() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let port = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    let domain = json!({"name": "home.internal", "port": port});
    let response = agent.call(Method::PUT, "/v1/domain", domain.to_string()).await;
    assert_eq!(response.status, StatusCode::OK, "{response:?}");

    let now = jiff::Timestamp::now().as_second();
    let issue = |name: &str, at| pki::self_signed::generate(vec![name.to_owned()], at).unwrap();
    let path = format!("/v1/certificates/{POOL_DOMAIN_ID}");
    let upload = async |pem: &str| {
        agent
            .call(Method::PUT, &path, json!({"pem": pem}).to_string())
            .await
    };
    let expiry = async || agent.get::<Vec<CertificateStatus>>("/v1/certificates").await[0].expires_at;

    let valid = upload(&issue("*.home.internal", now)).await;
    assert_eq!(valid.status, StatusCode::NO_CONTENT, "{valid:?}");
    let in_use = expiry().await;

    let expired = issue("*.home.internal", now - 5 * YEAR_S);
    for (pem, reason) in [
        (&expired, "it expired on"),
        (&issue("*.home.internal", now + YEAR_S), "it is not valid before"),
        (&issue("*.other.internal", now - YEAR_S), "it is not valid for"),
    ] {
        let response = upload(pem).await;
        let error = response.expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
        assert!(error.message.contains(reason), "{error:?}");
    }

    let service = json!({"generation": 1, "spec": {
        "name": "web", "port": 8443, "member_port": 80, "certificate": expired,
        "scale": {"members_min": 1, "members_max": 1},
        "member": {"name": "web", "image": "absent", "vcpus": 1, "memory_mib": 128},
    }});
    let service_path = format!("/v1/services/{}", uuid::Uuid::now_v7());
    let response = agent.call(Method::PUT, &service_path, service.to_string()).await;
    let error = response.expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
    assert!(error.message.contains("it expired on"), "{error:?}");

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, expired).unwrap();
    let command = format!("certificate set pool-domain --file {}", file.path().display());
    fail(&agent, &command, USAGE, "add --yes").await;
    assert_eq!(expiry().await, in_use);

    succeed(&agent, &format!("{command} --yes")).await;
    assert!(expiry().await < in_use);
}
