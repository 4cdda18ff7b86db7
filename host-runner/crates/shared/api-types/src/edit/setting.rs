//! Settings as a tree that, unlike their JSON, tells sections from maps and includes the members that are unset.

use std::collections::BTreeMap;

use serde::ser::{self, Impossible, Serialize, SerializeStruct, Serializer};
use serde_json::{Map, Value};

use super::Baseline;

/// Members that an agent of the previous release refuses even as `null`, each with its struct. A request omits them
/// while they are unset, so a client turns one off with an explicit value, such as `false`.
pub(super) const NEW_MEMBERS: [(&str, &str); 10] = [
    ("BackupConfig", "hourly"),
    ("BackupConfig", "last"),
    ("BackupJobSpec", "host"),
    ("BackupRetention", "hourly"),
    ("BackupRetention", "last"),
    ("EnableMetricsListener", "public"),
    ("Firewall", "owner_policies"),
    ("ServiceSpec", "public"),
    ("SetCertificate", "force"),
    ("WebConsoleSettings", "public"),
];

/// Settings of which some decide who gets access or a secret, and the others to what, each set with its struct. An edit
/// that changes one of a set states all, or it could combine with someone else's into what neither has asked for.
pub(super) const INSEPARABLE: [(&str, &[&str]); 11] = [
    ("AcmeOrder", &["directory", "directory_ca"]),
    (
        "DnsSettings",
        &[
            "provider",
            "server",
            "key_id",
            "secret",
            "directory",
            "directory_ca",
        ],
    ),
    (
        "LdapSettings",
        &["servers", "user", "password", "ca_certificate", "roles"],
    ),
    (
        "MailServer",
        &[
            "host",
            "port",
            "encryption",
            "username",
            "password",
            "oauth2",
            "ca_certificate",
        ],
    ),
    (
        "OidcSettings",
        &["issuer", "client_id", "client_secret", "groups_claim", "roles"],
    ),
    ("ProxySettings", &["url", "user", "password"]),
    ("PublishedName", &["target", "is_public"]),
    ("Registry", &["user", "password", "ca_certificate", "plain_http"]),
    ("S3Bucket", &["endpoint", "access_key_id", "ca_certificate"]),
    (
        "SetUps",
        &["settings/server", "settings/port", "settings/user", "password"],
    ),
    ("SftpFolder", &["host", "port", "user", "host_key"]),
];

/// The member that names the variant of an enum.
const TAG: &str = "kind";

#[derive(Debug, Clone)]
pub(super) enum Setting {
    /// A member that is `None`, or that its struct skips.
    Unset,
    /// A member that is `Some`.
    Optional(Box<Self>),
    /// A struct.
    Section(Section),
    /// Anything else, including lists and maps.
    Value(Value),
}

#[derive(Debug, Clone)]
pub(super) struct Section {
    type_name: &'static str,
    members: BTreeMap<&'static str, Setting>,
}

impl Setting {
    pub fn of<T: Serialize + ?Sized>(value: &T) -> serde_json::Result<Self> {
        match value.serialize(SettingSerializer) {
            Ok(setting) => Ok(setting),
            Err(Interruption::PlainValue) => serde_json::to_value(value).map(Self::Value),
            Err(Interruption::Failed(error)) => Err(error),
        }
    }

    /// Takes out the member at a JSON pointer, so that only a change can provide it.
    pub fn forget(&mut self, pointer: &str) {
        match self {
            Self::Optional(inner) => inner.forget(pointer),
            Self::Section(Section { members, .. }) => {
                let path = pointer.trim_start_matches('/');
                if let Some((name, rest)) = path.split_once('/') {
                    members
                        .get_mut(name)
                        .into_iter()
                        .for_each(|member| member.forget(rest));
                } else {
                    members.remove(path);
                }
            }
            Self::Unset | Self::Value(_) => {}
        }
    }

    /// Returns the JSON of this setting after `change`. It is `null` if the change removes the setting.
    pub fn merge(self, change: Value) -> Value {
        let is_empty = change == "" || change.as_object().is_some_and(Map::is_empty);

        match (self, change) {
            (Self::Unset, _) if is_empty => Value::Null,
            // A client that sends back what it has read changes nothing, even if that is empty.
            (Self::Optional(inner), change) if is_empty && inner.clone().into_json() != change => Value::Null,
            (Self::Optional(inner), change) => inner.merge(change),
            (Self::Section(section), Value::Object(changes)) if !is_empty && section.has_tag_of(&changes) => {
                Value::Object(section.merge(changes))
            }
            (_, replacement) => replacement,
        }
    }

    /// Adds each setting that an edit can omit, with its JSON pointer below `pointer`, as a request has it.
    pub fn add_to(self, baseline: &mut Baseline, pointer: String) {
        match self {
            Self::Optional(inner) => inner.add_to(baseline, pointer),
            // The members of an enum's variant go only together with its tag.
            Self::Section(Section { type_name, members }) if !members.contains_key(TAG) => {
                for (_, paths) in INSEPARABLE.iter().filter(|(owner, _)| *owner == type_name) {
                    let pointers = paths.iter().map(|path| format!("{pointer}/{path}"));
                    baseline.inseparable.push(pointers.collect());
                }
                for (name, member) in members {
                    member.add_to(baseline, format!("{pointer}/{name}"));
                }
            }
            setting => baseline.settings.push((pointer, setting.into_request())),
        }
    }

    /// Returns the JSON without the members that are unset.
    pub fn into_json(self) -> Value {
        match self {
            Self::Unset => Value::Null,
            Self::Optional(inner) => inner.into_json(),
            Self::Section(section) => Value::Object(section.merge(Map::new())),
            Self::Value(value) => value,
        }
    }

    /// Returns the JSON with `null` for the members that are unset.
    pub fn into_request(self) -> Value {
        match self {
            Self::Unset => Value::Null,
            Self::Optional(inner) => inner.into_request(),
            Self::Section(Section { type_name, members }) => {
                let is_omitted = |name, member: &Self| {
                    matches!(member, Self::Unset) && NEW_MEMBERS.contains(&(type_name, name))
                };
                let named = members
                    .into_iter()
                    .filter(|(name, member)| !is_omitted(*name, member));
                named
                    .map(|(name, member)| (name, member.into_request()))
                    .collect()
            }
            Self::Value(value) => value,
        }
    }
}

impl Section {
    /// Returns false if `changes` selects another variant of an enum, whose members are others.
    fn has_tag_of(&self, changes: &Map<String, Value>) -> bool {
        match (self.members.get(TAG), changes.get(TAG)) {
            (Some(Setting::Value(stored)), Some(requested)) => stored == requested,
            _ => true,
        }
    }

    fn merge(self, mut changes: Map<String, Value>) -> Map<String, Value> {
        for (name, member) in self.members {
            let merged = match (changes.remove(name), member) {
                (Some(change), member) => member.merge(change),
                (None, member) => member.into_json(),
            };
            if !merged.is_null() {
                changes.insert(name.to_owned(), merged);
            }
        }
        changes
    }
}

/// Why [`SettingSerializer`] has returned no setting.
#[derive(Debug, thiserror::Error)]
pub(super) enum Interruption {
    /// The value is neither a struct nor an option, and is left to `serde_json`.
    #[error("the value has no members")]
    PlainValue,
    #[error(transparent)]
    Failed(#[from] serde_json::Error),
}

impl ser::Error for Interruption {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Self::Failed(ser::Error::custom(message))
    }
}

struct SettingSerializer;

type NoSetting = Impossible<Setting, Interruption>;

macro_rules! plain_values {
    ($($method:ident($($argument:ty),*) -> $result:ty;)*) => {
        $(fn $method(self, $(_: $argument),*) -> Result<$result, Interruption> {
            Err(Interruption::PlainValue)
        })*
    };
}

impl Serializer for SettingSerializer {
    type Ok = Setting;
    type Error = Interruption;
    type SerializeStruct = Section;
    type SerializeSeq = NoSetting;
    type SerializeTuple = NoSetting;
    type SerializeTupleStruct = NoSetting;
    type SerializeTupleVariant = NoSetting;
    type SerializeMap = NoSetting;
    type SerializeStructVariant = NoSetting;

    fn serialize_struct(self, type_name: &'static str, _: usize) -> Result<Section, Interruption> {
        Ok(Section {
            type_name,
            members: BTreeMap::new(),
        })
    }

    fn serialize_none(self) -> Result<Setting, Interruption> {
        Ok(Setting::Unset)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Setting, Interruption> {
        Ok(Setting::Optional(Box::new(Setting::of(value)?)))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<Setting, Interruption> {
        Ok(Setting::of(value)?)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: &T,
    ) -> Result<Setting, Interruption> {
        Err(Interruption::PlainValue)
    }

    plain_values! {
        serialize_bool(bool) -> Setting;
        serialize_i8(i8) -> Setting;
        serialize_i16(i16) -> Setting;
        serialize_i32(i32) -> Setting;
        serialize_i64(i64) -> Setting;
        serialize_u8(u8) -> Setting;
        serialize_u16(u16) -> Setting;
        serialize_u32(u32) -> Setting;
        serialize_u64(u64) -> Setting;
        serialize_f32(f32) -> Setting;
        serialize_f64(f64) -> Setting;
        serialize_char(char) -> Setting;
        serialize_str(&str) -> Setting;
        serialize_bytes(&[u8]) -> Setting;
        serialize_unit() -> Setting;
        serialize_unit_struct(&'static str) -> Setting;
        serialize_unit_variant(&'static str, u32, &'static str) -> Setting;
        serialize_seq(Option<usize>) -> NoSetting;
        serialize_tuple(usize) -> NoSetting;
        serialize_tuple_struct(&'static str, usize) -> NoSetting;
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> NoSetting;
        serialize_map(Option<usize>) -> NoSetting;
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> NoSetting;
    }
}

impl SerializeStruct for Section {
    type Ok = Setting;
    type Error = Interruption;

    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), Interruption> {
        self.members.insert(name, Setting::of(value)?);
        Ok(())
    }

    /// Serde's derive calls this for a member whose `skip_serializing_if` holds.
    fn skip_field(&mut self, name: &'static str) -> Result<(), Interruption> {
        self.members.insert(name, Setting::Unset);
        Ok(())
    }

    fn end(self) -> Result<Setting, Interruption> {
        Ok(Setting::Section(self))
    }
}
