//! The pool's notification settings with their secrets, as they are stored in pool records, and their validation.

use std::cmp::Reverse;

use api::{
    ApiError, ErrorCode, MailEncryption, MailOauth2, MailServer, NOTIFICATION_TARGETS_MAX,
    NotificationSettings, NotificationSeverity, NotificationTarget, PoolNotificationTarget, PoolRecord,
    SetPoolNotificationTarget,
};
use serde_json::{Value, json};
use url::{Host, Url};
use uuid::Uuid;

use super::default_target::{default_target, is_default};
use super::keys::{GENERATION_KEY, HEARTBEAT_KEY, MAIL_SERVER_KEY, TARGETS_PREFIX, target_key};
use super::target::{DeliveryTarget, redact};
use crate::cluster::records::RecordStore;

/// The new values of pool records, by key. A `null` deletes one.
pub(super) type RecordEdits = Vec<(String, Value)>;

/// Where and how notifications are sent. Has secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeliverySettings {
    /// The default targets come first, beginning with the newest.
    pub(super) targets: Vec<PoolNotificationTarget>,
    pub(super) generation: u32,
    pub(super) mail_server: Option<MailServer>,
    pub(super) heartbeat_url: Option<String>,
}

impl DeliverySettings {
    pub(super) fn load(records: &RecordStore) -> Self {
        let parse = |record: &PoolRecord| Some((record.version, record.parse()?));
        let mut targets: Vec<_> = records.list(TARGETS_PREFIX).iter().filter_map(parse).collect();
        targets.sort_by_cached_key(|(version, target)| Reverse(is_default(target).then_some(*version)));

        Self {
            targets: targets.into_iter().map(|(_, target)| target).collect(),
            generation: records.get(GENERATION_KEY).unwrap_or_default(),
            mail_server: records.get(MAIL_SERVER_KEY),
            heartbeat_url: records.get(HEARTBEAT_KEY),
        }
    }

    pub fn has_targets(&self) -> bool {
        !self.targets.is_empty()
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.has_targets() || self.mail_server.is_some() || self.heartbeat_url.is_some()
    }

    /// Returns the newest default target, with its full address.
    pub fn default_target(&self) -> NotificationTarget {
        NotificationTarget {
            target: self.defaults().next().map(|target| target.address.clone()),
            generation: self.generation,
        }
    }

    fn defaults(&self) -> impl Iterator<Item = &PoolNotificationTarget> {
        self.targets.iter().filter(|target| is_default(target))
    }

    /// Returns the target that a client names by `id`. The nil UUID stands for the default target only if there is just
    /// one, because a repeated deletion would otherwise remove the next.
    fn find(&self, id: Uuid) -> Option<&PoolNotificationTarget> {
        if id.is_nil() {
            return self.defaults().next().filter(|_| self.defaults().count() == 1);
        }
        self.targets.iter().find(|target| target.id == id)
    }

    /// Returns each address once, with the least severity that it gets.
    pub(super) fn recipients(&self) -> Vec<(String, NotificationSeverity)> {
        let mut recipients: Vec<_> = self
            .targets
            .iter()
            .map(|target| {
                // Too many notifications are better than too few.
                let severity = match target.min_severity {
                    NotificationSeverity::Unknown => NotificationSeverity::Info,
                    known => known,
                };
                (target.address.clone(), severity)
            })
            .collect();

        recipients.sort();
        recipients.dedup_by(|later, earlier| later.0 == earlier.0);
        recipients
    }

    /// Returns the settings without their secrets.
    pub fn redacted(mut self) -> NotificationSettings {
        let default_id = self.find(Uuid::nil()).map(|target| target.id);
        for target in &mut self.targets {
            if Some(target.id) == default_id {
                target.id = Uuid::nil();
            }
            target.address = redact(&target.address);
        }

        if let Some(server) = &mut self.mail_server {
            server.password.clear();
            if let Some(oauth2) = &mut server.oauth2 {
                oauth2.client_secret.clear();
                oauth2.refresh_token.iter_mut().for_each(String::clear);
            }
        }

        NotificationSettings {
            targets: self.targets,
            mail_server: self.mail_server,
            heartbeat_url: self.heartbeat_url.as_deref().map(redact),
        }
    }

    /// Describes how `after` differs, in phrases whose subject is the user who has made the change.
    pub fn describe_changes(&self, after: &Self) -> Vec<String> {
        let mut changes = Vec::new();
        let (former, current) = (self.recipients(), after.recipients());

        for (address, severity) in &former {
            let name = redact(address);
            match current.iter().find(|(other, _)| other == address) {
                None => changes.push(format!("removed the notification target {name}")),
                Some((_, now)) if now > severity => {
                    changes.push(format!(
                        "limited the notification target {name} to more severe problems"
                    ));
                }
                Some(_) => {}
            }
        }

        let added = current
            .iter()
            .filter(|(address, _)| former.iter().all(|(other, _)| other != address));
        changes
            .extend(added.map(|(address, _)| format!("added the notification target {}", redact(address))));

        if self.mail_server != after.mail_server {
            changes.push(match &after.mail_server {
                Some(server) => format!("changed the mail server's settings; it is {}", server.host),
                None => "removed the mail server".to_owned(),
            });
        }

        if self.heartbeat_url.is_some() && self.heartbeat_url != after.heartbeat_url {
            changes.push(match &after.heartbeat_url {
                Some(url) => format!("changed the heartbeat URL to {}", redact(url)),
                None => "removed the heartbeat URL".to_owned(),
            });
        }
        changes
    }

    /// Returns the edits that add a target, or change the one with this ID.
    pub(super) fn edit_target(
        &self,
        id: Uuid,
        request: SetPoolNotificationTarget,
    ) -> Result<RecordEdits, ApiError> {
        if request.min_severity == NotificationSeverity::Unknown {
            return Err(invalid(
                "min_severity",
                "the severity must be info, warning or critical",
            ));
        }

        let stored = self.find(id);
        if stored.is_none() {
            self.check_new_target(id)?;
        }
        let address = match (request.address, stored) {
            (None, Some(stored)) => stored.address.clone(),
            (given, _) => self.parse_unused_address(&given.unwrap_or_default(), stored)?,
        };

        // A default target stays one, and its ID follows its address.
        let id = match stored {
            Some(stored) if is_default(stored) => default_target(&address).id,
            _ => id,
        };
        let target = PoolNotificationTarget {
            id,
            address,
            min_severity: request.min_severity,
        };
        Ok(self.replace(stored, Some(&target), self.generation.saturating_add(1)))
    }

    /// Returns the edits that remove the target with this ID, if there is one.
    pub(super) fn remove_target(&self, id: Uuid) -> RecordEdits {
        self.replace(self.find(id), None, self.generation.saturating_add(1))
    }

    /// Returns the edits that replace every default target by the requested one, or by none.
    pub(super) fn edit_default_target(&self, request: &NotificationTarget) -> Result<RecordEdits, ApiError> {
        let address = request.target.as_deref().map(str::trim);
        let address = address.filter(|address| !address.is_empty());
        if let Some(address) = address {
            parse_address("target", address)?;
        }

        let current = self.default_target();
        if (address, request.generation) == (current.target.as_deref(), current.generation) {
            return Ok(Vec::new());
        }
        if request.generation <= current.generation {
            let message = format!(
                "the notification target was changed concurrently: the pool has generation {}, but the request has {}",
                current.generation, request.generation
            );
            return Err(ApiError::new(ErrorCode::StaleGeneration, message)
                .with("held", current.generation)
                .with("given", request.generation));
        }

        // The generation is stored even if no target changes.
        let mut edits = self.replace(
            self.defaults(),
            address.map(default_target).as_ref(),
            request.generation,
        );
        if edits.is_empty() {
            edits.push((GENERATION_KEY.to_owned(), json!(request.generation)));
        }
        Ok(edits)
    }

    /// Returns the edits that put `new` in the place of `old`, and that store `generation` if one is a default target.
    fn replace<'a>(
        &self,
        old: impl IntoIterator<Item = &'a PoolNotificationTarget>,
        new: Option<&PoolNotificationTarget>,
        generation: u32,
    ) -> RecordEdits {
        let mut removed: Vec<_> = old.into_iter().collect();
        removed.retain(|old| new.is_none_or(|new| new.id != old.id));
        let written = new.filter(|new| !self.targets.contains(new));

        let deletions = removed.iter().map(|old| (target_key(old.id), Value::Null));
        let mut edits: RecordEdits = deletions.collect();
        edits.extend(written.map(|new| (target_key(new.id), json!(new))));

        if written.is_some_and(is_default) || removed.into_iter().any(is_default) {
            edits.push((GENERATION_KEY.to_owned(), json!(generation)));
        }
        edits
    }

    fn check_new_target(&self, id: Uuid) -> Result<(), ApiError> {
        if id.is_nil() {
            return Err(invalid(
                "id",
                "the nil UUID stands for the default target; choose another ID",
            ));
        }
        if self.targets.len() - self.defaults().count() >= NOTIFICATION_TARGETS_MAX {
            let message = format!(
                "a pool has at most {NOTIFICATION_TARGETS_MAX} notification targets; remove one first"
            );
            return Err(invalid("targets", &message));
        }
        Ok(())
    }

    /// Returns the canonical form of an address that no target has, except the `edited` one.
    fn parse_unused_address(
        &self,
        text: &str,
        edited: Option<&PoolNotificationTarget>,
    ) -> Result<String, ApiError> {
        let address = parse_address("address", text)?;

        let mut others = self.targets.iter().filter(|other| Some(*other) != edited);
        if others.any(|other| other.address == address) {
            return Err(invalid(
                "address",
                "the pool already sends notifications to this address",
            ));
        }
        Ok(address)
    }

    /// Validates a mail server, and fills in the secrets that the request has left empty.
    pub(super) fn edit_mail_server(&self, mut server: MailServer) -> Result<MailServer, ApiError> {
        for text in [&mut server.host, &mut server.sender, &mut server.username] {
            *text = text.trim().to_owned();
        }
        // Google displays an app password in groups of four letters.
        if server.host.eq_ignore_ascii_case("smtp.gmail.com") {
            server.password.retain(|letter| !letter.is_whitespace());
        }

        if let Some(stored) = &self.mail_server {
            keep_secrets(&mut server, stored);
        }
        check_connection(&server)?;
        check_authentication(&server)?;
        Ok(server)
    }
}

fn parse_address(field: &str, text: &str) -> Result<String, ApiError> {
    DeliveryTarget::parse(text)
        .map(DeliveryTarget::into_address)
        .map_err(|error| invalid(field, &format!("invalid notification target: {error}")))
}

/// Parses a URL that the pool may send requests to.
pub(super) fn parse_url(field: &str, text: &str) -> Result<Url, ApiError> {
    match DeliveryTarget::parse(text) {
        Ok(DeliveryTarget::Webhook(url)) => Ok(url),
        _ => Err(invalid(
            field,
            "expected a URL that starts with https://, or with http:// on the local network",
        )),
    }
}

/// A secret is kept only for the server that already gets it. Otherwise an edit could send it anywhere.
fn keep_secrets(server: &mut MailServer, stored: &MailServer) {
    let is_same_server = server.host == stored.host && server.ca_certificate == stored.ca_certificate;
    if !is_same_server || server.username.is_empty() {
        return;
    }

    let keep = |secret: &mut String, stored: &String| {
        if secret.is_empty() {
            secret.clone_from(stored);
        }
    };
    match (&mut server.oauth2, &stored.oauth2) {
        (None, None) => keep(&mut server.password, &stored.password),
        (Some(oauth2), Some(stored)) if oauth2.token_url == stored.token_url => {
            keep(&mut oauth2.client_secret, &stored.client_secret);
            if let (Some(token), Some(stored)) = (&mut oauth2.refresh_token, &stored.refresh_token) {
                keep(token, stored);
            }
        }
        _ => {}
    }
}

fn check_connection(server: &MailServer) -> Result<(), ApiError> {
    let is_address = server.host.parse::<std::net::IpAddr>().is_ok();
    if !is_address && !matches!(Host::parse(&server.host), Ok(Host::Domain(name)) if name.is_ascii()) {
        return Err(invalid(
            "host",
            "the mail server must be a name such as smtp.example.org or an IP address, without a port",
        ));
    }
    if server.port == 0 {
        return Err(invalid("port", "the port must be between 1 and 65535"));
    }
    if server.encryption == MailEncryption::Unknown {
        return Err(invalid(
            "encryption",
            "the encryption must be starttls, tls or none",
        ));
    }
    if server.sender.parse::<lettre::Address>().is_err() {
        return Err(invalid("sender", "the sender must be an email address"));
    }

    if let Some(Err(error)) = server.ca_certificate.as_deref().map(pki::pem::certificates) {
        return Err(invalid(
            "ca_certificate",
            &format!("cannot read the CA certificate: {error}"),
        ));
    }
    Ok(())
}

fn check_authentication(server: &MailServer) -> Result<(), ApiError> {
    let has_secret = !server.password.is_empty() || server.oauth2.is_some();
    if server.username.is_empty() {
        return if has_secret {
            Err(invalid("username", "authentication needs a username"))
        } else {
            Ok(())
        };
    }
    if server.encryption == MailEncryption::None {
        return Err(invalid(
            "encryption",
            "credentials are sent only with STARTTLS or TLS",
        ));
    }

    match &server.oauth2 {
        Some(_) if !server.password.is_empty() => {
            Err(invalid("password", "give either a password or OAuth 2 settings"))
        }
        Some(oauth2) => check_oauth2(oauth2),
        None if server.password.is_empty() => {
            Err(invalid("password", "enter the password for this mail server"))
        }
        None => Ok(()),
    }
}

fn check_oauth2(oauth2: &MailOauth2) -> Result<(), ApiError> {
    parse_url("oauth2.token_url", &oauth2.token_url)?;

    let required = [
        ("client_id", "client ID", Some(&oauth2.client_id)),
        ("client_secret", "client secret", Some(&oauth2.client_secret)),
        ("refresh_token", "refresh token", oauth2.refresh_token.as_ref()),
    ];
    match required
        .iter()
        .find(|(_, _, value)| value.is_some_and(String::is_empty))
    {
        Some((field, name, _)) => Err(invalid(
            &format!("oauth2.{field}"),
            &format!("enter the {name} for this mail server"),
        )),
        None => Ok(()),
    }
}

fn invalid(field: &str, message: &str) -> ApiError {
    ApiError::new(ErrorCode::OutOfRange, message).with("field", field)
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Arc;

    use NotificationSeverity::{Critical, Info, Warning};

    use super::super::inherited_records;
    use super::*;
    use crate::state::tombstones::Tombstones;

    pub fn with_targets(targets: &[(&str, NotificationSeverity)]) -> DeliverySettings {
        let targets = targets
            .iter()
            .zip(1..)
            .map(|((address, severity), id)| PoolNotificationTarget {
                id: Uuid::from_u128(id),
                address: (*address).to_owned(),
                min_severity: *severity,
            });
        DeliverySettings {
            targets: targets.collect(),
            ..DeliverySettings::default()
        }
    }

    pub fn mail_server() -> MailServer {
        MailServer {
            host: "smtp.example.org".to_owned(),
            port: 587,
            encryption: MailEncryption::Starttls,
            sender: "pool@example.org".to_owned(),
            username: "pool".to_owned(),
            password: "secret-1".to_owned(),
            oauth2: None,
            ca_certificate: None,
        }
    }

    fn oauth2_server() -> MailServer {
        let oauth2 = MailOauth2 {
            token_url: "https://login.example.org/token".to_owned(),
            client_id: "millpond".to_owned(),
            client_secret: "secret-2".to_owned(),
            scope: String::new(),
            refresh_token: Some("secret-3".to_owned()),
        };
        MailServer {
            password: String::new(),
            oauth2: Some(oauth2),
            ..mail_server()
        }
    }

    fn refused_field(result: Result<impl std::fmt::Debug, ApiError>) -> String {
        let details = serde_json::json!(result.unwrap_err().details);
        details["field"].as_str().unwrap().to_owned()
    }

    #[test]
    fn secrets_are_hidden_and_kept_only_for_the_same_server() {
        for (server, field) in [
            (mail_server(), "password"),
            (oauth2_server(), "oauth2.client_secret"),
        ] {
            let settings = DeliverySettings {
                mail_server: Some(server.clone()),
                heartbeat_url: Some("https://ping.example.org/secret-0123456789".to_owned()),
                ..with_targets(&[("https://example.org/secret-0123456789", Info)])
            };
            let shown = settings.clone().redacted();
            assert!(!format!("{shown:?}").contains("secret-"), "{shown:?}");

            let shown = shown.mail_server.unwrap();
            assert_eq!(settings.edit_mail_server(shown.clone()), Ok(server));

            let elsewhere = MailServer {
                host: "smtp.example.net".to_owned(),
                ..shown
            };
            assert_eq!(refused_field(settings.edit_mail_server(elsewhere)), field);
        }
    }

    #[test]
    fn invalid_mail_servers_are_refused_with_their_field() {
        type Edit = fn(&mut MailServer);
        let edits: [(&str, Edit); 7] = [
            ("host", |server| server.host = "smtp.example.org:587".to_owned()),
            ("host", |server| server.host = String::new()),
            ("sender", |server| {
                server.sender = "a@example.org\nBcc: b@example.org".to_owned();
            }),
            ("encryption", |server| server.encryption = MailEncryption::None),
            ("username", |server| server.username.clear()),
            ("password", |server| server.oauth2 = oauth2_server().oauth2),
            ("ca_certificate", |server| {
                server.ca_certificate = Some("text".to_owned());
            }),
        ];
        for (field, edit) in edits {
            let mut server = mail_server();
            edit(&mut server);
            assert_eq!(
                refused_field(DeliverySettings::default().edit_mail_server(server)),
                field
            );
        }
    }

    #[test]
    fn targets_are_unique_and_limited_and_keep_their_address() {
        let request = |address: Option<&str>| SetPoolNotificationTarget {
            address: address.map(str::to_owned),
            min_severity: Critical,
        };
        let (known, new) = (Uuid::from_u128(1), Uuid::max());

        let settings = with_targets(&[("ada@example.org", Info)]);
        assert_eq!(
            settings.edit_target(known, request(None)).unwrap()[0].1["address"],
            "ada@example.org"
        );
        assert_eq!(refused_field(settings.edit_target(new, request(None))), "address");
        assert_eq!(
            refused_field(settings.edit_target(new, request(Some(" mailto:ada@example.org")))),
            "address"
        );

        let full = with_targets(&[("ada@example.org", Info); NOTIFICATION_TARGETS_MAX]);
        assert_eq!(
            refused_field(full.edit_target(new, request(Some("bob@example.org")))),
            "targets"
        );
    }

    /// A pool's records, which all of its hosts have merged.
    struct Pool {
        records: RecordStore,
        _dir: tempfile::TempDir,
    }

    impl Pool {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let records = RecordStore::open(dir.path(), &Arc::new(Tombstones::open(dir.path())), Uuid::nil());
            Self { records, _dir: dir }
        }

        fn upgrade_host(&self, address: &str, generation: u32) {
            let records = inherited_records(&own_target(address, generation));
            self.records.merge(records).unwrap();
        }

        fn apply(&self, edits: RecordEdits) {
            let edit = |(key, value): (String, Value)| self.records.edit(&key, value);
            self.records.merge(edits.into_iter().map(edit).collect()).unwrap();
        }

        fn settings(&self) -> DeliverySettings {
            DeliverySettings::load(&self.records)
        }

        fn addresses(&self) -> Vec<String> {
            let targets = self.settings().targets.into_iter();
            targets.map(|target| target.address).collect()
        }
    }

    fn own_target(address: &str, generation: u32) -> NotificationTarget {
        NotificationTarget {
            target: Some(address.to_owned()),
            generation,
        }
    }

    #[test]
    fn every_distinct_target_of_the_hosts_is_kept_in_any_order_and_beyond_the_limit() {
        let address = |number: u32| format!("admin-{number}@example.org");
        let hosts: Vec<u32> = (1..=12).chain([3, 12]).collect();

        for order in [hosts.clone(), hosts.into_iter().rev().collect()] {
            let pool = Pool::new();
            for number in order {
                pool.upgrade_host(&address(number), number);
            }

            assert_eq!(pool.addresses(), (1..=12).rev().map(address).collect::<Vec<_>>());
            assert_eq!(pool.settings().default_target(), own_target(&address(12), 12));
            assert_eq!(pool.settings().check_new_target(Uuid::max()), Ok(()));
        }
    }

    #[test]
    fn removed_target_does_not_return_with_a_host_that_is_upgraded_later() {
        let pool = Pool::new();
        pool.upgrade_host("ada@example.org", 1);
        pool.apply(pool.settings().remove_target(Uuid::nil()));
        assert_eq!(pool.settings().generation, 2);

        pool.upgrade_host("mailto:ada@example.org", 7);
        assert_eq!(pool.addresses(), [""; 0]);
    }

    #[test]
    fn setting_the_default_target_replaces_all_default_ones_and_no_other() {
        let pool = Pool::new();
        pool.upgrade_host("ada@example.org", 1);
        pool.upgrade_host("bob@example.org", 2);
        let pager = SetPoolNotificationTarget {
            address: Some("pager@example.org".to_owned()),
            min_severity: Critical,
        };
        pool.apply(pool.settings().edit_target(Uuid::max(), pager).unwrap());
        assert_eq!(pool.settings().remove_target(Uuid::nil()), []);

        let set = |address, generation| {
            pool.settings()
                .edit_default_target(&own_target(address, generation))
        };
        assert_eq!(
            set("cai@example.org", 2).unwrap_err().code,
            ErrorCode::StaleGeneration
        );
        assert_eq!(refused_field(set("nowhere", 3)), "target");

        pool.apply(set(" cai@example.org ", 3).unwrap());
        assert_eq!(pool.addresses(), ["cai@example.org", "pager@example.org"]);
        assert_eq!(pool.settings().redacted().targets[0].id, Uuid::nil());
        assert_eq!(set("cai@example.org", 3), Ok(Vec::new()));

        pool.apply(set("", 4).unwrap());
        assert_eq!(pool.addresses(), ["pager@example.org"]);
        assert_eq!(pool.settings().generation, 4);
    }

    #[test]
    fn edited_default_target_stays_the_default_one() {
        let pool = Pool::new();
        pool.upgrade_host("ada@example.org", 1);

        let request = SetPoolNotificationTarget {
            address: Some("bob@example.org".to_owned()),
            min_severity: Warning,
        };
        pool.apply(pool.settings().edit_target(Uuid::nil(), request).unwrap());

        let settings = pool.settings();
        assert_eq!(settings.recipients(), [("bob@example.org".to_owned(), Warning)]);
        assert_eq!(settings.default_target(), own_target("bob@example.org", 2));
    }

    #[test]
    fn changes_are_described_without_secrets() {
        let before = DeliverySettings {
            heartbeat_url: Some("https://ping.example.org/x".to_owned()),
            ..with_targets(&[
                ("ada@example.org", Info),
                ("bob@example.org", Info),
                ("cai@example.org", Critical),
            ])
        };
        let after = DeliverySettings {
            mail_server: Some(mail_server()),
            ..with_targets(&[
                ("ada@example.org", Warning),
                ("cai@example.org", Info),
                ("https://example.org/secret-0123456789", Info),
            ])
        };

        assert_eq!(
            before.describe_changes(&after),
            [
                "limited the notification target ada@example.org to more severe problems",
                "removed the notification target bob@example.org",
                "added the notification target https://example.org/…6789",
                "changed the mail server's settings; it is smtp.example.org",
                "removed the heartbeat URL",
            ]
        );
        assert_eq!(after.describe_changes(&after), [""; 0]);
    }
}
