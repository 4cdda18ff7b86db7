//! Saves the image of the USB stick to this computer.

use api::client::RequestContext;
use api::{ApiError, ErrorCode};
use uuid::Uuid;

use crate::app::App;
use crate::error::AppError;

/// Saves a host's image in the user's home, and returns the file's path.
pub(crate) async fn save(app: &App, context: &RequestContext, host: Uuid) -> Result<String, AppError> {
    let image = app
        .call(host, async |agent| agent.stick_image(context).await)
        .await?;
    let missing = || {
        ApiError::new(
            ErrorCode::ImageNotFound,
            "this host was not installed from the stick",
        )
        .with("image", "stick")
    };
    let image = image.ok_or_else(|| AppError::Export(missing()))?;

    let path = std::env::home_dir()
        .ok_or(AppError::NoHomeDir)?
        .join(image.file_name());
    let saved = app
        .hosts()
        .client(host)?
        .save_stick_image(context, &image, &path)
        .await;
    saved.map_err(AppError::Export)?;
    Ok(path.display().to_string())
}
