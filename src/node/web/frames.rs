//! Encodes and decodes the WebSocket frames (RFC 6455 §5) that carry RESP for the live page.
//!
//! RESP has its own lengths, so the ends of messages mean nothing, and the decoder yields a plain
//! stream of bytes. It passes the content of a frame on as it arrives. So a frame costs no memory,
//! whatever its length.

/// The longest frame of a client, in bytes. The page sends a longer request in several frames.
const FRAME_BYTES_MAX: u64 = 1 << 20;

/// The longest content of a control frame (§5.5).
const CONTROL_BYTES_MAX: u64 = 125;

const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
pub const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
pub const PONG: u8 = 10;

/// The FIN bit of a frame's first byte, and the MASK bit of its second.
const HIGH_BIT: u8 = 0x80;

/// Why a WebSocket ends, with the codes of §7.4.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseCode {
    Normal = 1000,
    Invalid = 1002,
    NotBinary = 1003,
    TooLong = 1009,
}

impl CloseCode {
    /// Appends a close frame with this code.
    pub fn write(self, out: &mut Vec<u8>) {
        write(CLOSE, &(self as u16).to_be_bytes(), out);
    }
}

/// Appends a frame. The frames of a server have no mask (§5.1).
pub fn write(kind: u8, content: &[u8], out: &mut Vec<u8>) {
    out.push(HIGH_BIT | kind);
    match u16::try_from(content.len()) {
        Ok(len @ ..126) => out.push(len as u8),
        Ok(len) => out.extend([126].into_iter().chain(len.to_be_bytes())),
        Err(_) => out.extend([127].into_iter().chain((content.len() as u64).to_be_bytes())),
    }
    out.extend_from_slice(content);
}

/// Reads the frames of a client.
#[derive(Default)]
pub struct WebSocketDecoder {
    /// The bytes of a frame header that is not complete yet.
    head: Vec<u8>,
    /// The frame whose content is arriving.
    frame: Option<FrameHeader>,
    /// The content of the current control frame.
    control: Vec<u8>,
    /// True between the first and the last frame of a message.
    is_in_message: bool,
    /// The content of the latest ping. Only the latest needs an answer (§5.5.3).
    pub ping: Option<Vec<u8>>,
}

struct FrameHeader {
    kind: u8,
    /// The mask, rotated so that it begins at the next byte.
    mask: [u8; 4],
    bytes_left: usize,
}

impl WebSocketDecoder {
    /// Decodes these bytes, and appends the payload of their data frames to `content`.
    ///
    /// # Errors
    /// The client has closed the WebSocket, or has broken a rule.
    pub fn read(&mut self, mut bytes: &[u8], content: &mut Vec<u8>) -> Result<(), CloseCode> {
        loop {
            let Some(frame) = &mut self.frame else {
                let Some((byte, rest)) = bytes.split_first() else { return Ok(()) };
                self.head.push(*byte);
                (bytes, self.frame) = (rest, self.take_head()?);
                continue;
            };
            let (part, rest) = bytes.split_at(bytes.len().min(frame.bytes_left));
            let into = if frame.kind >= CLOSE { &mut self.control } else { &mut *content };
            into.extend(part.iter().zip(frame.mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
            frame.mask.rotate_left(part.len() % 4);
            (bytes, frame.bytes_left) = (rest, frame.bytes_left - part.len());
            if frame.bytes_left > 0 {
                return Ok(());
            }
            let control = std::mem::take(&mut self.control);
            match frame.kind {
                CLOSE => return Err(CloseCode::Normal),
                PING => self.ping = Some(control),
                _ => {}
            }
            self.frame = None;
        }
    }

    /// The frame that `head` begins (§5.2). `None` if the head is not complete.
    fn take_head(&mut self) -> Result<Option<FrameHeader>, CloseCode> {
        let [first, second, ref rest @ ..] = self.head[..] else { return Ok(None) };
        // §5.1: a client masks every frame.
        let short_len = second.checked_sub(HIGH_BIT).ok_or(CloseCode::Invalid)?;
        let len_bytes = match short_len {
            126 => 2,
            127 => 8,
            _ => 0,
        };
        let parts = rest.split_last_chunk().filter(|(len, _)| len.len() == len_bytes);
        let Some((len, &mask)) = parts else { return Ok(None) };
        let long_len = len.iter().fold(0, |len, byte| len << 8 | u64::from(*byte));
        let len = if len_bytes == 0 { u64::from(short_len) } else { long_len };
        // No extension was agreed on, so a reserved bit makes the kind unknown.
        let (is_last, kind) = (first & HIGH_BIT != 0, first & !HIGH_BIT);
        match kind {
            TEXT => return Err(CloseCode::NotBinary),
            // §5.4: inside a message only continuations may follow, and outside a message none.
            BINARY | CONTINUATION if self.is_in_message == (kind == CONTINUATION) => {
                self.is_in_message = !is_last;
            }
            CLOSE | PING | PONG if is_last && len <= CONTROL_BYTES_MAX => {}
            _ => return Err(CloseCode::Invalid),
        }
        if len > FRAME_BYTES_MAX {
            return Err(CloseCode::TooLong);
        }
        self.head.clear();
        Ok(Some(FrameHeader { kind, mask, bytes_left: len as usize }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A frame as a client sends it. `first` is its first byte.
    fn masked(first: u8, content: &[u8]) -> Vec<u8> {
        let (mask, mut frame) = ([0x37, 0xfa, 0x21, 0x3d], Vec::new());
        write(0, content, &mut frame);
        frame.truncate(frame.len() - content.len());
        (frame[0], frame[1]) = (first, frame[1] | HIGH_BIT);
        frame.extend(mask);
        frame.extend(content.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        frame
    }

    #[test]
    fn content_arrives_whole_wherever_the_stream_is_cut() {
        // The example of §5.7, as a binary frame.
        assert_eq!(masked(0x82, b"Hello"), b"\x82\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58");
        let long: Vec<u8> = (0..70_000).map(|at| (at % 251) as u8).collect();
        let parts = [(0x02, &long[..5]), (0x89, b"ping"), (0, b""), (0x80, &long[5..300])];
        let mut stream = parts.map(|(first, content)| masked(first, content)).concat();
        stream.extend(masked(0x82, &long[300..]));
        for step in [1, 3, 7, 4096, stream.len()] {
            let (mut frames, mut content) = (WebSocketDecoder::default(), Vec::new());
            stream.chunks(step).for_each(|bytes| frames.read(bytes, &mut content).unwrap());
            assert!(content == long, "in steps of {step}");
            assert_eq!(frames.ping.as_deref(), Some(&b"ping"[..]));
        }
    }

    #[test]
    fn a_frame_against_the_rules_ends_the_stream() {
        for (bytes, end) in [
            (masked(0x88, b""), CloseCode::Normal),
            (b"\x82\x01a".to_vec(), CloseCode::Invalid),
            (masked(0x81, b"a"), CloseCode::NotBinary),
            (masked(0xc2, b"a"), CloseCode::Invalid),
            (masked(0x80, b"a"), CloseCode::Invalid),
            ([masked(0x02, b""), masked(0x82, b"a")].concat(), CloseCode::Invalid),
            (masked(0x09, b"a"), CloseCode::Invalid),
            (masked(0x89, &[0; 126]), CloseCode::Invalid),
            ([&[0x82][..], &[0xff; 13]].concat(), CloseCode::TooLong),
        ] {
            let mut content = Vec::new();
            assert_eq!(
                WebSocketDecoder::default().read(&bytes, &mut content),
                Err(end),
                "{bytes:?}"
            );
            assert!(content.is_empty());
        }
    }
}
