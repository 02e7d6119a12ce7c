//! Tests with packets captured from real agents: Serf 0.9.4 (files 01 to 37) and the 2026 release
//! (38 to 42).

use std::fmt::Write;
use std::fs;
use std::path::Path;

use super::encryption_key::Key;
use super::envelope::{DecompressBuffer, EnvelopeCodec};
use super::lzw;
use super::memberlist::Message;
use super::msgpack::Writer;
use super::push_pull_state::SerfState;
use super::serf;
use super::stream::{StreamDecodeError, StreamMessage};

/// A captured packet, or everything that one side sent over a TCP connection.
struct Captured {
    name: String,
    bytes: Vec<u8>,
    is_stream: bool,
    is_request: bool,
    key: Option<Key>,
    label: &'static str,
}

fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<_> = text.chars().filter_map(|digit| digit.to_digit(16)).collect();
    digits.chunks(2).map(|pair| (pair[0] << 4 | pair[1]) as u8).collect()
}

fn captured() -> Vec<Captured> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/packets");
    let files = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
    let mut files: Vec<_> =
        files.filter(|it| it.extension().is_some_and(|it| it == "hex")).collect();
    files.sort();
    assert_eq!(files.len(), 42);
    let read = |path: &std::path::PathBuf| {
        let text = fs::read_to_string(path).unwrap();
        let (comments, lines): (Vec<_>, Vec<_>) = text.lines().partition(|it| it.starts_with('#'));
        let key = comments[0].split_once("Key (hex): ").map(|(_, key)| hex(&key[..64]));
        Captured {
            name: path.file_stem().unwrap().to_string_lossy().into_owned(),
            bytes: hex(&lines.concat()),
            is_stream: comments[1].starts_with("# TCP"),
            is_request: !text.contains("answer has no label"),
            key: key.map(|key| Key::new(&key).unwrap()),
            label: if comments[0].contains(", label prod") { "prod" } else { "" },
        }
    };
    files.iter().map(read).collect()
}

impl Captured {
    fn envelope(&self) -> EnvelopeCodec<'_> {
        EnvelopeCodec { label: self.label, keys: self.key.as_slice() }
    }

    /// Decodes the bytes and describes them, with one line per message.
    fn describe(&self, bytes: &[u8]) -> String {
        let mut lines = String::new();
        if self.is_stream {
            match self.envelope().decode_stream(&mut bytes.to_vec().into(), self.is_request) {
                Ok(content) => describe_stream(&content, &mut lines),
                Err(error) => writeln!(lines, "{error:?}").unwrap(),
            }
            return lines;
        }
        let mut bytes = bytes.to_vec();
        let mut unpacked = DecompressBuffer::<4_096, { lzw::TABLE_LEN }>::new();
        match self
            .envelope()
            .unwrap_packet(&mut bytes)
            .map(|packet| unpacked.decompress_messages(packet))
        {
            Ok(Ok(messages)) => messages.for_each(|message| describe(message, &mut lines)),
            error => writeln!(lines, "{error:?}").unwrap(),
        }
        lines
    }
}

fn describe(message: Result<Message<'_>, super::msgpack::ReadError>, lines: &mut String) {
    match message {
        Ok(Message::User(bytes)) => writeln!(lines, "{:?}", serf::Message::read(bytes)).unwrap(),
        message => writeln!(lines, "{message:?}").unwrap(),
    }
    if let Ok(message) = message {
        let mut written = Vec::new();
        message.write(&mut Writer(&mut written));
        assert_eq!(Message::read(&written), Ok(message), "it reads what it writes");
    }
}

fn describe_stream(content: &[u8], lines: &mut String) {
    match StreamMessage::read(content) {
        Ok(StreamMessage::PushPull(table)) => {
            writeln!(lines, "join: {}", table.is_join).unwrap();
            table.nodes().for_each(|node| writeln!(lines, "{node:?}").unwrap());
            writeln!(lines, "{:?}", SerfState::read(table.user_state, 100)).unwrap();
        }
        Ok(stream) => writeln!(lines, "{stream:?}").unwrap(),
        Err(error) => writeln!(lines, "{error:?}").unwrap(),
    }
}

/// Set `SWIM_WRITE_VECTORS=1` to regenerate the expected output.
#[test]
fn packets_from_real_agents_are_decoded() {
    let mut text = String::new();
    for captured in captured() {
        let lines = captured.describe(&captured.bytes);
        write!(text, "== {}\n{lines}", captured.name).unwrap();
    }
    let expected = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/packets/expected.txt");
    if std::env::var_os("SWIM_WRITE_VECTORS").is_some() {
        fs::write(&expected, &text).unwrap();
    }
    assert!(text == fs::read_to_string(expected).unwrap(), "{text}");
}

#[test]
fn truncated_or_corrupted_packets_are_harmless() {
    let mut random = fastrand::Rng::with_seed(1);
    for captured in captured() {
        for len in 0..captured.bytes.len() {
            let beginning = &captured.bytes[..len];
            if captured.is_stream {
                let opened = captured
                    .envelope()
                    .decode_stream(&mut beginning.to_vec().into(), captured.is_request);
                let is_incomplete =
                    matches!(opened, Err(StreamDecodeError::Incomplete(more)) if more > len);
                assert!(is_incomplete, "{} cut at {len}: {opened:?}", captured.name);
            } else {
                captured.describe(beginning);
            }
        }
        for _ in 0..300 {
            let mut changed = captured.bytes.clone();
            for _ in 0..random.usize(1..4) {
                let index = random.usize(..changed.len());
                changed[index] = random.u8(..);
            }
            captured.describe(&changed);
        }
    }
}
