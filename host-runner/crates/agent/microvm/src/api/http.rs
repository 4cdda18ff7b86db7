//! Minimal HTTP/1.1 server support for the control socket: one request per connection, with bounded sizes.
//!
//! Follows RFC 9112. Parsing is done by `httparse`.

use std::io::{self, Read, Write};

use serde::Serialize;

/// Maximum size of the request line and headers, in bytes.
pub const HEAD_MAX: usize = 8 << 10;
/// Maximum size of the request body, in bytes.
pub const BODY_MAX: usize = 64 << 10;
/// Maximum number of header fields.
const HEADERS_MAX: usize = 32;

/// A complete HTTP request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Request method, such as `GET`.
    pub method: String,
    /// Request path, without the query string.
    pub path: String,
    /// Request body.
    pub body: Vec<u8>,
}

/// Errors from reading a request.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The client disconnected or timed out.
    #[error("cannot read the request")]
    Io(#[from] io::Error),
    /// The request is not valid HTTP.
    #[error("not an HTTP/1.1 request: {0}")]
    Malformed(httparse::Error),
    /// The request exceeds a size limit.
    #[error("{part} is longer than {max} bytes")]
    TooLong {
        /// The part that is too long: the head or the body.
        part: &'static str,
        /// The limit in bytes.
        max: usize,
    },
    /// The body length is invalid or ambiguous.
    #[error("a request body requires a valid Content-Length; Transfer-Encoding is not supported")]
    InvalidLength,
}

impl RequestError {
    /// Returns the HTTP status to respond with, or `None` if the client cannot receive a response.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Io(_) => None,
            Self::Malformed(_) | Self::InvalidLength => Some(400),
            Self::TooLong { .. } => Some(413),
        }
    }
}

/// Reads one request.
pub fn read_request(stream: &mut impl Read) -> Result<Request, RequestError> {
    let mut bytes = Vec::new();
    let (mut request, body_length, head_length) = loop {
        if let Some(parsed) = parse_head(&bytes)? {
            break parsed;
        }
        if bytes.len() >= HEAD_MAX {
            return Err(RequestError::TooLong {
                part: "the request head",
                max: HEAD_MAX,
            });
        }
        read_more(stream, &mut bytes, HEAD_MAX)?;
    };
    if body_length > BODY_MAX {
        return Err(RequestError::TooLong {
            part: "the request body",
            max: BODY_MAX,
        });
    }
    while bytes.len() < head_length + body_length {
        read_more(stream, &mut bytes, head_length + body_length)?;
    }
    request.body = bytes
        .get(head_length..head_length + body_length)
        .unwrap_or_default()
        .to_vec();
    Ok(request)
}

/// Appends the next available bytes, keeping the total within `limit`.
fn read_more(stream: &mut impl Read, bytes: &mut Vec<u8>, limit: usize) -> Result<(), RequestError> {
    let mut chunk = [0; 1024];
    let capacity = limit.saturating_sub(bytes.len()).min(chunk.len());
    let read = stream.read(chunk.get_mut(..capacity).unwrap_or_default())?;
    if read == 0 {
        return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
    }
    bytes.extend_from_slice(chunk.get(..read).unwrap_or_default());
    Ok(())
}

/// Returns the request without its body, the body length and the head length, or `None` if the head is
/// incomplete.
fn parse_head(bytes: &[u8]) -> Result<Option<(Request, usize, usize)>, RequestError> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut parsed = httparse::Request::new(&mut headers);
    let head_length = match parsed.parse(bytes).map_err(RequestError::Malformed)? {
        httparse::Status::Complete(head_length) => head_length,
        httparse::Status::Partial => return Ok(None),
    };
    let mut body_length = None;
    for header in parsed.headers.iter() {
        if header.name.eq_ignore_ascii_case("transfer-encoding") {
            return Err(RequestError::InvalidLength);
        }
        if header.name.eq_ignore_ascii_case("content-length") {
            let declared = std::str::from_utf8(header.value)
                .ok()
                .and_then(|text| text.trim().parse::<usize>().ok());
            // Conflicting lengths enable request smuggling.
            if declared.is_none() || body_length.is_some_and(|previous| Some(previous) != declared) {
                return Err(RequestError::InvalidLength);
            }
            body_length = declared;
        }
    }
    let target = parsed.path.unwrap_or_default();
    let request = Request {
        method: parsed.method.unwrap_or_default().to_owned(),
        path: target.split('?').next().unwrap_or_default().to_owned(),
        body: Vec::new(),
    };
    Ok(Some((request, body_length.unwrap_or(0), head_length)))
}

/// Writes a JSON response.
pub fn write_response(stream: &mut impl Write, status: u16, body: &impl Serialize) -> io::Result<()> {
    let body = serde_json::to_vec(body)?;
    let reason = match status {
        200 => "OK",
        400 => "Bad Request",
        404 => "Not Found",
        405 => "Method Not Allowed",
        409 => "Conflict",
        413 => "Content Too Large",
        503 => "Service Unavailable",
        _ => "Internal Server Error",
    };
    write!(
        stream,
        "HTTP/1.1 {status} {reason}\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
        body.len()
    )?;
    stream.write_all(&body)?;
    stream.flush()
}

/// Starts a newline-delimited JSON response that lasts until the connection closes.
pub fn start_stream(stream: &mut impl Write) -> io::Result<()> {
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-type: application/x-ndjson\r\nconnection: close\r\n\r\n")
}

/// Writes and flushes one line of a streaming response.
pub fn write_line(stream: &mut impl Write, body: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(body)?;
    line.push(b'\n');
    stream.write_all(&line)?;
    stream.flush()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(text: &str) -> Result<Request, RequestError> {
        read_request(&mut text.as_bytes())
    }

    #[test]
    fn parses_method_path_and_body() {
        let request =
            parse("PUT /v1/balloon?x=1 HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n{}more").unwrap();
        let expected = Request {
            method: "PUT".into(),
            path: "/v1/balloon".into(),
            body: b"{}".to_vec(),
        };
        assert_eq!(request, expected);
    }

    #[test]
    fn parses_request_delivered_byte_by_byte() {
        struct OneByteReader<'a>(&'a [u8]);
        impl Read for OneByteReader<'_> {
            fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
                let (Some((first, rest)), Some(slot)) = (self.0.split_first(), buf.first_mut()) else {
                    return Ok(0);
                };
                *slot = *first;
                self.0 = rest;
                Ok(1)
            }
        }
        let request = read_request(&mut OneByteReader(
            b"POST /v1/pause HTTP/1.1\r\ncontent-length: 3\r\n\r\nabc",
        ))
        .unwrap();
        assert_eq!(
            (request.path.as_str(), request.body.as_slice()),
            ("/v1/pause", b"abc".as_slice())
        );
    }

    #[test]
    fn rejects_oversized_ambiguous_and_malformed_requests() {
        let long = format!("GET /{} HTTP/1.1\r\n\r\n", "x".repeat(HEAD_MAX));
        assert!(matches!(
            parse(&long),
            Err(RequestError::TooLong {
                part: "the request head",
                ..
            })
        ));
        let large = format!("PUT / HTTP/1.1\r\ncontent-length: {}\r\n\r\n", BODY_MAX + 1);
        assert!(matches!(
            parse(&large),
            Err(RequestError::TooLong {
                part: "the request body",
                ..
            })
        ));
        let conflicting = "PUT / HTTP/1.1\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\nab";
        assert!(matches!(parse(conflicting), Err(RequestError::InvalidLength)));
        let chunked = "PUT / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n";
        assert!(matches!(parse(chunked), Err(RequestError::InvalidLength)));
        assert!(matches!(
            parse("PUT / HTTP/1.1\r\ncontent-length: -1\r\n\r\n"),
            Err(RequestError::InvalidLength)
        ));
        assert!(matches!(parse("GET / HT"), Err(RequestError::Io(_))));
        assert!(matches!(
            parse("\0\0\0\0 / HTTP/1.1\r\n\r\n"),
            Err(RequestError::Malformed(_))
        ));
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..2048)) {
            let _result = read_request(&mut bytes.as_slice());
        }
    }
}
