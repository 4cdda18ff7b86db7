//! Where a directory keeps accounts and groups, and what their attributes mean. No I/O.

use api::Timestamp;
use ldap3::ldap_escape;
use uuid::Uuid;

use super::entry::Entry;
use crate::web_console::identity::{Identity, IdentityId};

pub(super) const ROOT_DSE_ATTRIBUTES: &[&str] =
    &["supportedCapabilities", "defaultNamingContext", "namingContexts"];

/// `LDAP_CAP_ACTIVE_DIRECTORY_OID`, which Samba states too.
const ACTIVE_DIRECTORY_CAPABILITY: &str = "1.2.840.113556.1.4.800";
/// The bit of `userAccountControl` for a disabled account.
const ACCOUNT_DISABLED: i64 = 2;
/// From 1601, where Windows counts from, to 1970.
const FILETIME_EPOCH_MS: i64 = 11_644_473_600_000;
const FILETIME_TICKS_PER_MS: i64 = 10_000;
const DAY_MS: i64 = 86_400_000;
/// The value of `pwdAccountLockedTime` by which an administrator locks an account.
const LOCKED_PERMANENTLY: &str = "000001010000Z";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Schema {
    ActiveDirectory,
    /// That of the RFCs, as in OpenLDAP.
    Standard,
}

/// A person's entry.
pub(super) struct Account {
    pub(super) id: Uuid,
    /// The name with which they log in.
    pub(super) name: String,
    pub(super) entry: Entry,
}

impl Account {
    pub(super) fn identity(&self) -> Identity {
        let display_name = self.entry.text("displayName").or_else(|| self.entry.text("cn"));
        Identity {
            id: IdentityId::Ldap(self.id),
            names: vec![self.name.clone()],
            display_name: display_name.unwrap_or_default().to_owned(),
        }
    }
}

/// Returns the DN below which accounts and groups are. Of several trees, it is the one with the service account.
pub(super) fn base_of(root_dse: &Entry, service_account: &str) -> Option<String> {
    let plain = |dn: &str| dn.replace(' ', "").to_lowercase();
    let contexts = root_dse.texts("namingContexts");
    let own = contexts
        .iter()
        .copied()
        .find(|context| plain(service_account).ends_with(&plain(context)));

    let base = root_dse
        .text("defaultNamingContext")
        .or(own)
        .or(contexts.first().copied());
    base.map(str::to_owned)
}

impl Schema {
    pub(super) fn of(root_dse: &Entry) -> Self {
        if root_dse
            .texts("supportedCapabilities")
            .contains(&ACTIVE_DIRECTORY_CAPABILITY)
        {
            Self::ActiveDirectory
        } else {
            Self::Standard
        }
    }

    pub(super) fn account_attributes(self) -> &'static [&'static str] {
        match self {
            Self::ActiveDirectory => &[
                "objectGUID",
                "sAMAccountName",
                "displayName",
                "cn",
                "userAccountControl",
                "accountExpires",
            ],
            Self::Standard => &[
                "entryUUID",
                "uid",
                "displayName",
                "cn",
                "pwdAccountLockedTime",
                "pwdEndTime",
                "shadowExpire",
                "nsAccountLock",
            ],
        }
    }

    pub(super) fn account(self, entry: Entry) -> Option<Account> {
        let (id, name) = match self {
            Self::ActiveDirectory => (
                Uuid::from_slice_le(entry.values("objectGUID").first()?).ok()?,
                entry.text("sAMAccountName")?,
            ),
            Self::Standard => (
                Uuid::parse_str(entry.text("entryUUID")?).ok()?,
                entry.text("uid")?,
            ),
        };
        let name = name.to_owned();
        Some(Account { id, name, entry })
    }

    /// Returns the filter for the account that someone means by `login`, in the tree below `base`.
    pub(super) fn name_filter(self, login: &str, base: &str) -> String {
        if self == Self::Standard {
            return format!("(uid={})", ldap_escape(login));
        }

        // `NAME@DOMAIN` works in Windows even if the account has another principal name, or none.
        let short_name = match (login.split_once('\\'), login.rsplit_once('@')) {
            (Some((_, name)), _) => name,
            (None, Some((name, domain))) if domain.eq_ignore_ascii_case(&domain_of(base)) => name,
            _ => login,
        };
        format!(
            "(&(objectCategory=person)(objectClass=user)(|(sAMAccountName={})(userPrincipalName={})))",
            ldap_escape(short_name),
            ldap_escape(login)
        )
    }

    pub(super) fn id_filter(self, id: Uuid) -> String {
        match self {
            Self::ActiveDirectory => {
                let bytes = id.to_bytes_le().map(|byte| format!("\\{byte:02x}"));
                format!("(objectGUID={})", bytes.concat())
            }
            Self::Standard => format!("(entryUUID={id})"),
        }
    }

    /// Returns whether an account is neither disabled nor expired.
    ///
    /// A lock after wrong passwords does not count, because any stranger can cause one. The server refuses the bind then.
    pub(super) fn is_active(self, account: &Entry, now: Timestamp) -> bool {
        match self {
            Self::ActiveDirectory => {
                // Every account has both attributes, so without one the service account may not read it.
                let is_enabled = |flags: i64| flags & ACCOUNT_DISABLED == 0;
                let is_ahead =
                    |end: i64| end == 0 || now.unix_ms() < end / FILETIME_TICKS_PER_MS - FILETIME_EPOCH_MS;
                account.number("userAccountControl").is_some_and(is_enabled)
                    && account.number("accountExpires").is_some_and(is_ahead)
            }
            Self::Standard => {
                let is_locked = account.text("pwdAccountLockedTime") == Some(LOCKED_PERMANENTLY)
                    || account
                        .text("nsAccountLock")
                        .is_some_and(|lock| lock.eq_ignore_ascii_case("true"));

                // Times in this form sort as text.
                let time = now.0.strftime("%Y%m%d%H%M%SZ").to_string();
                let days_passed = 0..=now.unix_ms() / DAY_MS;
                let has_expired = account.text("pwdEndTime").is_some_and(|end| end <= time.as_str())
                    || account
                        .number("shadowExpire")
                        .is_some_and(|day| days_passed.contains(&day));
                !is_locked && !has_expired
            }
        }
    }

    /// Returns the filter for all groups. Active Directory counts only security groups among an account's.
    pub(super) fn group_filter(self) -> &'static str {
        match self {
            Self::ActiveDirectory => "(&(objectClass=group)(groupType:1.2.840.113556.1.4.803:=2147483648))",
            Self::Standard => {
                "(|(objectClass=groupOfNames)(objectClass=groupOfUniqueNames)(objectClass=posixGroup))"
            }
        }
    }

    pub(super) fn group_name_filter(self, name: &str) -> String {
        format!("(&{}(cn={}))", self.group_filter(), ldap_escape(name))
    }

    /// Returns the attribute by which groups are compared. Unlike a DN, it has only one spelling.
    pub(super) fn group_id_attribute(self) -> &'static str {
        match self {
            Self::ActiveDirectory => "objectSid",
            Self::Standard => "entryUUID",
        }
    }
}

/// Returns the filter for the groups of the standard schema that list an account, by its DN or by a `uid`.
pub(super) fn member_filter(dn: &str, uid: Option<&str>) -> String {
    let by_uid = uid.map(|uid| format!("(memberUid={})", ldap_escape(uid)));
    format!(
        "(|(member={0})(uniqueMember={0}){1})",
        ldap_escape(dn),
        by_uid.unwrap_or_default()
    )
}

/// Returns `corp.example` for `DC=corp,DC=example`.
fn domain_of(base: &str) -> String {
    let labels = base.split(',').filter_map(|part| Some(part.split_once('=')?.1));
    labels.collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use ldap3::SearchEntry;

    use super::*;

    const BASE: &str = "DC=corp,DC=example";

    fn entry(values: &[(&str, &str)]) -> Entry {
        let mut attrs = HashMap::<String, Vec<String>>::new();
        for &(name, value) in values {
            attrs.entry(name.to_owned()).or_default().push(value.to_owned());
        }
        Entry::from(SearchEntry {
            dn: String::new(),
            attrs,
            bin_attrs: HashMap::new(),
        })
    }

    /// 2027-01-10 at noon, on day 20828.
    fn now() -> Timestamp {
        Timestamp::from_unix_ms(1_799_582_400_000).unwrap()
    }

    #[test]
    fn base_is_the_tree_with_the_service_account() {
        let two_trees = entry(&[
            ("namingContexts", "cn=log"),
            ("namingContexts", "dc=corp,dc=example"),
        ]);
        let base = base_of(&two_trees, "cn=reader, DC=corp, DC=example");
        assert_eq!(base.as_deref(), Some("dc=corp,dc=example"));

        let domain = entry(&[
            ("namingContexts", "CN=Configuration"),
            ("defaultNamingContext", BASE),
        ]);
        assert_eq!(base_of(&domain, "reader@corp.example").as_deref(), Some(BASE));
        assert_eq!(base_of(&entry(&[]), "cn=reader"), None);
    }

    #[test]
    fn active_directory_takes_each_form_of_a_login() {
        for (login, short_name) in [
            ("ada", "ada"),
            (r"CORP\ada", "ada"),
            ("ada@Corp.Example", "ada"),
            ("ada@other.example", "ada@other.example"),
        ] {
            let filter = Schema::ActiveDirectory.name_filter(login, BASE);
            assert!(
                filter.contains(&format!("(sAMAccountName={short_name})")),
                "{filter}"
            );
        }
    }

    #[test]
    fn text_stays_text_in_every_filter() {
        let text = "*)(cn=*";
        for filter in [
            Schema::ActiveDirectory.name_filter(text, BASE),
            Schema::Standard.name_filter(text, BASE),
            Schema::ActiveDirectory.group_name_filter(text),
            Schema::Standard.group_name_filter(text),
            member_filter(text, Some(text)),
        ] {
            assert!(
                filter.contains(r"=\2a\29\28cn=\2a)") && !filter.contains('*'),
                "{filter}"
            );
            assert!(ldap3::parse_filter(&filter).is_ok(), "{filter}");
        }
    }

    #[test]
    fn guid_that_looks_like_text_finds_its_account_again() {
        let found = entry(&[("objectGUID", "0123456789abcdef"), ("sAMAccountName", "ada")]);
        let account = Schema::ActiveDirectory.account(found).unwrap();
        assert_eq!(
            Schema::ActiveDirectory.id_filter(account.id),
            r"(objectGUID=\30\31\32\33\34\35\36\37\38\39\61\62\63\64\65\66)"
        );
    }

    #[test]
    fn account_in_active_directory_is_active_only_if_it_says_so() {
        for (flags, end, is_active) in [
            ("512", "0", true),
            ("66048", "9223372036854775807", true),
            ("512", "134440560010000000", true),
            ("512", "134440560000000000", false),
            ("514", "0", false),
            ("", "0", false),
            ("512", "", false),
        ] {
            let account = entry(&[("userAccountControl", flags), ("accountExpires", end)]);
            assert_eq!(
                Schema::ActiveDirectory.is_active(&account, now()),
                is_active,
                "{account:?}"
            );
        }
    }

    #[test]
    fn standard_account_is_active_unless_locked_or_expired() {
        for (attribute, value, is_active) in [
            ("uid", "ada", true),
            ("pwdAccountLockedTime", "000001010000Z", false),
            ("pwdAccountLockedTime", "20270110115900Z", true),
            ("nsAccountLock", "TRUE", false),
            ("pwdEndTime", "20270110120000Z", false),
            ("pwdEndTime", "20270110120001Z", true),
            ("shadowExpire", "0", false),
            ("shadowExpire", "20828", false),
            ("shadowExpire", "20829", true),
            ("shadowExpire", "-1", true),
        ] {
            let account = entry(&[(attribute, value)]);
            assert_eq!(
                Schema::Standard.is_active(&account, now()),
                is_active,
                "{account:?}"
            );
        }
    }
}
