//! The names that only the app can keep unique. The agents do that within the cluster network, but know nothing of the
//! hosts outside it.

use pool_ops::create::{NamedInstance, PlanError};
use uuid::Uuid;

use crate::app::App;
use crate::contract::ConnectionState;
use crate::error::AppError;
use crate::pool::LivePoolView;

/// Returns the instances whose names are taken, as far as the app knows.
pub(super) fn known(view: &LivePoolView) -> impl Iterator<Item = NamedInstance> {
    view.instances_by_id().filter_map(|placed| {
        let host = view.host(placed.host)?;

        // The instances of a peer that is down may have been given up since, which the agents' register knows.
        let is_connected = matches!(host.connection, ConnectionState::Connected { .. });
        let is_networked = host.info.as_ref().is_some_and(|info| info.links.is_some());

        (is_connected || !is_networked).then(|| NamedInstance {
            id: placed.instance.id,
            name: placed.instance.spec.name.clone(),
            host: host.name.clone(),
        })
    })
}

/// Fails if an instance on another host than `host` has the name. That host explains a conflict with its own.
///
/// `id` is the instance that is to get the name, if it may exist already.
pub(crate) fn ensure_name_is_free(
    app: &App,
    host: Uuid,
    id: Option<Uuid>,
    name: &str,
) -> Result<(), AppError> {
    let holder = app.pool().read(|view| {
        let is_elsewhere = |other: Uuid| view.instance(other).is_some_and(|placed| placed.host != host);
        known(view).find(|other| other.name == name && Some(other.id) != id && is_elsewhere(other.id))
    });

    holder.map_or(Ok(()), |NamedInstance { name, host, .. }| {
        Err(PlanError::NameTaken { name, host }.into())
    })
}
