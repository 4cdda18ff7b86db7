//! Self-signed server certificates, for a LAN without a certificate authority.

use std::time::Duration;

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use sha2::{Digest as _, Sha256};

pub(crate) const DAY_S: i64 = 24 * 3600;
/// Apple's systems reject a server certificate that is valid for more than 825 days.
const LIFETIME_S: i64 = 820 * DAY_S;
/// Allows for clients whose clock is behind.
const BACKDATING_S: i64 = 2 * DAY_S;
/// Age at which a certificate is replaced.
pub const RENEWAL_AGE_S: i64 = 790 * DAY_S;
/// How long a certificate is still valid at that age.
pub const RENEWAL_MARGIN_S: i64 = LIFETIME_S - RENEWAL_AGE_S;

/// Returns a certificate for these DNS names and IP addresses, followed by its key, in PEM format.
pub fn generate(names: Vec<String>, now_unix_s: i64) -> Result<String, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.push(DnType::CommonName, "Millpond");
    // Whoever trusts this certificate must not thereby trust its key for other sites.
    params.is_ca = IsCa::ExplicitNoCa;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    set_validity(&mut params, now_unix_s, LIFETIME_S);

    let key = KeyPair::generate()?;
    Ok(params.self_signed(&key)?.pem() + &key.serialize_pem())
}

/// Makes a certificate valid for `lifetime_s` from `now_unix_s`.
pub fn set_validity(params: &mut CertificateParams, now_unix_s: i64, lifetime_s: i64) {
    let to_date =
        |unix_s: i64| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(unix_s.max(0).unsigned_abs());
    params.not_before = to_date(now_unix_s - BACKDATING_S);
    params.not_after = to_date(now_unix_s + lifetime_s);
}

/// Returns the SHA-256 fingerprint of a certificate in DER format, in the notation of browsers and OpenSSL.
pub fn fingerprint(certificate: &[u8]) -> String {
    let bytes = Sha256::digest(certificate)
        .into_iter()
        .map(|byte| format!("{byte:02X}"));
    bytes.collect::<Vec<_>>().join(":")
}
