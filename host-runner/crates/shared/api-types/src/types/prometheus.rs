//! The TCP listener from which Prometheus scrapes a host's metrics.

use std::fmt::Write as _;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

/// The port that the CLI and the app propose for the metrics listener.
pub const METRICS_PORT_DEFAULT: u16 = 9766;

/// Body of `PUT /v1/metrics-listener`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EnableMetricsListener {
    /// IP address and TCP port to listen on, such as `0.0.0.0:9766`. With port 0, the host chooses a free port
    /// and keeps it.
    #[schema(value_type = String)]
    pub address: SocketAddr,
    /// Whether to admit clients on the Internet, and not only the LAN.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public: Option<bool>,
}

/// Status of a host's metrics listener, which serves only `GET /metrics` and requires a read-only API token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct MetricsListenerStatus {
    /// The host's name in the pool.
    pub host_name: String,
    /// IP address and TCP port to listen on. Absent if the listener is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    #[ts(optional)]
    pub address: Option<SocketAddr>,
    /// Whether it admits clients on the Internet, and not only the LAN.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub public: bool,
    /// The `HOST:PORT` for Prometheus to scrape. Absent if the listener is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub target: Option<String>,
    /// Why the host is not listening although the listener is enabled. It keeps trying.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<String>,
}

/// Returns the `scrape_configs` section of `prometheus.yml` for these hosts, or `None` if no listener is enabled.
pub fn prometheus_scrape_config<'a>(
    listeners: impl IntoIterator<Item = &'a MetricsListenerStatus>,
) -> Option<String> {
    // A JSON string is a valid YAML scalar, whatever characters it has.
    let quote = |text: &str| serde_json::Value::from(text).to_string();
    let mut targets = String::new();
    for listener in listeners {
        if let Some(target) = &listener.target {
            let (target, host) = (quote(target), quote(&listener.host_name));
            // Writing to a string cannot fail.
            let _ = write!(
                targets,
                "      - targets: [{target}]\n        labels: {{host: {host}}}\n"
            );
        }
    }
    let job = "scrape_configs:
  - job_name: millpond
    authorization:
      credentials_file: /etc/prometheus/millpond.token
    static_configs:
";
    (!targets.is_empty()).then(|| format!("{job}{targets}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listener(host_name: &str, target: Option<&str>) -> MetricsListenerStatus {
        MetricsListenerStatus {
            host_name: host_name.to_owned(),
            address: None,
            public: false,
            target: target.map(str::to_owned),
            problem: None,
        }
    }

    #[test]
    fn scrape_config_lists_enabled_hosts_and_quotes_their_names() {
        let disabled = listener("borea", None);
        assert_eq!(prometheus_scrape_config([&disabled]), None);

        let enabled = listener("Ann's \"PC\": #1", Some("[2001:db8::7]:9766"));
        let config = prometheus_scrape_config([&enabled, &disabled]).unwrap();
        let expected = r#"    static_configs:
      - targets: ["[2001:db8::7]:9766"]
        labels: {host: "Ann's \"PC\": #1"}
"#;
        assert!(config.ends_with(expected), "{config}");
    }
}
