//! SSH user authentication: tries public keys from identity files and ssh-agent, then password and
//! keyboard-interactive.
//!
//! Source: RFC 4252 (methods, partial success), RFC 8332 (RSA with SHA-2).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::client::error_text::format_chain;
use russh::client::{AuthResult, Handle};
use russh::keys::agent::AgentIdentity;
use russh::keys::agent::client::AgentClient;
use russh::keys::{Certificate, HashAlg, PrivateKey, PrivateKeyWithHashAlg, PublicKey};
use russh::{MethodKind, MethodSet};
use tracing::debug;
use zeroize::Zeroizing;

use super::credentials::PromptActivity;
use super::handler::{CloseSignal, ConnectionHandler, sanitize};
use super::keys::{self, KeyMaterial};
use super::route::{Hop, IdentityFile};
use super::signers::{CertificateSigner, ProbeOutcome, ProbeSigner, SshAgent};
use super::{CloseReason, SshError, SshOptions};

/// OpenSSH's `MaxAuthTries` defaults to 6, so five keys leave one attempt for a supplied password.
const KEYS_BEFORE_PASSWORD_MAX: usize = 5;
/// Maximum number of authentication factors that a server may require.
const FACTORS_MAX: usize = 3;
/// Time limit for ssh-agent to list its keys. Signing may wait for the user, so only the overall
/// authentication timeout applies to it.
const AGENT_LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// Authenticates to a hop. The caller applies the timeout.
///
/// # Errors
/// Returns [`SshError::PassphraseNeeded`] if the server would accept a key that is still encrypted,
/// [`SshError::AuthenticationFailed`] if all methods are exhausted, or a connection error.
pub(super) async fn authenticate(
    handle: &mut Handle<ConnectionHandler>,
    hop: &Hop,
    options: &SshOptions,
    close_signal: &CloseSignal,
    prompt_activity: &PromptActivity,
) -> Result<(), SshError> {
    let mut authenticator = Authenticator {
        prompt_activity,
        handle,
        hop,
        options,
        close_signal,
        password: options.secrets.get(&hop.login_id()).cloned(),
        methods: MethodSet::empty(),
        certificates: Vec::new(),
        offered: Vec::new(),
        tried: Vec::new(),
        skipped: Vec::new(),
        encrypted_key: None,
        password_rejected: false,
        prompter_needed: false,
        partial_success: false,
    };
    if authenticator.run().await? {
        Ok(())
    } else {
        Err(authenticator.auth_error())
    }
}

/// State of user authentication on one connection.
pub(super) struct Authenticator<'a> {
    pub(super) prompt_activity: &'a PromptActivity,
    pub(super) handle: &'a mut Handle<ConnectionHandler>,
    pub(super) hop: &'a Hop,
    pub(super) options: &'a SshOptions,
    close_signal: &'a CloseSignal,
    /// The password supplied for this login, if any.
    pub(super) password: Option<Zeroizing<String>>,
    /// The methods that can continue, according to the server.
    methods: MethodSet,
    certificates: Vec<Certificate>,
    /// Wire encodings of the keys and certificates already offered.
    offered: Vec<Vec<u8>>,
    pub(super) tried: Vec<String>,
    /// Credentials that could not be tried, each with the reason and the remedy.
    skipped: Vec<String>,
    /// An encrypted key that the server would accept, and whether the supplied passphrase was wrong.
    encrypted_key: Option<(std::path::PathBuf, bool)>,
    pub(super) password_rejected: bool,
    pub(super) prompter_needed: bool,
    pub(super) partial_success: bool,
}

impl Authenticator<'_> {
    async fn run(&mut self) -> Result<bool, SshError> {
        let none = self.handle.authenticate_none(self.hop.user.clone()).await;
        if self.record_result(none)? {
            return Ok(true);
        }
        for _ in 0..FACTORS_MAX {
            self.partial_success = false;
            if self.try_public_keys().await? || self.try_password_and_interactive().await? {
                return Ok(true);
            }
            if !self.partial_success {
                break;
            }
        }
        Ok(false)
    }

    pub(super) fn server_allows(&self, method: MethodKind) -> bool {
        self.methods.contains(&method)
    }

    /// Records the server's reply to an attempt. Returns whether authentication is complete.
    pub(super) fn record_result(
        &mut self,
        result: Result<AuthResult, russh::Error>,
    ) -> Result<bool, SshError> {
        match result {
            Ok(AuthResult::Success) => Ok(true),
            // A disconnect during authentication looks like a failure with no remaining methods.
            _ if self.handle.is_closed() => Err(self.disconnect_error()),
            Ok(AuthResult::Failure {
                remaining_methods,
                partial_success,
            }) => {
                self.methods = remaining_methods;
                self.partial_success |= partial_success;
                Ok(false)
            }
            Err(err) => Err(SshError::Protocol {
                address: self.hop.address(),
                err,
            }),
        }
    }

    async fn try_public_keys(&mut self) -> Result<bool, SshError> {
        if !self.server_allows(MethodKind::PublicKey) {
            return Ok(false);
        }
        let mut paths = self.hop.certificates.clone();
        if paths.is_empty() {
            paths.extend(
                self.hop
                    .identity_files
                    .iter()
                    .map(|key| keys::certificate_path(&key.path)),
            );
        }
        self.certificates = keys::load_certificates(paths).await?;
        let mut agent = self.connect_agent().await;
        let identities = match &mut agent {
            Some(agent) => list_identities(agent).await,
            None => Vec::new(),
        };
        for file in &self.hop.identity_files {
            if self.try_identity_file(file, &mut agent, &identities).await? {
                return Ok(true);
            }
        }
        if let Some(agent) = agent.as_mut().filter(|_| !self.hop.identities_only) {
            for identity in &identities {
                if self.try_agent_identity(agent, identity).await? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns whether the key or certificate may be offered now, and if so records the attempt.
    fn record_offer(&mut self, bytes: Result<Vec<u8>, russh::keys::ssh_key::Error>, name: &str) -> bool {
        let Ok(bytes) = bytes else { return false };
        if self.offered.contains(&bytes) || !self.server_allows(MethodKind::PublicKey) {
            return false;
        }
        if self.password.is_some() && self.offered.len() >= KEYS_BEFORE_PASSWORD_MAX {
            self.skipped.push(format!(
                "{name} (servers limit authentication attempts and one is reserved for the password; set IdentityFile to the correct key)"
            ));
            return false;
        }
        self.offered.push(bytes);
        self.tried.push(name.to_owned());
        true
    }

    async fn try_identity_file(
        &mut self,
        file: &IdentityFile,
        agent: &mut Option<SshAgent>,
        identities: &[AgentIdentity],
    ) -> Result<bool, SshError> {
        let material = match keys::load(&file.path, &self.options.secrets).await {
            Ok(Some(material)) => material,
            Ok(None) if file.required => {
                return Err(SshError::ReadFile {
                    path: file.path.clone(),
                    err: std::io::ErrorKind::NotFound.into(),
                });
            }
            Ok(None) => return Ok(false),
            Err(err) if file.required => return Err(err),
            Err(err) => {
                self.skipped.push(format_chain(&err));
                return Ok(false);
            }
        };
        let name = format!("key {}", file.path.display());
        let in_agent = material.public_key().and_then(|public| {
            identities.iter().find(|identity| {
                matches!(identity, AgentIdentity::PublicKey { key, .. } if key.key_data() == public.key_data())
            })
        });
        match (material, in_agent, agent) {
            (KeyMaterial::Decrypted(key), _, _) => self.try_private_key(key, &name).await,
            (_, Some(identity), Some(agent)) => self.try_agent_identity(agent, identity).await,
            (
                KeyMaterial::Encrypted {
                    public,
                    wrong_passphrase,
                },
                _,
                _,
            ) => {
                self.probe_encrypted_key(public.as_ref(), &name, &file.path, wrong_passphrase)
                    .await
            }
            (KeyMaterial::PublicOnly(public), _, _) => {
                let reason = if keys::is_security_key(&public) {
                    format!(
                        "security keys are only supported through ssh-agent: run ssh-add {}",
                        file.path.display()
                    )
                } else {
                    "no ssh-agent with the private key is reachable".to_owned()
                };
                self.skipped.push(format!("{name} ({reason})"));
                Ok(false)
            }
        }
    }

    /// Tries each certificate issued for a key. Certificates are offered before the plain key.
    async fn try_certificates(
        &mut self,
        public: &PublicKey,
        name: &str,
        mut signer: CertificateSigner<'_>,
    ) -> Result<bool, SshError> {
        let matches_key = |certificate: &&Certificate| certificate.public_key() == public.key_data();
        let certificates: Vec<Certificate> = self.certificates.iter().filter(matches_key).cloned().collect();
        for certificate in certificates {
            if !self.record_offer(certificate.to_bytes(), &format!("{name} with its certificate")) {
                continue;
            }
            let hash = self.rsa_hash(public).await;
            let user = self.hop.user.clone();
            let result = self
                .handle
                .authenticate_certificate_with(user, certificate, hash, &mut signer)
                .await;
            if self.record_signer_result(result)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn try_private_key(&mut self, key: Box<PrivateKey>, name: &str) -> Result<bool, SshError> {
        if self
            .try_certificates(key.public_key(), name, CertificateSigner::File(&key))
            .await?
        {
            return Ok(true);
        }
        if !self.record_offer(key.public_key().to_bytes(), name) {
            return Ok(false);
        }
        let hash = self.rsa_hash(key.public_key()).await;
        let key = PrivateKeyWithHashAlg::new(Arc::new(*key), hash);
        let result = self
            .handle
            .authenticate_publickey(self.hop.user.clone(), key)
            .await;
        self.record_result(result)
    }

    async fn try_agent_identity(
        &mut self,
        agent: &mut SshAgent,
        identity: &AgentIdentity,
    ) -> Result<bool, SshError> {
        let user = self.hop.user.clone();
        let result = match identity {
            AgentIdentity::PublicKey { key, comment } => {
                let name = format!("ssh-agent {}", sanitize(comment));
                let signer = CertificateSigner::SshAgent(agent, identity);
                if self.try_certificates(key, &name, signer).await? {
                    return Ok(true);
                }
                if !self.record_offer(key.to_bytes(), &name) {
                    return Ok(false);
                }
                let hash = self.rsa_hash(key).await;
                self.handle
                    .authenticate_publickey_with(user, key.clone(), hash, agent)
                    .await
            }
            AgentIdentity::Certificate { certificate, comment } => {
                let name = format!("ssh-agent {} with its certificate", sanitize(comment));
                if !self.record_offer(certificate.to_bytes(), &name) {
                    return Ok(false);
                }
                let hash = self.rsa_hash(&certificate.public_key().clone().into()).await;
                self.handle
                    .authenticate_certificate_with(user, certificate.clone(), hash, agent)
                    .await
            }
        };
        self.record_signer_result(result)
    }

    /// Records the result of an attempt that used an external signer. Returns whether authentication is
    /// complete.
    fn record_signer_result(
        &mut self,
        result: Result<AuthResult, russh::AgentAuthError>,
    ) -> Result<bool, SshError> {
        match result {
            Ok(result) => self.record_result(Ok(result)),
            Err(_) if self.handle.is_closed() => Err(self.disconnect_error()),
            Err(err) => {
                if let Some(name) = self.tried.pop() {
                    self.skipped.push(format!(
                        "{name} (accepted by the server, but ssh-agent failed to sign: {err})"
                    ));
                }
                Ok(false)
            }
        }
    }

    /// Checks whether the server would accept an encrypted key, so that the user is only asked for a
    /// passphrase that will help.
    async fn probe_encrypted_key(
        &mut self,
        public: Option<&PublicKey>,
        name: &str,
        path: &Path,
        wrong_passphrase: bool,
    ) -> Result<bool, SshError> {
        let acceptable = match public {
            Some(key) if self.record_offer(key.to_bytes(), name) => {
                let hash = self.rsa_hash(key).await;
                let result = self
                    .handle
                    .authenticate_publickey_with(self.hop.user.clone(), key.clone(), hash, &mut ProbeSigner)
                    .await;
                match result {
                    Err(ProbeOutcome::KeyAccepted) => true,
                    Err(ProbeOutcome::Closed) => return Err(self.disconnect_error()),
                    Ok(result) => {
                        self.record_result(Ok(result))?;
                        false
                    }
                }
            }
            Some(_) => false,
            // The file's format encrypts the public key too.
            None => self.server_allows(MethodKind::PublicKey),
        };
        if acceptable && self.encrypted_key.is_none() {
            self.encrypted_key = Some((path.to_owned(), wrong_passphrase));
        }
        Ok(false)
    }

    /// Returns the signature hash for an RSA key (never SHA-1), or `None` for other key types.
    async fn rsa_hash(&self, key: &PublicKey) -> Option<HashAlg> {
        if !key.algorithm().is_rsa() {
            return None;
        }
        let advertised = self.handle.best_supported_rsa_hash().await;
        // A server that does not advertise its algorithms may still accept SHA-512.
        Some(advertised.ok().flatten().flatten().unwrap_or(HashAlg::Sha512))
    }

    async fn connect_agent(&self) -> Option<SshAgent> {
        if !self.server_allows(MethodKind::PublicKey) {
            return None;
        }
        let socket = self.hop.agent_socket.as_ref()?;
        match tokio::time::timeout(AGENT_LIST_TIMEOUT, open_agent(socket)).await {
            Ok(Ok(mut agent)) => {
                // ssh-agent lists destination-constrained keys only after session binding. Versions without
                // such keys reject the request, which is harmless.
                if let Some(binding) = self.handle.agent_session_binding() {
                    let bound = agent.bind_session(binding, false);
                    let _ = tokio::time::timeout(AGENT_LIST_TIMEOUT, bound).await;
                }
                Some(agent)
            }
            Ok(Err(err)) => {
                debug!(%err, socket = %socket.display(), "cannot connect to ssh-agent");
                None
            }
            Err(_) => None,
        }
    }

    /// Returns the error for a disconnect during authentication. If the server gave a reason, it is usually
    /// too many attempts.
    fn disconnect_error(&mut self) -> SshError {
        let reason = self.close_signal.borrow().clone();
        match reason {
            Some(CloseReason::Remote(message)) => {
                self.tried.push(format!("then the server hung up ({message})"));
                if self.offered.len() > 1 {
                    self.skipped.push(
                        "remaining keys (set IdentityFile to the correct key, and IdentitiesOnly yes)".into(),
                    );
                }
                self.auth_error()
            }
            Some(reason) => SshError::Closed {
                address: self.hop.address(),
                reason,
            },
            None => SshError::Closed {
                address: self.hop.address(),
                reason: CloseReason::Broken("the server disconnected during authentication".into()),
            },
        }
    }

    pub(super) fn auth_error(&mut self) -> SshError {
        if let Some((path, wrong_passphrase)) = self.encrypted_key.take()
            && !self.password_rejected
        {
            return SshError::PassphraseNeeded {
                path,
                refused: wrong_passphrase,
            };
        }
        SshError::AuthenticationFailed {
            address: self.hop.address(),
            user: self.hop.user.clone(),
            tried: std::mem::take(&mut self.tried),
            left: std::mem::take(&mut self.skipped),
            password_possible: !self.prompter_needed
                && (self.server_allows(MethodKind::Password)
                    || self.server_allows(MethodKind::KeyboardInteractive)),
            password_refused: self.password_rejected,
            person_needed: self.prompter_needed,
        }
    }
}

#[cfg(unix)]
pub(super) async fn open_agent(socket: &Path) -> Result<SshAgent, russh::keys::Error> {
    AgentClient::connect_uds(socket).await.map(AgentClient::dynamic)
}

#[cfg(windows)]
pub(super) async fn open_agent(socket: &Path) -> Result<SshAgent, russh::keys::Error> {
    AgentClient::connect_named_pipe(socket)
        .await
        .map(AgentClient::dynamic)
}

/// Lists the identities in ssh-agent. Returns none on error or timeout.
pub(super) async fn list_identities(agent: &mut SshAgent) -> Vec<AgentIdentity> {
    match tokio::time::timeout(AGENT_LIST_TIMEOUT, agent.request_identities()).await {
        Ok(Ok(identities)) => identities,
        Ok(Err(err)) => {
            debug!(%err, "cannot list ssh-agent identities");
            Vec::new()
        }
        Err(_) => Vec::new(),
    }
}
