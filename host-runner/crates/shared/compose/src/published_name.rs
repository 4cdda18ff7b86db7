//! Tells a project the name under which the pool publishes it, so that it writes the right links.

use api::{AppProject, DomainStatus, NameStatus, NameTarget};
use uuid::Uuid;

use crate::name_variables::{HOST_NAME_VARIABLE, URL_VARIABLE};

/// Gives the variables of the name the values of `instance`'s name, if the project uses them and the app has a name.
/// Otherwise they keep their values, which the user may have set for another proxy.
pub(crate) fn set_name_variables(project: &mut AppProject, domain: &DomainStatus, instance: Uuid) {
    let port_of = |name: &NameStatus| match name.target {
        NameTarget::Instance { id, port, .. } => (id == instance).then_some(port),
        _ => None,
    };

    // Of several names, that of the web port wins.
    let web_port = crate::review::review(project)
        .ok()
        .and_then(|review| review.web_port);
    let own = domain.names.iter().filter(|name| port_of(name).is_some());
    let (Some(name), Some(settings)) = (own.min_by_key(|name| port_of(name) != web_port), &domain.settings)
    else {
        return;
    };

    for (variable, value) in [
        (HOST_NAME_VARIABLE, settings.host_name(&name.name)),
        (URL_VARIABLE, name.url.clone()),
    ] {
        if project.files.values().any(|text| text.contains(variable)) {
            project.secrets.insert(variable.to_owned(), value);
        }
    }
}
