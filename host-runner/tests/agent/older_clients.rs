//! Edits by clients that do not know all of an instance's settings.

use std::sync::Arc;

use api::client::{Client, LocalConnector, RequestContext};
use api::{Instance, Mib};
use http_body_util::Full;
use hyper::{Method, Request, StatusCode};
use serde_json::{Value, json};

use crate::cli_verbs::succeed;
use crate::support::{AgentOptions, ApiResponse, TestAgent};

async fn call_in_contract_1(agent: &TestAgent, method: Method, path: &str, body: String) -> Value {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("host", "agent");
    let response = agent.send(request.body(Full::new(body.into())).unwrap()).await;
    ApiResponse::read(response).await.expect(StatusCode::OK)
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_keeps_what_its_client_cannot_see() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = agent.create_stopped("db").await;
    let path = format!("/v1/instances/{id}");
    succeed(&agent, "instance edit db --memory 256 --note Ann --tag prod").await;
    succeed(&agent, "hardware set db clock=local guaranteed_memory_mib=128").await;
    let mut expected = agent.instance(id).await.spec;

    // The first release changes one member of what it has read.
    let mut seen = call_in_contract_1(&agent, Method::GET, &path, String::new()).await;
    seen["spec"]["memory_mib"] = json!(320);
    let generation = seen["generation"].as_u64().unwrap() + 1;
    let edit = json!({"generation": generation, "start": false, "spec": seen["spec"]});
    call_in_contract_1(&agent, Method::PUT, &path, edit.to_string()).await;
    expected.memory_mib = Mib(320);
    assert_eq!(agent.instance(id).await.spec, expected);

    // Release 0.2.0 knows the clock, but not the guarantee.
    let edit = json!({"vcpus": 1, "memory_mib": 320, "networks": [{}], "hardware": {}});
    let response = agent
        .call(Method::PUT, &format!("{path}/hardware"), edit.to_string())
        .await;
    expected.hardware_mut().clock = None;
    assert_eq!(response.expect::<Instance>(StatusCode::OK).spec, expected);

    // The current client removes it, although nothing in its body shows that it knows it.
    let mut config = expected.hardware_config();
    config.hardware.guaranteed_memory_mib = None;
    config.memory_mib = Mib(384);
    let client = Client::new(Arc::new(LocalConnector {
        socket: agent.socket(),
    }));
    let changed = client
        .set_hardware(&RequestContext::generate(), id, &config)
        .await;
    assert_eq!(changed.unwrap().spec.hardware_config(), config);
}
