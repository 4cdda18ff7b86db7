//! Tests of the command that renders the metrics history.

use api::{Metric, MetricPoint, MetricSeries, MetricSummary, MetricsHistory, MetricsRange, Mib};
use millpond_backend::commands::Command;
use millpond_backend::contract::{ChartKind, ChartStyle, MetricsChart};
use uuid::Uuid;

use crate::harness::setup;
use crate::mock_agent::now;

fn charts_command(host: Uuid, instance: Option<Uuid>, range: MetricsRange) -> Command {
    let style = ChartStyle {
        width: 480,
        text: "#47606a".into(),
        grid: "#dde6e6".into(),
        series: ["#4b9ca3".into(), "#b5771c".into()],
        time_zone: "UTC".into(),
        date_pattern: "{day}".into(),
        months: Vec::new(),
    };
    Command::MetricsCharts {
        host,
        instance,
        range,
        style,
    }
}

fn kinds(charts: &[MetricsChart]) -> Vec<ChartKind> {
    charts.iter().map(|chart| chart.kind).collect()
}

#[tokio::test]
async fn instance_history_is_drawn_with_units_and_summaries() {
    let fixture = setup().await;
    let (average, maximum) = (1e6, 2e6);
    let summaries = [Metric::DiskRead, Metric::DiskWrite].map(|metric| MetricSummary {
        metric,
        current: None,
        average,
        maximum,
    });
    let series = summaries.map(|summary| MetricSeries {
        summary,
        points: vec![Some(MetricPoint { average, maximum }); 288],
    });
    fixture.agent.state().metrics = Some(MetricsHistory {
        start: now(),
        step_s: 300,
        memory_total_mib: Mib(128),
        series: series.into(),
    });
    let (host, instance) = (fixture.desktop.local_host().await.id, Uuid::from_u128(7));
    let command = charts_command(host, Some(instance), MetricsRange::Day);
    let charts: Vec<MetricsChart> = fixture.desktop.call(command).await.expect("render charts");
    assert_eq!(kinds(&charts), [ChartKind::Disk]);
    assert_eq!(charts[0].series, summaries);
    for expected in ["2 MiB/s", "06:00", "#4B9CA3", "#B5771C"] {
        assert!(charts[0].svg.contains(expected), "{expected}: {}", charts[0].svg);
    }
    let path = format!("/v1/instances/{instance}/metrics");
    assert!(
        fixture
            .agent
            .state()
            .requests
            .iter()
            .any(|(request, _)| request.contains(&path))
    );
}
