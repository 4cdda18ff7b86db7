//! Incremental parser for server-sent events (SSE). Source: WHATWG HTML, 9.2.6 "Interpreting an event
//! stream".

/// Size limit for one line and for one event's data.
pub(super) const EVENT_BYTES_MAX: usize = 1024 * 1024;

/// An event whose data has not been decoded yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RawEvent {
    /// The most recent `id` field in the stream; empty if there has been none.
    pub id: String,
    pub data: String,
}

/// A line or an event exceeds [`EVENT_BYTES_MAX`].
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EventTooLarge;

/// Parses events from chunks of any size.
#[derive(Debug, Default)]
pub(super) struct SseParser {
    line: Vec<u8>,
    /// The previous byte was a CR, so a following LF is part of the same line ending.
    after_cr: bool,
    id: String,
    data: Option<String>,
}

impl SseParser {
    /// Parses the next chunk and returns the events that it completes.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Result<Vec<RawEvent>, EventTooLarge> {
        let mut events = Vec::new();
        let mut rest = chunk;
        while let Some(&first) = rest.first() {
            if std::mem::take(&mut self.after_cr) && first == b'\n' {
                rest = &rest[1..];
                continue;
            }
            let end = rest.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let (text, tail) = rest.split_at(end.unwrap_or(rest.len()));
            if self.line.len() + text.len() > EVENT_BYTES_MAX {
                return Err(EventTooLarge);
            }
            self.line.extend_from_slice(text);
            let Some(&last) = tail.first() else {
                break;
            };
            self.after_cr = last == b'\r';
            rest = &tail[1..];
            let line = std::mem::take(&mut self.line);
            events.extend(self.parse_line(&String::from_utf8_lossy(&line))?);
        }
        Ok(events)
    }

    fn parse_line(&mut self, line: &str) -> Result<Option<RawEvent>, EventTooLarge> {
        if line.is_empty() {
            let id = self.id.clone();
            return Ok(self.data.take().map(|data| RawEvent { id, data }));
        }
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "data" => {
                let buffered = self.data.as_ref().map_or(0, String::len);
                if buffered + value.len() >= EVENT_BYTES_MAX {
                    return Err(EventTooLarge);
                }
                match &mut self.data {
                    Some(data) => {
                        data.push('\n');
                        data.push_str(value);
                    }
                    None => self.data = Some(value.to_owned()),
                }
            }
            "id" if !value.contains('\0') => value.clone_into(&mut self.id),
            // Ignore comments, `event`, `retry` and unknown fields.
            _ => {}
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn event(id: &str, data: &str) -> RawEvent {
        RawEvent {
            id: id.into(),
            data: data.into(),
        }
    }

    #[test]
    fn blank_line_ends_event_and_comments_are_ignored() {
        let mut parser = SseParser::default();
        let events =
            parser.push(b": hello\nid: 7-1\nevent: x\ndata: a\ndata:b\n\ndata\n\nid: 7-2\n\ndata: c");
        assert_eq!(events, Ok(vec![event("7-1", "a\nb"), event("7-1", "")]));
        assert_eq!(parser.push(b"\n\n"), Ok(vec![event("7-2", "c")]));
    }

    #[test]
    fn accepts_cr_lf_and_crlf_line_endings() {
        let mut parser = SseParser::default();
        let mut events = Vec::new();
        for chunk in [&b"id:1\r"[..], b"\ndata:a\r\rdata:b\n", b"\r\n"] {
            events.extend(parser.push(chunk).expect("within the size limit"));
        }
        assert_eq!(events, [event("1", "a"), event("1", "b")]);
    }

    #[test]
    fn rejects_oversized_line_or_event() {
        let mut parser = SseParser::default();
        let chunk = vec![b'x'; EVENT_BYTES_MAX / 2 + 1];
        assert_eq!(parser.push(&chunk), Ok(vec![]));
        assert_eq!(parser.push(&chunk), Err(EventTooLarge));

        let mut parser = SseParser::default();
        let line = [b"data:".as_slice(), &[b'x'; 1000], b"\n"].concat();
        let error = (0..=EVENT_BYTES_MAX / 1000).find_map(|_| parser.push(&line).err());
        assert_eq!(error, Some(EventTooLarge));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..60), 0..20)) {
            let mut parser = SseParser::default();
            for chunk in chunks {
                let _ = parser.push(&chunk);
            }
        }

        #[test]
        fn result_is_independent_of_chunk_boundaries(
            text in "(id: ?[0-9]{1,3}|data: ?[a-z:]{0,6}|:[a-z]{0,4}|)(\r\n|\n|\r)", repeats in 1_usize..8, chunk_size in 1_usize..7,
        ) {
            let text = text.repeat(repeats);
            let unchunked = SseParser::default().push(text.as_bytes());
            let mut parser = SseParser::default();
            let mut events = Vec::new();
            for chunk in text.as_bytes().chunks(chunk_size) {
                events.extend(parser.push(chunk).expect("within the size limit"));
            }
            prop_assert_eq!(unchunked, Ok(events));
        }
    }
}
