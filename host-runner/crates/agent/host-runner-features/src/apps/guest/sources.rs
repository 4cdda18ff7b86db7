//! Passes the pool's mirrors, registry logins and proxy to the Docker in an app.

use api::{AppProject, ProxySettings, Registry};

use super::script::Script;
use crate::images::proxy;

const DOCKER_HUB: &str = "docker.io";

/// How the pool reaches the sources of images.
#[derive(Debug)]
pub(in crate::apps) struct ImageSources {
    pub registries: Vec<Registry>,
    pub proxy: Option<ProxySettings>,
}

impl ImageSources {
    /// Drops what has a password, for a guest that belongs to a user with the role of an owner.
    pub(in crate::apps) fn without_secrets(mut self) -> Self {
        for registry in &mut self.registries {
            registry.password = None;
        }
        self.proxy.take_if(|proxy| proxy.password.is_some());
        self
    }

    /// Returns the calls of `setup.sh` that apply the settings. A guest gets only the logins that its project needs.
    pub(super) fn script(&self, project: &AppProject) -> Script {
        let mut script = proxy_script(self.proxy.as_ref());

        let find = |name: &str| self.registries.iter().find(|registry| registry.name == name);
        // Docker has mirrors only for Docker Hub.
        for mirror in find(DOCKER_HUB).iter().flat_map(|hub| &hub.mirrors) {
            let is_plain = find(mirror).is_some_and(|settings| settings.plain_http);
            script.call(
                "use_mirror",
                &[&format!("{}://{mirror}", if is_plain { "http" } else { "https" })],
            );
        }

        for registry in &self.registries {
            let name = registry.name.as_str();
            if registry.plain_http {
                script.call("use_plain_http", &[name]);
            }
            if let Some(certificate) = &registry.ca_certificate {
                script.call("use_authority", &[name, certificate]);
            }

            let prefix = format!("{name}/");
            let is_needed = name == DOCKER_HUB || project.files.values().any(|text| text.contains(&prefix));
            if let (Some(user), Some(password), true) = (&registry.user, &registry.password, is_needed) {
                script.call("use_login", &[name, user, password]);
            }
        }
        script
    }
}

pub(super) fn proxy_script(settings: Option<&ProxySettings>) -> Script {
    let mut script = Script::default();
    if let Some(proxy) = settings.and_then(|settings| proxy::resolve(settings).ok()) {
        script.call("use_proxy", &[&proxy.url, &proxy.no_proxy]);
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sources() -> ImageSources {
        let with_login = |name: &str| Registry {
            name: name.to_owned(),
            user: Some("ada".to_owned()),
            password: Some(format!("secret of {name}")),
            ..Registry::default()
        };
        let proxy = ProxySettings {
            url: "http://proxy.example:3128".to_owned(),
            user: Some("ada".to_owned()),
            password: Some("secret".to_owned()),
            exceptions: Vec::new(),
        };

        ImageSources {
            registries: ["ghcr.io", "nas.example:5000"].map(with_login).to_vec(),
            proxy: Some(proxy),
        }
    }

    fn project() -> AppProject {
        AppProject {
            files: [(
                "compose.yaml".into(),
                "services: {a: {image: ghcr.io/a/b}}".into(),
            )]
            .into(),
            ..AppProject::default()
        }
    }

    #[test]
    fn guest_gets_only_the_logins_that_its_project_names() {
        let script = String::from(sources().script(&project()));
        assert!(
            script.contains("secret of ghcr.io") && !script.contains("secret of nas"),
            "{script}"
        );
    }

    #[test]
    fn guest_of_another_user_gets_no_password() {
        assert_eq!(String::from(sources().without_secrets().script(&project())), "");
    }
}
