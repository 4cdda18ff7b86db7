//! Signs S3 requests. Source: Amazon S3 API reference, "Authenticating Requests (AWS Signature Version 4)".

use std::fmt::Write as _;

use api::Timestamp;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::{Digest as _, Sha256};

use crate::host::hex;

/// An access key and the region that it signs for.
pub struct Signer {
    pub key_id: String,
    pub secret: String,
    pub region: String,
}

/// The parts of a request that its signature covers.
pub struct SignedParts<'a> {
    pub method: &'a str,
    /// The value of the `Host` header.
    pub host: &'a str,
    /// Needs no percent-encoding.
    pub path: &'a str,
    /// As [`encode_query`] returns it.
    pub query: &'a str,
    /// Further headers, with their names in lower case. S3 refuses an `x-amz-` header that is not signed.
    pub headers: &'a [(&'static str, String)],
    pub body: &'a [u8],
}

impl Signer {
    /// Returns the headers that authenticate a request.
    pub fn headers(&self, parts: &SignedParts<'_>, now: Timestamp) -> [(&'static str, String); 3] {
        let SignedParts {
            method,
            host,
            path,
            query,
            headers,
            body,
        } = parts;
        let (day, time) = (now.0.strftime("%Y%m%d"), now.0.strftime("%Y%m%dT%H%M%SZ"));
        let digest = hex(&Sha256::digest(body));

        let mut signed = headers.to_vec();
        signed.extend([
            ("host", (*host).to_owned()),
            ("x-amz-content-sha256", digest.clone()),
            ("x-amz-date", time.to_string()),
        ]);
        signed.sort();
        let names: Vec<&str> = signed.iter().map(|(name, _)| *name).collect();
        let names = names.join(";");
        let lines: Vec<String> = signed
            .iter()
            .map(|(name, value)| format!("{name}:{value}"))
            .collect();
        let request = format!(
            "{method}\n{path}\n{query}\n{}\n\n{names}\n{digest}",
            lines.join("\n")
        );

        let scope = format!("{day}/{}/s3/aws4_request", self.region);
        let text = format!(
            "AWS4-HMAC-SHA256\n{time}\n{scope}\n{}",
            hex(&Sha256::digest(request))
        );
        let first_key = format!("AWS4{}", self.secret).into_bytes();
        let key = scope.split('/').fold(first_key, |key, part| mac(&key, part));
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={}",
            self.key_id,
            hex(&mac(&key, &text))
        );
        [
            ("authorization", authorization),
            ("x-amz-content-sha256", digest),
            ("x-amz-date", time.to_string()),
        ]
    }
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    // HMAC accepts a key of any length.
    let mac = Hmac::<Sha256>::new_from_slice(key);
    mac.map(|mac| mac.chain_update(text).finalize().into_bytes().to_vec())
        .unwrap_or_default()
}

/// Returns the canonical form of a query: sorted, with everything but unreserved characters percent-encoded.
pub fn encode_query(mut parameters: Vec<(&str, &str)>) -> String {
    parameters.sort_unstable();
    let encode = |(name, value): (&str, &str)| {
        value.bytes().fold(format!("{name}="), |mut text, byte| {
            if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
                text.push(char::from(byte));
            } else {
                // Writing to a `String` cannot fail.
                let _ = write!(text, "%{byte:02X}");
            }
            text
        })
    };
    parameters.into_iter().map(encode).collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_matches_the_example_in_the_reference() {
        let signer = Signer {
            key_id: "AKIAIOSFODNN7EXAMPLE".to_owned(),
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
            region: "us-east-1".to_owned(),
        };
        let parts = SignedParts {
            method: "GET",
            host: "examplebucket.s3.amazonaws.com",
            path: "/",
            query: &encode_query(vec![("prefix", "J"), ("max-keys", "2")]),
            headers: &[],
            body: &[],
        };
        let [(_, authorization), ..] =
            signer.headers(&parts, Timestamp("2013-05-24T00:00:00Z".parse().unwrap()));
        let signature = "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7";
        assert!(authorization.ends_with(signature), "{authorization}");
        assert_eq!(encode_query(vec![("token", "a/b+ =")]), "token=a%2Fb%2B%20%3D");
    }
}
