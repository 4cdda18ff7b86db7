//! Default login for new instances: the local user's name and SSH public keys.

use api::CloudInitSettings;
use ssh_client::SshOptions;

use crate::app::App;
use crate::contract::{DefaultLogin, InstanceRequest};
use crate::error::AppError;

/// The web console has no local user.
pub const WEB_CONSOLE_LOGIN: &str = "cloud";

/// Returns the login that new instances get unless the request specifies one.
pub(crate) async fn local_login(app: &App) -> Result<DefaultLogin, AppError> {
    if let Some(host) = app.serving_host() {
        let ssh_keys = host.settings.borrow().ssh_keys.clone();
        return Ok(DefaultLogin {
            user: WEB_CONSOLE_LOGIN.to_owned(),
            ssh_keys,
        });
    }
    let options = SshOptions::from_environment();
    let home = options.home.clone().ok_or(AppError::NoHomeDir)?;
    let CloudInitSettings { user, ssh_keys, .. } = ssh_client::default_login(&home, &options).await?;
    Ok(DefaultLogin { user, ssh_keys })
}

/// Returns `request` with the default login filled in, if it has cloud-init settings without a user.
pub(crate) async fn apply(app: &App, request: &InstanceRequest) -> Result<InstanceRequest, AppError> {
    let mut request = request.clone();
    if let Some(cloud_init) = &mut request.spec.first_boot
        && cloud_init.user.is_empty()
    {
        let DefaultLogin { user, ssh_keys } = local_login(app).await?;
        *cloud_init = CloudInitSettings {
            user,
            ssh_keys,
            time_zone: cloud_init.time_zone.take().or_else(local_time_zone),
            user_data: cloud_init.user_data.take(),
        };
    }
    Ok(request)
}

/// Returns the IANA name of this computer's time zone, if it has one.
pub fn local_time_zone() -> Option<String> {
    let zone = jiff::tz::TimeZone::system();
    zone.iana_name().filter(|_| !zone.is_unknown()).map(str::to_owned)
}
