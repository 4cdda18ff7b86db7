//! Commands for a host's UPS.

use api::client::RequestContext;
use api::{SetUps, UpsStatus};
use uuid::Uuid;

use crate::app::App;
use crate::error::AppError;

/// Returns the settings and the latest reading of the UPS.
pub(crate) async fn status(app: &App, context: &RequestContext, host: Uuid) -> Result<UpsStatus, AppError> {
    let client = app.hosts().client(host)?;
    client
        .ups(context)
        .await
        .map_err(|err| app.agent_error(host, err))
}

/// Makes the host monitor a UPS, or none.
pub(crate) async fn set(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    request: Option<SetUps>,
) -> Result<(), AppError> {
    let client = app.hosts().client(host)?;
    let result = match request {
        Some(request) => client.set_ups(context, &request).await.map(drop),
        None => client.disable_ups(context).await,
    };
    result.map_err(|err| app.agent_error(host, err))
}
