//! Pulls an image's blobs from a registry into a directory.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api_types::Registry;
use futures::StreamExt as _;
use http_client::FallbackProxy;
use http_client::RequestFailure;
use oci_client::client::{BlobResponse, Certificate, CertificateEncoding, ClientConfig, ClientProtocol};
use oci_client::errors::{OciDistributionError, OciErrorCode};
use oci_client::secrets::RegistryAuth;
use oci_client::{Client, Reference, RegistryOperation, manifest as media};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::error::printable;
use crate::manifest::{Descriptor, INDEX_DEPTH_MAX, Manifest, check_document_size, parse};
use crate::{ContainerImageError, Digest, LAYER_BYTES_MAX, ResolvedImage, Result};

/// The syntax of a reference, as quoted in errors.
pub const REFERENCE_RULE: &str =
    "[REGISTRY/]NAME:TAG or NAME@sha256:DIGEST, with NAME in lower case and at most 200 characters";
const REFERENCE_BYTES_MAX: usize = 200;
const MIRRORS_MAX: usize = 4;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const MEDIA_TYPES: [&str; 4] = [
    media::OCI_IMAGE_INDEX_MEDIA_TYPE,
    media::OCI_IMAGE_MEDIA_TYPE,
    media::IMAGE_MANIFEST_LIST_MEDIA_TYPE,
    media::IMAGE_MANIFEST_MEDIA_TYPE,
];

/// Receives the bytes done and their total. An error ends the pull.
pub type PullProgress<'a> = &'a mut (dyn FnMut(u64, u64) -> io::Result<()> + Send);

/// Returns whether `name` is a well-formed name of a container image. It then has no other characters than ASCII
/// letters, digits and `._-:/@`.
pub fn is_valid_reference(name: &str) -> bool {
    api_types::is_container_image(name)
        && name.len() <= REFERENCE_BYTES_MAX
        && name.is_ascii()
        && name.parse::<Reference>().is_ok_and(|reference| {
            reference
                .digest()
                .is_none_or(|digest| Digest::try_from(digest.to_owned()).is_ok())
        })
}

/// Returns whether a pull of this image would log in to its registry, or to a mirror of that.
pub fn pull_logs_in(name: &str, registries: &[Registry]) -> bool {
    let find = |name: &str| registries.iter().find(|registry| registry.name == name);
    let reference = name.parse::<Reference>().ok();

    reference
        .and_then(|reference| find(reference.registry()))
        .is_some_and(|registry| {
            let mirrors = registry.mirrors.iter().filter_map(|mirror| find(mirror));
            mirrors.chain([registry]).any(|source| source.user.is_some())
        })
}

/// Checks a registry's settings. The error names the mistake.
pub fn check_registry(registry: &Registry) -> Result<(), String> {
    for name in std::iter::once(&registry.name).chain(&registry.mirrors) {
        let image = format!("{name}/image").parse::<Reference>();
        if name == "index.docker.io" {
            return Err("index.docker.io is called docker.io here, as in image names".to_owned());
        }
        if !image.is_ok_and(|image| image.registry() == name) {
            return Err(format!(
                "{:?} is not a registry's name as in image names, such as docker.io or nas.example:5000",
                printable(name)
            ));
        }
    }
    if registry.mirrors.len() > MIRRORS_MAX {
        return Err(format!("a registry can have at most {MIRRORS_MAX} mirrors"));
    }
    if registry.user.is_some() != registry.password.is_some() {
        return Err("a login needs both a user and a password".to_owned());
    }
    client_for(registry, None).map(drop)
}

/// Pulls an image from the first of its registry's mirrors that has it, or else from the registry. Blobs that are
/// already in `dir` are verified and completed.
pub async fn pull(
    name: &str,
    registries: &[Registry],
    dir: &Path,
    on_progress: PullProgress<'_>,
) -> Result<ResolvedImage<PathBuf>> {
    RegistryAccess::direct(registries)
        .pull(name, dir, on_progress)
        .await
}

/// Returns an image's settings without pulling its layers. Leaves its configuration in `dir`.
pub async fn pull_settings(
    name: &str,
    registries: &[Registry],
    dir: &Path,
) -> Result<api_types::ContainerSettings> {
    RegistryAccess::direct(registries).pull_settings(name, dir).await
}

/// How a host reaches the registries.
#[derive(Debug)]
pub struct RegistryAccess {
    /// The registries that have settings.
    pub registries: Vec<Registry>,
    /// Used in place of the host's proxy.
    pub proxy: Option<FallbackProxy>,
}

impl RegistryAccess {
    fn direct(registries: &[Registry]) -> Self {
        Self {
            registries: registries.to_vec(),
            proxy: None,
        }
    }

    /// See [`pull`].
    pub async fn pull(
        &self,
        name: &str,
        dir: &Path,
        on_progress: PullProgress<'_>,
    ) -> Result<ResolvedImage<PathBuf>> {
        self.pull_unless(name, &[], dir, on_progress).await
    }

    /// Like [`pull`](Self::pull), but omits the layers if the image has one of the `known` digests.
    pub async fn pull_unless(
        &self,
        name: &str,
        known: &[String],
        dir: &Path,
        on_progress: PullProgress<'_>,
    ) -> Result<ResolvedImage<PathBuf>> {
        fetch(name, self, dir, PullScope::LayersUnless(known), on_progress).await
    }

    /// See [`pull_settings`].
    pub async fn pull_settings(&self, name: &str, dir: &Path) -> Result<api_types::ContainerSettings> {
        let image = fetch(name, self, dir, PullScope::Configuration, &mut |_, _| Ok(())).await?;
        Ok(image.settings)
    }
}

#[derive(Clone, Copy)]
enum PullScope<'a> {
    Configuration,
    /// Also the layers, unless the image has one of these digests.
    LayersUnless(&'a [String]),
}

async fn fetch(
    name: &str,
    RegistryAccess { registries, proxy }: &RegistryAccess,
    dir: &Path,
    scope: PullScope<'_>,
    on_progress: PullProgress<'_>,
) -> Result<ResolvedImage<PathBuf>> {
    let reference: Reference = name.parse().map_err(ContainerImageError::malformed)?;
    let settings = |name: &str| {
        let configured = registries.iter().find(|registry| registry.name == name).cloned();
        configured.unwrap_or_else(|| Registry {
            name: name.to_owned(),
            ..Registry::default()
        })
    };
    let registry = settings(reference.registry());
    for mirror in &registry.mirrors {
        let mut mirrored = reference.clone();
        mirrored.set_mirror_registry(mirror.clone());
        match Repository::new(mirrored, settings(mirror), proxy.as_ref())?
            .pull(dir, scope, on_progress)
            .await
        {
            Ok(image) => return Ok(image),
            Err(error) => tracing::warn!(image = name, mirror, %error, "cannot pull from a mirror"),
        }
    }
    Repository::new(reference, registry, proxy.as_ref())?
        .pull(dir, scope, on_progress)
        .await
}

fn client_for(registry: &Registry, fallback: Option<&FallbackProxy>) -> Result<Client, String> {
    let _already_installed = pki::crypto_provider().install_default();
    let proxies = fallback.map_or_else(http_client::proxy_environment, |proxy| {
        vec![
            ("https_proxy", proxy.url.clone()),
            ("http_proxy", proxy.url.clone()),
            ("no_proxy", proxy.no_proxy.clone()),
        ]
    });
    let proxy = |variable: &str| {
        let from_file = proxies
            .iter()
            .find(|(name, _)| *name == variable)
            .map(|(_, value)| value.clone());
        from_file
            .or_else(|| {
                std::env::var(variable)
                    .or_else(|_| std::env::var(variable.to_uppercase()))
                    .ok()
            })
            .filter(|value| !value.is_empty())
    };
    let authority = registry
        .ca_certificate
        .as_deref()
        .map(pki::pem::certificates)
        .transpose();
    let authority = authority.map_err(|error| format!("cannot read the CA certificate: {error}"))?;
    let config = ClientConfig {
        protocol: if registry.plain_http {
            ClientProtocol::Http
        } else {
            ClientProtocol::Https
        },
        extra_root_certificates: authority
            .into_iter()
            .flatten()
            .map(|data| Certificate {
                encoding: CertificateEncoding::Der,
                data,
            })
            .collect(),
        connect_timeout: Some(RESPONSE_TIMEOUT),
        read_timeout: Some(RESPONSE_TIMEOUT),
        user_agent: concat!("Millpond/", env!("CARGO_PKG_VERSION")),
        https_proxy: proxy("https_proxy"),
        http_proxy: proxy("http_proxy"),
        no_proxy: proxy("no_proxy"),
        ..ClientConfig::default()
    };
    Client::try_from(config)
        .map_err(|error| format!("the CA certificate or the host's proxy is invalid: {error}"))
}

/// One repository on one registry or mirror.
struct Repository {
    client: Client,
    reference: Reference,
    registry: String,
    login: RegistryAuth,
}

impl Repository {
    fn new(reference: Reference, registry: Registry, proxy: Option<&FallbackProxy>) -> Result<Self> {
        let untrusted = |cause| ContainerImageError::Untrusted {
            registry: registry.name.clone(),
            cause,
        };
        let client = client_for(&registry, proxy).map_err(untrusted)?;
        let login = match (registry.user, registry.password) {
            (Some(user), Some(password)) => RegistryAuth::Basic(user, password),
            _ => RegistryAuth::Anonymous,
        };
        Ok(Self {
            client,
            reference,
            registry: registry.name,
            login,
        })
    }

    async fn pull(
        &self,
        dir: &Path,
        scope: PullScope<'_>,
        on_progress: PullProgress<'_>,
    ) -> Result<ResolvedImage<PathBuf>> {
        self.log_in().await?;
        let (mut manifest, digest) = self.fetch_manifest(&self.reference).await?;
        for _ in 0..INDEX_DEPTH_MAX {
            if manifest.config.is_none() {
                let entry = self
                    .reference
                    .clone_with_digest(manifest.select_platform()?.to_string());
                manifest = self.fetch_manifest(&entry).await?.0;
            }
        }
        let config = manifest
            .config
            .ok_or(ContainerImageError::TooLarge("4 nested indexes"))?;
        check_document_size(config.size)?;
        let total = manifest
            .layers
            .iter()
            .map(|layer| layer.size)
            .fold(0, u64::saturating_add);
        if total > LAYER_BYTES_MAX {
            return Err(ContainerImageError::TooLarge("32 GiB of layers"));
        }
        let path = |blob: &Descriptor| dir.join(blob.digest.hex());
        self.fetch_blob(&config, &path(&config), &mut |_, _| Ok(()))
            .await?;
        let configuration = tokio::fs::read(path(&config)).await?;
        let image = ResolvedImage::new(digest, &configuration, manifest.layers.iter().map(path).collect())?;
        let needs_layers = match scope {
            PullScope::Configuration => false,
            PullScope::LayersUnless(known) => !known.contains(&image.digest.to_string()),
        };
        if !needs_layers {
            return Ok(image);
        }

        let mut finished = 0;
        for layer in &manifest.layers {
            self.fetch_blob(layer, &path(layer), &mut |done, _| {
                on_progress(finished + done, total)
            })
            .await?;
            finished += layer.size;
        }
        Ok(image)
    }

    /// The other requests would log in too, but report every failure to do so as a denial.
    async fn log_in(&self) -> Result<()> {
        let request = self
            .client
            .auth(&self.reference, &self.login, RegistryOperation::Pull);
        self.request(request).await.map(drop)
    }

    async fn fetch_manifest(&self, reference: &Reference) -> Result<(Manifest, Digest)> {
        // The client verifies the content against a digest in the reference.
        let (content, _) = self
            .request(
                self.client
                    .pull_manifest_raw(reference, &self.login, &MEDIA_TYPES),
            )
            .await?;
        Ok((parse(&content)?, Digest::of(&content)))
    }

    async fn fetch_blob(&self, blob: &Descriptor, path: &Path, on_progress: PullProgress<'_>) -> Result<()> {
        let mut file = tokio::fs::File::options()
            .read(true)
            .append(true)
            .create(true)
            .open(path)
            .await?;
        // A power cut can damage what an earlier attempt has left.
        let attempts = if file.metadata().await?.len() > 0 { 2 } else { 1 };
        for _ in 0..attempts {
            let received = self.complete_blob(blob, &mut file, on_progress).await;
            file.flush().await?;
            if received? == blob.digest {
                return Ok(());
            }
            file.set_len(0).await?;
        }
        Err(ContainerImageError::DigestMismatch(blob.digest.to_string()))
    }

    /// Appends the rest of a blob to a file, and returns the file's digest.
    async fn complete_blob(
        &self,
        blob: &Descriptor,
        file: &mut tokio::fs::File,
        on_progress: PullProgress<'_>,
    ) -> Result<Digest> {
        let (mut hasher, mut length, mut buffer) = (Sha256::new(), 0, Vec::with_capacity(1 << 20));
        while file.read_buf(&mut buffer).await? > 0 {
            hasher.update(&buffer);
            length += buffer.len() as u64;
            buffer.clear();
        }
        if length >= blob.size {
            return Ok(hasher.into());
        }
        // Only the digest is passed on: a descriptor's URLs could point anywhere.
        let digest = blob.digest.to_string();
        let request = || {
            self.client
                .pull_blob_stream_partial(&self.reference, digest.as_str(), length, None)
        };
        let response = match self.request(request()).await {
            // The token can expire during a long pull.
            Err(ContainerImageError::Denied(_)) => {
                self.log_in().await?;
                self.request(request()).await?
            }
            response => response?,
        };

        let mut body = match response {
            BlobResponse::Partial(body) => body,
            BlobResponse::Full(body) => {
                file.set_len(0).await?;
                (hasher, length) = (Sha256::new(), 0);
                body
            }
        };
        while length < blob.size {
            on_progress(length, blob.size)?;
            match body.next().await {
                Some(Ok(chunk)) => {
                    hasher.update(&chunk);
                    length += chunk.len() as u64;
                    file.write_all(&chunk).await?;
                }
                Some(Err(_)) => return Err(self.unreachable("the transfer was interrupted")),
                None => break,
            }
        }
        Ok(hasher.into())
    }

    async fn request<T>(&self, request: impl Future<Output = Result<T, OciDistributionError>>) -> Result<T> {
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, Box::pin(request)).await;
        response
            .map_err(|_| self.unreachable("timed out"))?
            .map_err(|error| self.classify(&error))
    }

    fn unreachable(&self, cause: &str) -> ContainerImageError {
        ContainerImageError::Unreachable {
            registry: self.registry.clone(),
            cause: printable(cause),
        }
    }

    fn classify(&self, error: &OciDistributionError) -> ContainerImageError {
        let registry = self.registry.clone();
        let status = match error {
            OciDistributionError::RequestError(error) => {
                return match RequestFailure::classify(error) {
                    // The library takes no verifier that could accept it, as `ServerTrust` does.
                    RequestFailure::Certificate(cause) if cause.contains("CaUsedAsEndEntity") => {
                        ContainerImageError::Untrusted {
                            registry,
                            cause: "its certificate is marked as an authority's, so create it again with \
                                    `-addext basicConstraints=critical,CA:FALSE`"
                                .to_owned(),
                        }
                    }
                    RequestFailure::Certificate(cause) => ContainerImageError::Untrusted { registry, cause },
                    // What rustls makes of a response in plain HTTP.
                    RequestFailure::Unreachable(cause) if cause.contains("InvalidContentType") => {
                        ContainerImageError::Untrusted {
                            registry,
                            cause: "it does not use TLS".to_owned(),
                        }
                    }
                    RequestFailure::Unreachable(cause) | RequestFailure::Interrupted(cause) => {
                        self.unreachable(&cause)
                    }
                    RequestFailure::InvalidUrl(cause) => ContainerImageError::malformed(cause),
                };
            }
            OciDistributionError::DigestError(_) => {
                return ContainerImageError::DigestMismatch("the manifest".to_owned());
            }
            OciDistributionError::ServerError { code, .. } => *code,
            OciDistributionError::AuthenticationFailure(body) => return token_error(registry, body),
            OciDistributionError::UnauthorizedError { .. } => 401,
            OciDistributionError::RegistryError { envelope, .. } => {
                match envelope.errors.first().map(|error| &error.code) {
                    Some(OciErrorCode::Toomanyrequests) => 429,
                    Some(OciErrorCode::Denied | OciErrorCode::Unauthorized) => 401,
                    Some(
                        OciErrorCode::ManifestUnknown | OciErrorCode::NameUnknown | OciErrorCode::NotFound,
                    ) => 404,
                    _ => 400,
                }
            }
            _ => 400,
        };
        match status {
            401 | 403 => ContainerImageError::Denied(registry),
            404 => ContainerImageError::NotFound(registry),
            429 => ContainerImageError::RateLimited(registry),
            500.. => self.unreachable(&format!("it responds with status {status}")),
            _ => ContainerImageError::malformed(error),
        }
    }
}

/// Interprets a failure of the token service by its body, because the client drops the status.
fn token_error(registry: String, body: &str) -> ContainerImageError {
    const DENIALS: [&str; 6] = [
        "unauthorized",
        "denied",
        "forbidden",
        "password",
        "credential",
        "name_unknown",
    ];

    let body = body.to_lowercase().replace(' ', "");
    if body.contains("toomany") {
        ContainerImageError::RateLimited(registry)
    } else if DENIALS.iter().any(|word| body.contains(word)) {
        ContainerImageError::Denied(registry)
    } else {
        ContainerImageError::NoToken(registry)
    }
}
