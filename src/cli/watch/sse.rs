//! Splits a node's stream of server-sent events into messages. A node writes each message as one
//! `data:` line, and repeats its `id:` in the data, so all other lines are skipped.

/// Maximum length of a line. An event has a value of at most 16 KiB.
const LINE_BYTES_MAX: usize = 1 << 20;

/// The incomplete last line of a stream.
#[derive(Debug, Default)]
pub(super) struct SseDecoder {
    line: Vec<u8>,
}

impl SseDecoder {
    /// Returns the messages that `chunk` completes.
    pub(super) fn decode(&mut self, chunk: &[u8]) -> Result<Vec<String>, String> {
        let mut messages = Vec::new();
        for part in chunk.split_inclusive(|byte| *byte == b'\n') {
            if self.line.len() + part.len() > LINE_BYTES_MAX {
                return Err(format!("a line has more than {LINE_BYTES_MAX} bytes"));
            }
            self.line.extend_from_slice(part);
            if part.ends_with(b"\n") {
                if let Some(data) = self.line.strip_prefix(b"data:") {
                    let text = str::from_utf8(data).map_err(|error| error.to_string())?;
                    messages.push(text.trim().to_owned());
                }
                self.line.clear();
            }
        }
        Ok(messages)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_do_not_depend_on_chunk_size() {
        let stream = "retry: 900\n\n: ping\n\ndata: \"日本\"\n\nid: t\r\ndata:2\r\n\r\ndata: 3";
        for size in 1..=stream.len() {
            let mut decoder = SseDecoder::default();
            let chunks = stream.as_bytes().chunks(size);
            let messages: Vec<_> = chunks.flat_map(|it| decoder.decode(it).unwrap()).collect();
            assert_eq!(messages, ["\"日本\"", "2"], "chunks of {size}");
        }
    }

    #[test]
    fn overlong_line_is_refused() {
        let mut decoder = SseDecoder::default();
        assert_eq!(decoder.decode(&vec![b'x'; LINE_BYTES_MAX]), Ok(Vec::new()));
        assert!(decoder.decode(b"x").unwrap_err().contains("1048576"));
    }
}
