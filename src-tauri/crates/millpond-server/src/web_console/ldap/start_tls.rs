//! The STARTTLS exchange, whose response is the only one that anybody on the way can forge. The library would parse one of
//! any size, recursively, so a deeply nested one would overflow the stack. Source: RFC 4511, section 4.14.

use ldap3::LdapError;
use ldap3::asn1::{StructureTag, parse_tag};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use url::Url;

use super::fault::LdapFault;

const DEFAULT_PORT: u16 = 389;
const REQUEST: &[u8] = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037";
/// Leaves room for a diagnostic message.
const RESPONSE_BYTES_MAX: u64 = 512;

/// Returns a connection on which the server expects the TLS handshake.
pub(super) async fn start_tls(url: &Url) -> Result<std::net::TcpStream, LdapFault> {
    let host = url.host_str().unwrap_or_default();
    let port = url.port().unwrap_or(DEFAULT_PORT);
    let mut stream = TcpStream::connect(format!("{host}:{port}"))
        .await
        .map_err(LdapError::from)?;
    stream.write_all(REQUEST).await.map_err(LdapError::from)?;

    let mut response = Vec::new();
    let mut reader = (&mut stream).take(RESPONSE_BYTES_MAX);
    let message = loop {
        if reader.read_buf(&mut response).await.map_err(LdapError::from)? == 0 {
            return Err(LdapFault::Malformed);
        }
        if let Ok((_, message)) = parse_tag(&response) {
            break message;
        }
    };

    match result_code(message).as_deref() {
        Some([0]) => Ok(stream.into_std().map_err(LdapError::from)?),
        Some([code]) => Err(LdapFault::Refused(format!("STARTTLS, with the code {code}"))),
        _ => Err(LdapFault::Malformed),
    }
}

fn result_code(message: StructureTag) -> Option<Vec<u8>> {
    let operation = message.expect_constructed()?.into_iter().nth(1)?;
    operation
        .expect_constructed()?
        .into_iter()
        .next()?
        .expect_primitive()
}
