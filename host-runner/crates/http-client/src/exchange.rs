//! The transport for protocol libraries that bring their own requests, such as those for ACME and OpenID Connect.

use std::io;
use std::time::Duration;

use hyper::{Request, Response};
use reqwest::{Certificate, Client, redirect};

const TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Sends small requests, and follows no redirects.
#[derive(Debug, Clone)]
pub struct Exchange(Client);

impl Exchange {
    /// Creates a client that trusts the root certificates in the PEM text `extra_roots` besides those of the host.
    pub fn new(extra_roots: Option<&str>) -> io::Result<Self> {
        let roots = extra_roots
            .map(crate::pem::certificates)
            .transpose()
            .map_err(io::Error::other)?;
        let roots: Result<Vec<_>, _> = roots
            .iter()
            .flatten()
            .map(|root| Certificate::from_der(root))
            .collect();
        let builder = crate::builder()
            .timeout(TIMEOUT)
            .redirect(redirect::Policy::none());
        roots
            .and_then(|roots| builder.tls_certs_merge(roots).build())
            .map(Self)
            .map_err(io::Error::other)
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
