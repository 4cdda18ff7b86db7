//! The transport for protocol libraries that bring their own requests, such as those for ACME and OpenID Connect.

use std::io;
use std::time::Duration;

use hyper::{Request, Response};
use reqwest::{Client, redirect};

use crate::ServerTrust;

const TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Sends small requests, and follows no redirects.
#[derive(Debug, Clone)]
pub struct Exchange(Client);

impl Exchange {
    /// Creates a client that trusts the certificates in the PEM text `extra_roots` besides the host's authorities.
    pub fn new(extra_roots: Option<&str>) -> io::Result<Self> {
        let tls = ServerTrust::with_host_roots(extra_roots).and_then(ServerTrust::into_client_config);
        let builder = crate::builder()
            .timeout(TIMEOUT)
            .redirect(redirect::Policy::none())
            .tls_backend_preconfigured(tls.map_err(io::Error::other)?);
        builder.build().map(Self).map_err(io::Error::other)
    }

    /// Sends a request, and reads a response of at most 1 MiB.
    pub async fn send(self, request: Request<Vec<u8>>) -> io::Result<Response<Vec<u8>>> {
        let request = request.try_into().map_err(io::Error::other)?;
        let mut received = self.0.execute(request).await.map_err(io::Error::other)?;
        let mut response = Response::new(Vec::new());
        *response.status_mut() = received.status();
        *response.headers_mut() = received.headers().clone();
        while let Some(chunk) = received.chunk().await.map_err(io::Error::other)? {
            if response.body().len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(io::Error::other("the response is larger than 1 MiB"));
            }
            response.body_mut().extend_from_slice(&chunk);
        }
        Ok(response)
    }
}
