//! The HTTP APIs of DNS providers.

use std::net::Ipv4Addr;
use std::sync::Arc;

use api::{DnsProvider, DnsSettings};
use dns_orchestrator_provider::{
    CreateDnsRecordRequest, DnsProvider as ProviderClient, DnsRecord, PaginationParams, ProviderCredentials,
    ProviderDomain, ProviderError, RecordData, RecordQueryParams, UpdateDnsRecordRequest, create_provider,
};

use super::AddressOutcome;

/// The shortest that the free plans of all providers allow.
const TTL_S: u32 = 600;
/// The most that Cloudflare returns of zones.
const PAGE_SIZE: u32 = 50;
const PAGES_MAX: u32 = 40;

pub struct ProviderApi {
    client: Arc<dyn ProviderClient>,
    zone: ProviderDomain,
}

impl ProviderApi {
    pub(super) async fn open(settings: &DnsSettings, domain: &str) -> Result<Self, String> {
        // The library panics where it cannot set up TLS, as on a host without root certificates.
        http_client::builder()
            .build()
            .map_err(|error| format!("cannot set up TLS: {error}"))?;
        let client = create_provider(credentials(settings)?).map_err(describe)?;

        let mut zones = Vec::new();
        for page in 1..=PAGES_MAX {
            let listed = client
                .list_domains(&PaginationParams {
                    page,
                    page_size: PAGE_SIZE,
                })
                .await
                .map_err(describe)?;
            zones.extend(listed.items);
            if !listed.has_more {
                break;
            }
        }

        // A subdomain can be a zone of its own.
        let contains_domain =
            |zone: &ProviderDomain| format!(".{domain}").ends_with(&format!(".{}", zone_name(zone)));
        let zone = zones
            .into_iter()
            .filter(contains_domain)
            .max_by_key(|zone| zone.name.len());
        let zone = zone.ok_or_else(|| {
            format!("the DNS provider lists no zone that contains {domain}; check what the token may read")
        })?;
        Ok(Self { client, zone })
    }

    pub(super) async fn add_text(&self, name: &str, text: &str) -> Result<(), String> {
        self.create(
            name,
            RecordData::TXT {
                text: text.to_owned(),
            },
        )
        .await
    }

    pub(super) async fn remove_text(&self, name: &str, text: &str) -> Result<(), String> {
        let has_text = |record: &DnsRecord| matches!(&record.data, RecordData::TXT { text: found } if found.trim_matches('"') == text);
        for record in self.records(name).await?.into_iter().filter(has_text) {
            self.client
                .delete_record(&record.id, &self.zone.id)
                .await
                .map_err(describe)?;
        }
        Ok(())
    }

    pub(super) async fn set_address(
        &self,
        name: &str,
        address: Ipv4Addr,
        before: Option<Ipv4Addr>,
    ) -> Result<AddressOutcome, String> {
        let data = RecordData::A {
            address: address.to_string(),
        };
        let mut records = self.records(name).await?;
        records.retain(|record| matches!(record.data, RecordData::A { .. } | RecordData::CNAME { .. }));

        let points_at = |record: &DnsRecord, wanted: Option<Ipv4Addr>| matches!(&record.data, RecordData::A { address } if wanted.is_some() && address.parse().ok() == wanted);
        match records.as_slice() {
            [] => self.create(name, data).await?,
            [record] if points_at(record, Some(address)) => {}
            [record] if points_at(record, before) => {
                let request = UpdateDnsRecordRequest {
                    domain_id: self.zone.id.clone(),
                    name: self.relative(name),
                    ttl: TTL_S,
                    data,
                    proxied: None,
                };
                self.client
                    .update_record(&record.id, &request)
                    .await
                    .map_err(describe)?;
            }
            _ => return Ok(AddressOutcome::Foreign),
        }
        Ok(AddressOutcome::Set)
    }

    async fn create(&self, name: &str, data: RecordData) -> Result<(), String> {
        let request = CreateDnsRecordRequest {
            domain_id: self.zone.id.clone(),
            name: self.relative(name),
            ttl: TTL_S,
            data,
            proxied: None,
        };
        self.client
            .create_record(&request)
            .await
            .map(drop)
            .map_err(describe)
    }

    /// Returns the records of exactly this name. The providers' searches also find similar ones.
    async fn records(&self, name: &str) -> Result<Vec<DnsRecord>, String> {
        let relative = self.relative(name);
        let keyword = relative.trim_start_matches(['*', '.']);

        let mut records = Vec::new();
        for page in 1..=PAGES_MAX {
            let query = RecordQueryParams {
                page,
                page_size: PAGE_SIZE,
                keyword: (!keyword.is_empty()).then(|| keyword.to_owned()),
                record_type: None,
            };
            let listed = self
                .client
                .list_records(&self.zone.id, &query)
                .await
                .map_err(describe)?;
            records.extend(listed.items.into_iter().filter(|record| record.name == relative));
            if !listed.has_more {
                break;
            }
        }
        Ok(records)
    }

    fn relative(&self, name: &str) -> String {
        name.strip_suffix(&format!(".{}", zone_name(&self.zone)))
            .unwrap_or(name)
            .to_owned()
    }
}

fn zone_name(zone: &ProviderDomain) -> &str {
    zone.name.trim_end_matches('.')
}

fn credentials(settings: &DnsSettings) -> Result<ProviderCredentials, String> {
    let id = settings.key_id.clone();
    let secret = settings.secret.clone();

    match settings.provider {
        DnsProvider::Cloudflare => Ok(ProviderCredentials::Cloudflare { api_token: secret }),
        DnsProvider::Alibaba => Ok(ProviderCredentials::Aliyun {
            access_key_id: id,
            access_key_secret: secret,
        }),
        DnsProvider::Dnspod => Ok(ProviderCredentials::Dnspod {
            secret_id: id,
            secret_key: secret,
        }),
        DnsProvider::Huawei => Ok(ProviderCredentials::Huaweicloud {
            access_key_id: id,
            secret_access_key: secret,
        }),
        DnsProvider::Rfc2136 | DnsProvider::Unknown => {
            Err("this agent does not know the DNS provider; upgrade it".to_owned())
        }
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn describe(error: ProviderError) -> String {
    let cause: String = error
        .to_string()
        .chars()
        .filter(|next| !next.is_control())
        .take(300)
        .collect();
    format!("the DNS provider's API fails ({cause}); check the token and its permissions")
}
