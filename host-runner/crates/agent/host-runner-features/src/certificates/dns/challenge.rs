//! The TXT record that answers a DNS-01 challenge. Source: RFC 8555, section 8.4.

use std::time::Duration;

use api::DnsSettings;

use super::DnsZone;

/// Shorter than the limit of a request.
const PROBE_TIMEOUT: Duration = Duration::from_secs(25);
const ALIASES_MAX: usize = 4;

/// Where an authority looks for the answers of a domain. Errors are messages for the administrator.
pub struct ChallengeRecord<'a> {
    zone: DnsZone<'a>,
    name: String,
    /// The name that the authority asks for, if a CNAME leads from there to `name`.
    alias: Option<String>,
}

impl<'a> ChallengeRecord<'a> {
    /// Follows CNAME records, as the authority does. A name that has one cannot have a TXT record.
    pub async fn locate(settings: &'a DnsSettings, domain: &str) -> Result<Self, String> {
        let asked = format!("_acme-challenge.{domain}");
        let mut name = asked.clone();
        let mut alias = None::<String>;

        for _ in 0..=ALIASES_MAX {
            let explain = |cause| explain_alias(alias.as_deref(), &name, cause);
            let zone = DnsZone::open(settings, &name).await.map_err(explain)?;
            let Some(target) = zone.alias_target(&name).await.map_err(explain)? else {
                return Ok(Self { zone, name, alias });
            };

            name = parse_name(&target)
                .ok_or_else(|| format!("the CNAME record of {name} has no valid target; delete it"))?;
            alias = Some(asked.clone());
        }
        Err(format!(
            "more than {ALIASES_MAX} CNAME records follow each other from {asked}; delete the first"
        ))
    }

    /// Tries the credentials, by removing an answer that does not exist.
    pub async fn probe(settings: &'a DnsSettings, domain: &str) -> Result<(), String> {
        let probe = async {
            Self::locate(settings, domain)
                .await?
                .remove("millpond-probe")
                .await
        };

        let outcome = tokio::time::timeout(PROBE_TIMEOUT, probe).await;
        outcome.unwrap_or_else(|_| {
            Err("the DNS provider does not answer; check its address, or try again".to_owned())
        })
    }

    /// Adds an answer, which an interrupted order may have left already. Another host's order may have one there too.
    pub async fn add(&self, answer: &str) -> Result<(), String> {
        let added = self.zone.add_text(&self.name, answer).await;
        added.map_err(|cause| explain_alias(self.alias.as_deref(), &self.name, cause))
    }

    pub async fn remove(&self, answer: &str) -> Result<(), String> {
        let removed = self.zone.remove_text(&self.name, answer).await;
        removed.map_err(|cause| explain_alias(self.alias.as_deref(), &self.name, cause))
    }
}

fn explain_alias(alias: Option<&str>, target: &str, cause: String) -> String {
    match alias {
        Some(alias) => format!(
            "{alias} is a CNAME for {target}, which the pool cannot change; delete the CNAME, or use credentials for both \
             zones: {cause}"
        ),
        None => cause,
    }
}

/// The name comes from outside, and becomes part of a command.
fn parse_name(target: &str) -> Option<String> {
    let name = target.trim().trim_end_matches('.').to_ascii_lowercase();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_valid = name
        .split('.')
        .all(|label| !label.is_empty() && label.bytes().all(is_plain));
    is_valid.then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_of_an_alias_is_one_plain_name() {
        assert_eq!(parse_name("_A.Example.com.\n").as_deref(), Some("_a.example.com"));

        for target in ["", ".", "a..b", "a b", "a.\nupdate delete b", "a\\032b"] {
            assert_eq!(parse_name(target), None, "{target}");
        }
    }
}
