//! Tells a project the name under which the pool publishes it, so that it writes the right links.

use api::{AppProject, DomainStatus, NameStatus, NameTarget, PublishedName};
use uuid::Uuid;

use crate::name_variables::{HOST_NAME_VARIABLE, URL_VARIABLE};

/// Returns what publishes a port of `instance` as `label`, and makes `domain` look as it will afterwards.
pub(crate) fn add_name(domain: &mut DomainStatus, label: &str, instance: Uuid, port: u16) -> PublishedName {
    let target = NameTarget::Instance {
        id: instance,
        port,
        uses_tls: false,
    };

    // What takes over the name of a deleted instance has not been set up yet, and must not inherit its exposure.
    let replaced = domain.names.extract_if(.., |name| name.name == label).next();
    let is_public = replaced.is_some_and(|name| name.is_public && name.target.has_same_receiver(target));

    if let Some(settings) = &domain.settings {
        domain.names.push(NameStatus {
            name: label.to_owned(),
            url: settings.url(label),
            target,
            is_public,
            answers: false,
        });
    }
    PublishedName { target, is_public }
}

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
