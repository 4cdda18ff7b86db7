//! A connection to one server of the directory, always over TLS, as the service account.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use api::{LdapSettings, Timestamp, UserRole};
use futures::FutureExt as _;
use http_client::ServerTrust;
use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, LdapError, Scope, SearchEntry, StdStream};
use tokio_util::task::AbortOnDropHandle;
use url::Url;
use uuid::Uuid;

use super::entry::Entry;
use super::fault::LdapFault;
use super::schema::{Account, ROOT_DSE_ATTRIBUTES, Schema, base_of, member_filter};
use super::start_tls::start_tls;
use crate::web_console::identity::highest_role;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const ANY_ENTRY: &str = "(objectClass=*)";
/// The result codes for a DN that is in another directory, does not exist, or is malformed.
const NO_SUCH_ENTRY: [u32; 3] = [10, 32, 34];

pub(super) struct Directory {
    connection: Connection,
    schema: Schema,
    base: String,
    /// The ID of each group that has a role.
    roles: Vec<(Vec<u8>, UserRole)>,
}

impl Directory {
    /// Connects to the first server that works, and logs why the ones before it do not.
    pub(super) async fn connect(settings: &LdapSettings) -> Option<Self> {
        for server in &settings.servers {
            match Box::pin(Self::open_with_roles(server, settings)).await {
                Ok(directory) => return Some(directory),
                Err(fault) => tracing::warn!(%server, %fault, "cannot use a server of the directory"),
            }
        }
        None
    }

    async fn open_with_roles(server: &str, settings: &LdapSettings) -> Result<Self, LdapFault> {
        let mut directory = Self::open(server, settings).await?;

        for (dn, role) in &settings.roles {
            // A group that was moved or deleted grants nothing, and must not lock out the others.
            if let Some(group) = directory.read_group(dn).await? {
                let ids = group.values(directory.schema.group_id_attribute());
                directory.roles.extend(ids.iter().map(|id| (id.clone(), *role)));
            } else {
                tracing::warn!(%dn, "a group that has a role is missing from the directory");
            }
        }
        Ok(directory)
    }

    /// Connects to one server. No group has a role yet.
    pub(super) async fn open(server: &str, settings: &LdapSettings) -> Result<Self, LdapFault> {
        let mut connection = Box::pin(Connection::open(server, settings.ca_certificate.as_deref())).await?;
        connection.bind(&settings.user, &settings.password).await?;

        let root_dse = connection.read("", ANY_ENTRY, ROOT_DSE_ATTRIBUTES).await?;
        let root_dse = root_dse.ok_or(LdapFault::NoNamingContext)?;
        Ok(Self {
            connection,
            schema: Schema::of(&root_dse),
            base: base_of(&root_dse, &settings.user).ok_or(LdapFault::NoNamingContext)?,
            roles: Vec::new(),
        })
    }

    /// Returns the DN of the group that an administrator has given by its DN or its name.
    pub(super) async fn resolve_group(&mut self, group: &str) -> Result<String, LdapFault> {
        let mut found = if group.contains('=') {
            Vec::from_iter(self.read_group(group).await?)
        } else {
            let filter = self.schema.group_name_filter(group);
            self.search(&filter, &["cn"]).await?
        };

        if found.len() > 1 {
            return Err(LdapFault::AmbiguousGroup(group.to_owned()));
        }
        let dn = found.pop().map(|entry| entry.dn);
        dn.ok_or_else(|| LdapFault::MissingGroup(group.to_owned()))
    }

    async fn read_group(&mut self, dn: &str) -> Result<Option<Entry>, LdapFault> {
        let attributes = [self.schema.group_id_attribute()];
        self.connection
            .read(dn, self.schema.group_filter(), &attributes)
            .await
    }

    pub(super) async fn find_by_name(&mut self, login: &str) -> Result<Option<Account>, LdapFault> {
        let filter = self.schema.name_filter(login, &self.base);
        self.find_account(&filter).await
    }

    pub(super) async fn find_by_id(&mut self, id: Uuid) -> Result<Option<Account>, LdapFault> {
        let filter = self.schema.id_filter(id);
        self.find_account(&filter).await
    }

    /// Finds none if several match.
    async fn find_account(&mut self, filter: &str) -> Result<Option<Account>, LdapFault> {
        let mut found = self.search(filter, self.schema.account_attributes()).await?;
        if found.len() > 1 {
            tracing::warn!(filter, "several accounts of the directory have the same name");
            return Ok(None);
        }
        Ok(found.pop().and_then(|entry| self.schema.account(entry)))
    }

    /// Returns the role that an account has now, or `None` if it is to have no access.
    pub(super) async fn role_of(
        &mut self,
        account: &Account,
        now: Timestamp,
    ) -> Result<Option<UserRole>, LdapFault> {
        if !self.schema.is_active(&account.entry, now) {
            tracing::info!(
                dn = account.entry.dn,
                "the account is disabled or has expired, or its state is hidden"
            );
            return Ok(None);
        }

        let groups = self.groups_of(account).await?;
        let granting = self.roles.iter().filter(|(group, _)| groups.contains(group));
        let role = highest_role(granting.map(|(_, role)| *role));
        if role.is_none() {
            tracing::info!(dn = account.entry.dn, "no group of the account has a role");
        }
        Ok(role)
    }

    /// Returns the IDs of an account's groups.
    async fn groups_of(&mut self, account: &Account) -> Result<Vec<Vec<u8>>, LdapFault> {
        let dn = &account.entry.dn;

        // The server computes this attribute, with the nested groups and the primary one, only for a single entry.
        if self.schema == Schema::ActiveDirectory {
            let entry = self.connection.read(dn, ANY_ENTRY, &["tokenGroups"]).await?;
            return Ok(entry
                .map(|entry| entry.values("tokenGroups").to_vec())
                .unwrap_or_default());
        }

        // A `posixGroup` lists names, so an account that takes on another's must not get its groups.
        let is_name_unique = self.find_by_name(&account.name).await?.is_some();
        let filter = member_filter(dn, is_name_unique.then_some(account.name.as_str()));

        let id = self.schema.group_id_attribute();
        let groups = self.search(&filter, &[id]).await?;
        Ok(groups
            .iter()
            .flat_map(|group| group.values(id))
            .cloned()
            .collect())
    }

    /// Returns whether `password` is the account's. It ends the connection, which is no longer the service account's.
    pub(super) async fn accepts(mut self, account: &Account, password: &str) -> Result<bool, LdapFault> {
        match self.connection.bind(&account.entry.dn, password).await {
            Ok(()) => Ok(true),
            Err(LdapFault::Login(cause)) => {
                tracing::info!(dn = account.entry.dn, cause, "the directory refuses a password");
                Ok(false)
            }
            Err(fault) => Err(fault),
        }
    }

    async fn search(&mut self, filter: &str, attributes: &[&str]) -> Result<Vec<Entry>, LdapFault> {
        self.connection
            .search(&self.base, Scope::Subtree, filter, attributes)
            .await
    }
}

struct Connection {
    ldap: Ldap,
    _driver: AbortOnDropHandle<Result<(), LdapError>>,
}

impl Connection {
    async fn open(server: &str, ca_certificate: Option<&str>) -> Result<Self, LdapFault> {
        let tls = ServerTrust::with_host_roots(ca_certificate).and_then(ServerTrust::into_client_config);
        let tls = tls.map_err(|error| LdapFault::Certificate(error.to_string()))?;

        let mut settings = LdapConnSettings::new().set_config(Arc::new(tls));

        let mut url = Url::parse(server).map_err(LdapError::from)?;
        if url.scheme() == "ldap" {
            let stream = guarded(start_tls(&url)).await?;
            settings = settings.set_std_stream(StdStream::Tcp(stream));
            let _is_allowed = url.set_scheme("ldaps");
        }

        let (driver, ldap) = guarded(LdapConnAsync::from_url_with_settings(settings, &url)).await?;
        Ok(Self {
            ldap,
            _driver: AbortOnDropHandle::new(tokio::spawn(driver.drive())),
        })
    }

    async fn bind(&mut self, name: &str, password: &str) -> Result<(), LdapFault> {
        // Without a password, a bind is anonymous, and succeeds under any name (RFC 4513, 5.1.2). A server that is
        // written in C may take a NUL for the end.
        if password.is_empty() || password.contains('\0') {
            return Err(LdapFault::Login("the password is empty or has a NUL".to_owned()));
        }

        let result = guarded(self.ldap.simple_bind(name, password)).await?;
        match result.rc {
            0 => Ok(()),
            _ => Err(LdapFault::Login(result.to_string())),
        }
    }

    /// Returns the entry that has this DN, if it matches the filter.
    async fn read(
        &mut self,
        dn: &str,
        filter: &str,
        attributes: &[&str],
    ) -> Result<Option<Entry>, LdapFault> {
        Ok(self.search(dn, Scope::Base, filter, attributes).await?.pop())
    }

    /// Follows no referrals, which would send the service account's password to other servers.
    async fn search(
        &mut self,
        base: &str,
        scope: Scope,
        filter: &str,
        attributes: &[&str],
    ) -> Result<Vec<Entry>, LdapFault> {
        let attributes: Vec<String> = attributes.iter().copied().map(str::to_owned).collect();
        guarded(async {
            let found = self.ldap.search(base, scope, filter, attributes).await?;
            if scope == Scope::Base && NO_SUCH_ENTRY.contains(&found.1.rc) {
                return Ok::<_, LdapError>(Vec::new());
            }

            let (entries, _) = found.success()?;
            Ok(entries
                .into_iter()
                .map(SearchEntry::construct)
                .map(Entry::from)
                .collect())
        })
        .await
    }
}

/// Runs a request with a deadline. The library panics at a malformed response, which must fail only this request.
async fn guarded<T, E: Into<LdapFault>>(request: impl Future<Output = Result<T, E>>) -> Result<T, LdapFault> {
    let request = AssertUnwindSafe(Box::pin(request)).catch_unwind();
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(result)) => result.map_err(Into::into),
        Ok(Err(_)) => Err(LdapFault::Malformed),
        Err(_) => Err(LdapFault::Unreachable("it does not answer".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// Returns the fault, and what a server receives after it has answered the request for STARTTLS with `response`.
    async fn open_against(response: &[u8]) -> (LdapFault, Vec<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("ldap://{}", listener.local_addr().unwrap());
        let serve = async {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut header = [0; 2];
            client.read_exact(&mut header).await.unwrap();
            client
                .read_exact(&mut vec![0; usize::from(header[1])])
                .await
                .unwrap();
            let _may_be_cut_off = client.write_all(response).await;

            let mut rest = Vec::new();
            let _may_be_reset = client.read_to_end(&mut rest).await;
            rest
        };

        let settings = LdapSettings {
            user: "cn=reader".to_owned(),
            password: "secret".to_owned(),
            ..LdapSettings::default()
        };
        let (opened, rest) = tokio::join!(Box::pin(Directory::open(&server, &settings)), serve);
        (opened.err().unwrap(), rest)
    }

    #[tokio::test]
    async fn server_that_declines_starttls_gets_no_password() {
        let protocol_error = [0x30, 12, 2, 1, 1, 0x78, 7, 10, 1, 2, 4, 0, 4, 0];
        let (fault, rest) = open_against(&protocol_error).await;
        assert!(matches!(fault, LdapFault::Refused(_)), "{fault}");
        assert!(rest.is_empty());
    }

    #[tokio::test]
    async fn deeply_nested_response_to_starttls_is_an_error() {
        // As deep as the limit allows, and far beyond it.
        for depth in [120_u32, 100_000] {
            let header = |below: u32| {
                let [_, high, middle, low] = (below * if depth < 1_000 { 4 } else { 5 }).to_be_bytes();
                if depth < 1_000 {
                    vec![0x30, 0x82, middle, low]
                } else {
                    vec![0x30, 0x83, high, middle, low]
                }
            };
            let nested: Vec<u8> = (0..depth).rev().flat_map(header).collect();

            let (fault, _) = open_against(&nested).await;
            assert!(matches!(fault, LdapFault::Malformed), "{fault}");
        }
    }

    #[tokio::test]
    async fn malformed_response_is_an_error() {
        let without_result_code = [0x30, 5, 2, 1, 1, 0x78, 0];
        let (fault, _) = open_against(&without_result_code).await;
        assert!(matches!(fault, LdapFault::Malformed), "{fault}");
    }
}
