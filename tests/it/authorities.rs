//! Calls with the invalid `:authority` headers of real clients. Rust clients cannot send them, so the tests write HTTP/2
//! frames.
use crate::support::{TempDir, started};
use detcd_proto::{Message as _, etcdserverpb as pb};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let [_, a, b, c] = (payload.len() as u32).to_be_bytes();
    [&[a, b, c, kind, flags][..], &stream.to_be_bytes(), payload].concat()
}

fn text(text: &str) -> Vec<u8> {
    [&[u8::try_from(text.len()).unwrap()][..], text.as_bytes()].concat()
}

/// The header block of a call, with this encoded authority field.
fn headers(authority: &[u8]) -> Vec<u8> {
    let path = [&[0x44][..], &text("/etcdserverpb.KV/Range")].concat();
    let kind = [&[0x5f][..], &text("application/grpc")].concat();
    let trailers = [&[0x40][..], &text("te"), &text("trailers")].concat();
    [&[0x83, 0x86][..], &path, authority, &kind, &trailers].concat()
}

/// Reads the key `a`. Expects the response on the next stream that ends.
async fn range(connection: &mut TcpStream, stream: u32, fields: &[u8]) -> Result<pb::RangeResponse, String> {
    let request = pb::RangeRequest { key: "a".into(), ..Default::default() }.encode_to_vec();
    let message = [&[0, 0, 0, 0, request.len() as u8][..], &request].concat();
    // Splits the header block in the middle of a field.
    let (first, rest) = fields.split_at(fields.len() / 2);
    let input = [
        frame(HEADERS, 0, stream, first),
        frame(CONTINUATION, END_HEADERS, stream, rest),
        frame(DATA, END_STREAM, stream, &message),
    ];
    connection.write_all(&input.concat()).await.unwrap();
    let mut answer = Vec::new();
    loop {
        let mut head = [0; 9];
        connection.read_exact(&mut head).await.map_err(|error| error.to_string())?;
        let [a, b, c, kind, flags, ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        connection.read_exact(&mut payload).await.map_err(|error| error.to_string())?;
        match kind {
            DATA => answer.extend(payload),
            RST_STREAM | GOAWAY => return Err(format!("frame {kind}: {payload:?}")),
            HEADERS if flags & END_STREAM != 0 => {
                return pb::RangeResponse::decode(answer.get(5..).unwrap_or_default())
                    .map_err(|error| error.to_string());
            }
            _ => {}
        }
    }
}

async fn connect(address: &str) -> TcpStream {
    let mut connection = TcpStream::connect(address).await.unwrap();
    connection.write_all(&[PREFACE, &frame(SETTINGS, 0, 0, &[])].concat()).await.unwrap();
    connection
}

#[tokio::test]
async fn calls_with_invalid_authorities_are_served() {
    let folder = TempDir::new("authorities");
    let member = started(&folder, &[]);
    assert!(member.etcdctl(&["put", "a", "found"]).status.success());
    // `#initially=[127.0.0.1:2379]` in Huffman code, as client/v3 3.5.0 sends it.
    let packed = b"\xff\xa3\x54\x64\x98\x74\x51\xea\x0f\xfd\x84\x4e\xae\x05\xc0\xb8\x6e\x09\x97\x5f\xff\xe7";
    let mut fields = vec![[&[0x41, 0x80 | packed.len() as u8], &packed[..]].concat()];
    for authority in [
        "127.0.0.1:2379",
        "127.0.0.1:2379,127.0.0.1:22379",
        "http://127.0.0.1:2379",
        "etcd-endpoints://0xc00012a000/127.0.0.1:2379",
        "run%2Fetcd.sock",
        "/run/etcd.sock",
        "my socket",
        "[::1",
        "\u{e9}tcd",
    ] {
        // The name as an index, and as a literal like gRPC's C library.
        fields.push([&[0x41][..], &text(authority)].concat());
        fields.push([&[0x40][..], &text(":authority"), &text(authority)].concat());
    }
    let mut shared = connect(&member.client).await;
    for (number, field) in fields.iter().enumerate() {
        let mut own = connect(&member.client).await;
        // The second call refers to the authority in the dynamic table, after three newer fields.
        let again = [0x80 | (62 + 3)];
        let answers = [
            range(&mut own, 1, &headers(field)).await,
            range(&mut own, 3, &headers(&again)).await,
            range(&mut shared, 2 * number as u32 + 1, &headers(field)).await,
        ];
        for (call, answer) in ["first", "second", "later"].iter().zip(answers) {
            let answer = answer.unwrap_or_else(|why| panic!("{call} call with {field:?}: {why}"));
            assert_eq!(answer.kvs[0].value, "found");
        }
    }
}
