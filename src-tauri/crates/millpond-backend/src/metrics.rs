//! Fetches the metrics history of a host or an instance and renders it as charts.

use api::MetricsRange;
use api::client::RequestContext;
use uuid::Uuid;

use crate::app::App;
use crate::charts;
use crate::contract::{ChartStyle, MetricsChart};
use crate::error::AppError;

/// Returns the charts of `instance`, or of the host itself for `None`. Whatever was not measured during the
/// range has no chart.
pub(crate) async fn charts(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    instance: Option<Uuid>,
    range: MetricsRange,
    style: &ChartStyle,
) -> Result<Vec<MetricsChart>, AppError> {
    let client = app.hosts().client(host)?;
    let response = match instance {
        Some(instance) => client.instance_metrics(context, instance, range).await,
        None => client.host_metrics(context, range).await,
    };
    let history = response.map_err(|err| app.agent_error(host, err))?;
    Ok(charts::render_all(&history, range, style)?)
}
