//! Changes the records of the pool's DNS zone, through its provider's API or by RFC 2136.

mod challenge;
mod dynamic_update;
mod provider_api;

use std::net::Ipv4Addr;

use api::{DnsProvider, DnsSettings};

pub use self::challenge::ChallengeRecord;
use self::dynamic_update::DynamicUpdate;
use self::provider_api::ProviderApi;

/// What has become of the record that points a name at the pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressOutcome {
    Set,
    /// The zone has a record that the pool did not write, which it leaves alone.
    Foreign,
}

/// A client for the zone that contains one domain. Errors are messages for the administrator.
pub enum DnsZone<'a> {
    Api(ProviderApi),
    Dynamic(DynamicUpdate<'a>),
}

impl<'a> DnsZone<'a> {
    pub async fn open(settings: &'a DnsSettings, domain: &str) -> Result<Self, String> {
        match settings.provider {
            DnsProvider::Rfc2136 => DynamicUpdate::open(settings).await.map(Self::Dynamic),
            _ => ProviderApi::open(settings, domain).await.map(Self::Api),
        }
    }

    /// Returns the target of the CNAME record of exactly this name. That of a wildcard yields to a new record.
    async fn alias_target(&self, name: &str) -> Result<Option<String>, String> {
        match self {
            Self::Api(api) => api.alias_target(name).await,
            Self::Dynamic(server) => server.alias_target(name).await,
        }
    }

    async fn add_text(&self, name: &str, text: &str) -> Result<(), String> {
        match self {
            Self::Api(api) => api.add_text(name, text).await,
            Self::Dynamic(server) => server.add_text(name, text).await,
        }
    }

    async fn remove_text(&self, name: &str, text: &str) -> Result<(), String> {
        match self {
            Self::Api(api) => api.remove_text(name, text).await,
            Self::Dynamic(server) => server.remove_text(name, text).await,
        }
    }

    /// Points a name at `address`, if it has no address yet or has the one that the pool wrote `before`.
    pub async fn set_address(
        &self,
        name: &str,
        address: Ipv4Addr,
        before: Option<Ipv4Addr>,
    ) -> Result<AddressOutcome, String> {
        match self {
            Self::Api(api) => api.set_address(name, address, before).await,
            Self::Dynamic(server) => server.set_address(name, address, before).await,
        }
    }
}
