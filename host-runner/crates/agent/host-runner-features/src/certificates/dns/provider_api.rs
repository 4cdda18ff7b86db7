//! The HTTP APIs of DNS providers.

use std::net::Ipv4Addr;
use std::sync::Arc;

use api::{DnsProvider, DnsSettings};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use dns_orchestrator_provider::{
    CreateDnsRecordRequest, DnsProvider as ProviderClient, DnsRecord, PaginationParams, ProviderCredentials,
    ProviderDomain, ProviderError, ProviderType, RecordData, RecordQueryParams, UpdateDnsRecordRequest,
    create_provider,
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

    pub(super) async fn alias_target(&self, name: &str) -> Result<Option<String>, String> {
        let mut records = self.records(name).await?.into_iter();
        Ok(records.find_map(|record| match record.data {
            RecordData::CNAME { target } => Some(target),
            _ => None,
        }))
    }

    pub(super) async fn add_text(&self, name: &str, text: &str) -> Result<(), String> {
        // Huawei Cloud takes a value as a zone file has it.
        let is_huawei = self.zone.provider == ProviderType::Huaweicloud;
        let value = if is_huawei {
            format!("\"{text}\"")
        } else {
            text.to_owned()
        };
        let data = RecordData::TXT { text: value };

        let Err(refusal) = self.create(name, data.clone()).await else {
            return Ok(());
        };

        // Providers refuse a duplicate, with codes that differ. An interrupted order has left it, or a request whose
        // response was lost.
        let records = self.records(name).await?;
        if records.iter().any(|record| text_of(record) == Some(text)) {
            return Ok(());
        }

        // Huawei Cloud has one record for a name and type, so the answer to an earlier challenge is in the way.
        let is_taken = is_huawei && matches!(refusal, ProviderError::RecordExists { .. });
        let earlier = records
            .iter()
            .filter_map(text_of)
            .find(|text| is_challenge_answer(text));
        match earlier {
            Some(earlier) if is_taken => {
                self.remove_text(name, earlier).await?;
                self.create(name, data).await.map_err(describe)
            }
            _ => Err(describe(refusal)),
        }
    }

    pub(super) async fn remove_text(&self, name: &str, text: &str) -> Result<(), String> {
        let has_text = |record: &DnsRecord| text_of(record) == Some(text);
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
            [] => self.create(name, data).await.map_err(describe)?,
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

    async fn create(&self, name: &str, data: RecordData) -> Result<(), ProviderError> {
        let request = CreateDnsRecordRequest {
            domain_id: self.zone.id.clone(),
            name: self.relative(name),
            ttl: TTL_S,
            data,
            proxied: None,
        };
        self.client.create_record(&request).await.map(drop)
    }

    /// Returns the records of exactly this name. The providers' searches also find similar ones.
    async fn records(&self, name: &str) -> Result<Vec<DnsRecord>, String> {
        let relative = self.relative(name);
        let keyword = relative.trim_start_matches(['*', '.', '@']);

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
        let zone = zone_name(&self.zone);
        if name == zone {
            return "@".to_owned();
        }
        name.strip_suffix(&format!(".{zone}")).unwrap_or(name).to_owned()
    }
}

fn text_of(record: &DnsRecord) -> Option<&str> {
    match &record.data {
        RecordData::TXT { text } => Some(text.trim_matches('"')),
        _ => None,
    }
}

/// An answer is a SHA-256 in URL-safe Base64.
fn is_challenge_answer(text: &str) -> bool {
    BASE64_URL_SAFE_NO_PAD
        .decode(text)
        .is_ok_and(|digest| digest.len() == 32)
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
    let remedy = match error {
        ProviderError::NetworkError { .. } | ProviderError::Timeout { .. } => {
            "check the host's connection to the Internet"
        }
        ProviderError::RateLimited { .. } => "try again later",
        ProviderError::RecordExists { .. } => "delete the other record of that name",
        ProviderError::QuotaExceeded { .. } => "delete records that the zone no longer needs",
        _ => "check the token and its permissions",
    };
    format!("the DNS provider's API fails ({cause}); {remedy}")
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use dns_orchestrator_provider::{DomainStatus, PaginatedResponse, ProviderMetadata, Result};

    use super::*;

    const NAME: &str = "_acme-challenge.example.com";
    const PROVIDERS: [ProviderType; 4] = [
        ProviderType::Cloudflare,
        ProviderType::Aliyun,
        ProviderType::Dnspod,
        ProviderType::Huaweicloud,
    ];

    /// Refuses a duplicate. As Huawei Cloud, it also refuses a bare text, and a second record of a name.
    struct MockZone {
        is_huawei: bool,
        records: Mutex<Vec<DnsRecord>>,
    }

    #[async_trait::async_trait]
    impl ProviderClient for MockZone {
        fn id(&self) -> &'static str {
            "mock"
        }

        fn metadata() -> ProviderMetadata {
            unreachable!()
        }

        async fn validate_credentials(&self) -> Result<bool> {
            unreachable!()
        }

        async fn list_domains(&self, _: &PaginationParams) -> Result<PaginatedResponse<ProviderDomain>> {
            unreachable!()
        }

        async fn get_domain(&self, _: &str) -> Result<ProviderDomain> {
            unreachable!()
        }

        async fn list_records(&self, _: &str, _: &RecordQueryParams) -> Result<PaginatedResponse<DnsRecord>> {
            Ok(PaginatedResponse::new(
                self.records.lock().unwrap().clone(),
                1,
                PAGE_SIZE,
                0,
            ))
        }

        async fn create_record(&self, request: &CreateDnsRecordRequest) -> Result<DnsRecord> {
            if let RecordData::TXT { text } = &request.data {
                assert_eq!(
                    text.starts_with('"') && text.ends_with('"'),
                    self.is_huawei,
                    "{text}"
                );
            }

            let mut records = self.records.lock().unwrap();
            let conflicts = |other: &DnsRecord| {
                other.name == request.name && (self.is_huawei || other.data == request.data)
            };
            if records.iter().any(conflicts) {
                return Err(ProviderError::RecordExists {
                    provider: "mock".to_owned(),
                    record_name: request.name.clone(),
                    raw_message: None,
                });
            }

            let record = DnsRecord {
                id: format!("{:?}", request.data),
                domain_id: request.domain_id.clone(),
                name: request.name.clone(),
                ttl: request.ttl,
                data: request.data.clone(),
                proxied: None,
                created_at: None,
                updated_at: None,
            };
            records.push(record.clone());
            Ok(record)
        }

        async fn update_record(&self, _: &str, _: &UpdateDnsRecordRequest) -> Result<DnsRecord> {
            unreachable!()
        }

        async fn delete_record(&self, id: &str, _: &str) -> Result<()> {
            self.records.lock().unwrap().retain(|record| record.id != id);
            Ok(())
        }
    }

    fn empty_zone(provider: ProviderType) -> ProviderApi {
        ProviderApi {
            client: Arc::new(MockZone {
                is_huawei: provider == ProviderType::Huaweicloud,
                records: Mutex::default(),
            }),
            zone: ProviderDomain {
                id: "zone".to_owned(),
                name: "example.com".to_owned(),
                provider,
                status: DomainStatus::Active,
                record_count: None,
            },
        }
    }

    fn answer(seed: u8) -> String {
        BASE64_URL_SAFE_NO_PAD.encode([seed; 32])
    }

    async fn texts(api: &ProviderApi) -> Vec<String> {
        let records = api.records(NAME).await.unwrap();
        records.iter().filter_map(text_of).map(str::to_owned).collect()
    }

    #[tokio::test]
    async fn answer_of_an_interrupted_order_is_accepted_and_then_removed() {
        for api in PROVIDERS.map(empty_zone) {
            api.add_text(NAME, &answer(1)).await.unwrap();
            api.add_text(NAME, &answer(1)).await.unwrap();
            assert_eq!(texts(&api).await, [answer(1)]);

            api.remove_text(NAME, &answer(1)).await.unwrap();
            assert!(texts(&api).await.is_empty());
        }
    }

    #[tokio::test]
    async fn another_answer_is_replaced_only_where_it_is_in_the_way() {
        for api in PROVIDERS.map(empty_zone) {
            api.add_text(NAME, &answer(1)).await.unwrap();
            api.add_text(NAME, &answer(2)).await.unwrap();

            let is_huawei = api.zone.provider == ProviderType::Huaweicloud;
            let expected = if is_huawei {
                vec![answer(2)]
            } else {
                vec![answer(1), answer(2)]
            };
            assert_eq!(texts(&api).await, expected);
        }
    }

    #[tokio::test]
    async fn record_that_is_no_answer_stays_and_is_named_as_the_cause() {
        let api = empty_zone(ProviderType::Huaweicloud);
        api.add_text(NAME, "a note").await.unwrap();

        let refusal = api.add_text(NAME, &answer(1)).await.unwrap_err();
        assert!(refusal.contains("delete the other record"), "{refusal}");
        assert_eq!(texts(&api).await, ["a note"]);
    }

    #[tokio::test]
    async fn only_a_cname_of_the_name_itself_is_an_alias() {
        let api = empty_zone(ProviderType::Cloudflare);
        let cname = || RecordData::CNAME {
            target: "example.net".to_owned(),
        };

        api.create("*.example.com", cname()).await.unwrap();
        assert_eq!(api.alias_target(NAME).await, Ok(None));

        api.create(NAME, cname()).await.unwrap();
        assert_eq!(api.alias_target(NAME).await, Ok(Some("example.net".to_owned())));
    }
}
