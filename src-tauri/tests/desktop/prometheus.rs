//! Tests of the commands for the hosts' metrics listeners.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use api::{EnableMetricsListener, MetricsListenerStatus};
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use millpond_backend::commands::Command;
use millpond_backend::contract::{HostOutcome, MetricsListeners};

use crate::harness::setup;
use crate::mock_agent::Edit;

type Address = Arc<Mutex<Option<SocketAddr>>>;

/// The mock agent's routes for its listener.
pub fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    let handlers = get(status).put(enable).delete(disable);
    Router::new()
        .route("/v1/metrics-listener", handlers)
        .with_state(Address::default())
}

async fn status(State(address): State<Address>) -> Json<MetricsListenerStatus> {
    let address = *address.lock().expect("lock address");
    Json(MetricsListenerStatus {
        public: false,
        host_name: "atlas".to_owned(),
        address,
        target: address.map(|address| address.to_string()),
        problem: None,
    })
}

async fn enable(
    address: State<Address>,
    Edit(request): Edit<EnableMetricsListener>,
) -> Json<MetricsListenerStatus> {
    *address.lock().expect("lock address") = Some(request.address);
    status(address).await
}

async fn disable(address: State<Address>) -> Json<MetricsListenerStatus> {
    *address.lock().expect("lock address") = None;
    status(address).await
}

#[tokio::test]
async fn scrape_config_follows_the_listeners() {
    let fixture = setup().await;
    let host = fixture.desktop.local_host().await.id;
    for address in ["127.0.0.1:9766".parse().ok(), None] {
        let set = Command::MetricsListenersSet {
            address,
            public: None,
        };
        let outcomes: Vec<HostOutcome> = fixture.desktop.call(set).await.expect("set listeners");
        assert_eq!(outcomes, [HostOutcome { host, error: None }]);
        let list = Command::MetricsListenersList {};
        let listeners: MetricsListeners = fixture.desktop.call(list).await.expect("list listeners");
        let has_target = listeners
            .scrape_config
            .map(|config| config.contains("127.0.0.1:9766"));
        assert_eq!(has_target, address.map(|_| true));
    }
}
