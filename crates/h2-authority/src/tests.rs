use super::*;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 4;
const PADDED_WITH_PRIORITY: u8 = 0x28;

const BAD: &str = "127.0.0.1:1,127.0.0.1:2";
/// The repaired value.
const REPAIRED: &str = "aaaaaaaaaaaaaaaaaaaaaaa";

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let [_, a, b, c] = (payload.len() as u32).to_be_bytes();
    let mut bytes = vec![a, b, c, kind, flags, 0, 0, 0, 1];
    bytes.extend(payload);
    bytes
}

/// A name or value without Huffman code.
fn text(text: &str) -> Vec<u8> {
    let length = text.len();
    let mut bytes = match length {
        ..127 => vec![length as u8],
        _ => vec![127, (length - 127) as u8 | 0x80, ((length - 127) >> 7) as u8],
    };
    bytes.extend(text.as_bytes());
    bytes
}

/// Sends bytes in pieces of this size; returns the bytes that the server reads.
async fn rewrite(input: &[u8], piece: usize) -> Vec<u8> {
    let (mut client, server) = duplex(piece);
    let mut server = LenientAuthority::new(server);
    let mut output = Vec::new();
    let says = async {
        client.write_all(input).await.unwrap();
        client.shutdown().await.unwrap();
    };
    let (_, read) = tokio::join!(says, server.read_to_end(&mut output));
    read.unwrap();
    output
}

async fn expect_rewritten(input: &[u8], expected: &[u8]) {
    for piece in [1, 2, 7, 20, usize::from(u16::MAX)] {
        assert_eq!(rewrite(input, piece).await, expected, "in pieces of {piece}");
    }
}

/// A connection with one header block, in two frames that are cut at `cut`.
fn connection(block: &[u8], cut: usize) -> Vec<u8> {
    let (first, rest) = block.split_at(cut);
    // Three bytes of padding, and a priority in front.
    let headers = [&[3, 0, 0, 0, 0, 16], first, &[0; 3]].concat();
    [
        PREFACE.to_vec(),
        frame(SETTINGS, 0, &[0, 4, 0, 1, 0, 0]),
        frame(WINDOW_UPDATE, 0, &[0, 1, 0, 0]),
        frame(HEADERS, PADDED_WITH_PRIORITY, &headers),
        frame(CONTINUATION, 0, &[]),
        frame(CONTINUATION, END_HEADERS, rest),
        frame(DATA, 1, &[0x41, 1, b'%']),
    ]
    .concat()
}

#[tokio::test]
async fn an_invalid_value_is_repaired_wherever_it_is_split() {
    let long = "x".repeat(300);
    let block = |authority: &str| {
        let path = [&[0x45][..], &text("/etcdserverpb.KV/Range")].concat();
        let authority = [&[0x41][..], &text(authority)].concat();
        let token = [&[0x40][..], &text("token"), &text(&long)].concat();
        [&[0x3f, 0xe1, 0x1f, 0x83, 0x86][..], &path, &authority, &token].concat()
    };
    let (bad, repaired) = (block(BAD), block(REPAIRED));
    for cut in 0..60 {
        expect_rewritten(&connection(&bad, cut), &connection(&repaired, cut)).await;
    }
    let good = connection(&block("127.0.0.1:2379"), 40);
    expect_rewritten(&good, &good).await;
}

#[tokio::test]
async fn the_name_is_recognized_in_every_encoding() {
    let packed_name = [0x88, 0xb8, 0x3b, 0x53, 0x39, 0xec, 0x32, 0x7d, 0x7f];
    let other = [&[0x40][..], &text("te"), &text("trailers")].concat();
    let forms: [Vec<u8>; 6] = [
        vec![0x41],
        vec![0x01],
        vec![0x11],
        [&[0x40][..], &text(":authority")].concat(),
        [&[0x00][..], &packed_name].concat(),
        // By an index into the dynamic table.
        [&[0x40][..], &text(":authority"), &text("a"), &other, &other, &[0x7f, 1]].concat(),
    ];
    for form in forms {
        let block = |value| [&form[..], &text(value), &other].concat();
        expect_rewritten(&connection(&block(BAD), 0), &connection(&block(REPAIRED), 0)).await;
    }
    // Other names keep their values: by index, by a literal of the same length, by a neighbouring index.
    let beside = [&[0x40][..], &text(":authority"), &text("a"), &other, &other, &[0x7f, 0]].concat();
    for form in [vec![0x7f, 0], vec![0x44], [&[0x40][..], &text("x-protocol")].concat(), beside] {
        let input = connection(&[&form[..], &text(BAD)].concat(), 0);
        expect_rewritten(&input, &input).await;
    }
}

#[tokio::test]
async fn every_request_of_a_connection_is_repaired() {
    let call = |value| frame(HEADERS, END_HEADERS, &[&[0x41][..], &text(value)].concat());
    let input = [PREFACE.to_vec(), call("a:1"), call(BAD), call("b"), call(BAD)].concat();
    expect_rewritten(
        &input,
        &[PREFACE.to_vec(), call("a:1"), call(REPAIRED), call("b"), call(REPAIRED)].concat(),
    )
    .await;
}

#[tokio::test]
async fn an_endless_value_is_passed_on_with_bounded_memory() {
    // One byte of the value per frame.
    let mut input = [PREFACE, &frame(HEADERS, 0, &[0x41, 127, 0xff, 0x7f])].concat();
    for _ in 0..10_000 {
        input.extend(frame(CONTINUATION, 0, b"%"));
    }
    for piece in [512, input.len()] {
        let (mut client, server) = duplex(1 << 20);
        let mut server = LenientAuthority::new(server);
        client.write_all(&input).await.unwrap();
        let (mut output, mut bytes) = (Vec::<u8>::new(), vec![0; piece]);
        while output.len() < input.len() {
            let count = server.read(&mut bytes).await.unwrap();
            assert!(server.held.len() <= HELD_BYTES_MAX + READ_BYTES.max(piece), "{}", server.held.len());
            output.extend(&bytes[..count]);
        }
        assert_eq!(output, input);
        assert!(server.held.is_empty());
    }
}

#[tokio::test]
async fn an_incomplete_value_at_the_end_of_the_connection_is_passed_on() {
    let input = [PREFACE, &frame(HEADERS, 0, &[0x41, 5, b'%'])].concat();
    expect_rewritten(&input, &input).await;
}

#[tokio::test]
async fn other_protocols_are_passed_on() {
    let input = [b"PRI HTTP/1.1\r\n\r\n".to_vec(), frame(HEADERS, END_HEADERS, &[0x41, 1, b'%'])].concat();
    expect_rewritten(&input, &input).await;
}
