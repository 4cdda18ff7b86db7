//! The resource `millpond_image`: one image on every host of the pool.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api::{
    ApiError, DownloadImage, DownloadStep, ErrorCode, HostSnapshot, Image, ImageDownload, ImageState,
    UploadChunk,
};
use async_trait::async_trait;
use futures::future::join_all;
use pool_ops::upload::{UploadError, upload_image};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Resource;
use crate::error::{Error, Result};
use crate::plugin::proto::Diagnostic;
use crate::plugin::{Attribute, Object, Schema, Type};
use crate::pool::{Agent, Host, Pool, Survey};

const KIND: &str = "image";
const HIDDEN_URL: &str = "(sensitive URL)";

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageResource {
    id: Option<String>,
    name: String,
    url: Option<String>,
    file: Option<PathBuf>,
    checksum: Option<String>,
    /// The version that each host is meant to have, by host ID.
    digests: BTreeMap<Uuid, String>,
    outdated_hosts: Vec<String>,
}

#[async_trait]
impl Resource for ImageResource {
    fn schema() -> Schema {
        Schema(vec![
            Attribute::new("id", Type::String, "Same as the name.").stable(),
            Attribute::new("name", Type::String, "Image name.")
                .required()
                .forces_replacement(),
            // A URL may carry a password or a signature.
            Attribute::new("url", Type::String, "HTTPS URL that the hosts download.").sensitive(),
            Attribute::new("file", Type::String, "Local file to upload."),
            Attribute::new(
                "checksum",
                Type::String,
                "SHA-256 or SHA-512 of the file, in hex.",
            ),
            Attribute::new("digests", Type::Map(&Type::String), "Image versions by host ID.").computed(),
            Attribute::new(
                "outdated_hosts",
                Type::List(&Type::String),
                "Hosts without that version.",
            )
            .expected_empty(),
        ])
    }

    fn review(_prior: Option<&Object>, planned: &Object) -> Result<Option<Diagnostic>> {
        let image: Self = planned.to_typed()?;
        if image.url.is_some() && image.file.is_some() {
            return Err(Error::InvalidArguments("set `url` or `file`, not both"));
        }
        // The name becomes part of request paths.
        if !image
            .name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || letter == '-')
        {
            return Err(Error::InvalidArguments("`name` must consist of a-z, 0-9 and -"));
        }
        Ok(None)
    }

    async fn create(&mut self, pool: &Pool) -> Result<()> {
        let survey = pool.survey().await?;
        if self.is_stored(&survey) {
            let name = self.name.clone();
            return Err(Error::Exists { kind: KIND, name });
        }
        self.id = Some(self.name.clone());
        self.distribute(pool, &survey).await
    }

    async fn refresh(&mut self, pool: &Pool) -> Result<bool> {
        let survey = pool.survey().await?;
        self.outdated_hosts.clear();
        for (host, snapshot) in &survey.reachable {
            // A copy that was never recorded is accepted, as on a host that brought it into the pool.
            if let Some(image) = self.stored(snapshot) {
                self.digests
                    .entry(host.id)
                    .or_insert_with(|| image.digest.clone());
            }
            if !self.is_current(host, snapshot) {
                self.outdated_hosts.push(host.name().to_owned());
            }
        }
        Ok(self.is_stored(&survey) || self.unreachable_holder(&survey).is_some())
    }

    async fn update(&mut self, pool: &Pool, prior: &Self) -> Result<()> {
        self.digests.clone_from(&prior.digests);
        let survey = pool.survey().await?;
        if (&self.url, &self.file, &self.checksum) != (&prior.url, &prior.file, &prior.checksum) {
            // No stored version matches an empty digest, so unreachable hosts catch up after they return.
            self.digests.values_mut().for_each(String::clear);
        }
        self.distribute(pool, &survey).await
    }

    async fn delete(&self, pool: &Pool) -> Result<()> {
        let survey = pool.survey().await?;
        if let Some(host) = self.unreachable_holder(&survey) {
            return Err(Error::HostUnreachable {
                host: host.name().to_owned(),
                object: format!("the image {}", self.name),
            });
        }
        // Each agent checks only its own instances, so a refusal would leave the image on some hosts only.
        if let Some((_, user)) = survey
            .instances()
            .find(|(_, instance)| instance.spec.image == self.name)
        {
            return Err(Error::ImageInUse {
                image: self.name.clone(),
                instance: user.spec.name.clone(),
            });
        }
        for (Host { agent, .. }, snapshot) in &survey.reachable {
            self.cancel_download(pool, agent).await?;
            if self.stored(snapshot).is_some() {
                agent.check(agent.client.remove_image(&agent.context, &self.name).await)?;
            }
        }
        Ok(())
    }

    async fn import(pool: &Pool, name: &str) -> Result<Self> {
        let mut resource = Self {
            id: Some(name.to_owned()),
            name: name.to_owned(),
            ..Self::default()
        };
        if !resource.refresh(pool).await? {
            return Err(Error::NotFound {
                kind: KIND,
                name: resource.name,
            });
        }
        Ok(resource)
    }
}

impl ImageResource {
    fn stored<'a>(&self, snapshot: &'a HostSnapshot) -> Option<&'a Image> {
        snapshot.images.iter().find(|image| image.name == self.name)
    }

    fn download<'a>(&self, snapshot: &'a HostSnapshot) -> Option<&'a ImageDownload> {
        snapshot
            .downloads
            .iter()
            .find(|download| download.image == self.name)
    }

    fn is_stored(&self, survey: &Survey) -> bool {
        (survey.reachable.iter()).any(|(_, snapshot)| self.stored(snapshot).is_some())
    }

    fn is_current(&self, host: &Host, snapshot: &HostSnapshot) -> bool {
        self.stored(snapshot).is_some_and(|image| {
            image.state != ImageState::Corrupt && self.digests.get(&host.id) == Some(&image.digest)
        })
    }

    fn unreachable_holder<'a>(&self, survey: &'a Survey) -> Option<&'a Host> {
        (survey.unreachable.iter()).find(|host| self.digests.contains_key(&host.id))
    }

    /// Stores the image on every reachable host that lacks the recorded version.
    async fn distribute(&mut self, pool: &Pool, survey: &Survey) -> Result<()> {
        let outdated = (survey.reachable.iter()).filter(|(host, snapshot)| !self.is_current(host, snapshot));
        let hosts: Vec<&Host> = outdated.map(|(host, _)| host).collect();
        let digests = join_all(hosts.iter().map(|host| self.store(pool, host))).await;
        for (host, digest) in hosts.into_iter().zip(digests) {
            let digest = digest.map_err(|error| self.hide_url(error))?;
            self.digests.insert(host.id, digest);
        }
        Ok(())
    }

    /// Removes the URL from an error. Agents quote it, and OpenTofu shows errors as they are.
    fn hide_url(&self, mut error: Error) -> Error {
        let message = match &mut error {
            Error::Agent { error, .. } => &mut error.message,
            Error::Timeout { status, .. } => status,
            _ => return error,
        };
        if let Some(url) = self.url.as_deref().filter(|url| !url.is_empty()) {
            // The agent may also have normalized it, or followed a redirect.
            let text = message.replace(url, HIDDEN_URL);
            let hide = |word| {
                if str::contains(word, "://") {
                    HIDDEN_URL
                } else {
                    word
                }
            };
            *message = text.split(' ').map(hide).collect::<Vec<_>>().join(" ");
        }
        error
    }

    /// Stores the image on one host, and returns its digest there.
    async fn store(&self, pool: &Pool, host: &Host) -> Result<String> {
        let agent = &host.agent;
        let checked = agent.snapshot().await?.host.check_image_write(host.name());
        checked.map_err(|error| Error::agent(host.name(), error))?;

        if self.url.is_some() || self.file.is_some() {
            // The agent would continue an earlier download, whatever its source.
            self.cancel_download(pool, agent).await?;
        }

        // The name is this resource's: `create` refuses one that is taken, and the plan has shown any change.
        if let Some(file) = &self.file {
            self.upload(agent, file).await?;
        } else {
            let request = DownloadImage {
                address: self.url.clone(),
                digest: self.checksum.clone(),
                replace: true,
                ..DownloadImage::default()
            };
            agent.check(
                agent
                    .client
                    .download_image(&agent.context, &self.name, &request)
                    .await,
            )?;
        }
        let wait = pool.wait();
        let cancelled = || ApiError::new(ErrorCode::Cancelled, "the download was cancelled");
        loop {
            let snapshot = agent.snapshot().await?;
            let Some(download) = self.download(&snapshot) else {
                break;
            };
            let problem = download.problem.clone();
            if download.step == DownloadStep::Failed {
                return Err(Error::agent(host.name(), problem.unwrap_or_else(cancelled)));
            }
            let cause = problem.map(|problem| format!(": {problem}")).unwrap_or_default();
            wait.pause(format!(
                "{} is still downloading {}{cause}",
                host.name(),
                self.name
            ))
            .await?;
        }
        // A snapshot may list the images from just before the download ended.
        let digest = self
            .stored(&agent.snapshot().await?)
            .map(|image| image.digest.clone());
        digest.ok_or_else(|| Error::agent(host.name(), cancelled()))
    }

    async fn upload(&self, agent: &Agent, path: &Path) -> Result<()> {
        let description = UploadChunk {
            digest: self.checksum.clone(),
            replace: true,
            ..UploadChunk::default()
        };
        let connect = || std::future::ready(Ok(agent.client.clone()));

        match upload_image(connect, &agent.context, path, &self.name, description, |_| {}).await {
            Ok(_) => Ok(()),
            Err(UploadError::Host(error)) => agent.check(Err(error)),
            Err(UploadError::File(err)) => Err(Error::ReadFile {
                path: path.to_owned(),
                err,
            }),
        }
    }

    async fn cancel_download(&self, pool: &Pool, agent: &Agent) -> Result<()> {
        let wait = pool.wait();
        while self.download(&agent.snapshot().await?).is_some() {
            agent.check(agent.client.cancel_download(&agent.context, &self.name).await)?;
            wait.pause(format!("an earlier download of {} has not stopped", self.name))
                .await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_do_not_show_the_url() {
        let image = ImageResource {
            url: Some("https://ada:two words@example.com/a".to_owned()),
            ..ImageResource::default()
        };
        let message = "https://ada:two words@example.com/a leads to https://example.com/b?sig=1 and fails";
        let error = Error::agent("atlas", ApiError::new(ErrorCode::DownloadFailed, message));
        assert_eq!(
            image.hide_url(error).to_string(),
            "atlas: (sensitive URL) leads to (sensitive URL) and fails"
        );
    }
}
