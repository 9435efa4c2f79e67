//! Connections with HTTP/1.1. They pass unread and without faults; only their calls of the API are counted.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The beginnings of the paths of the JSON gateway and of the API of etcd 2, behind the method.
const API: [&[u8]; 2] = [b" /v3", b" /v2/keys"];

/// Passes bytes until both sides have ended. `count` gets numbers of calls.
pub async fn pass(client: &mut TcpStream, member: &mut TcpStream, count: impl Fn(usize)) {
    let ((mut from_client, mut to_client), (mut from_member, mut to_member)) =
        (client.split(), member.split());
    let requests = async {
        let mut chunk = vec![0; 16 << 10];
        while let Ok(read @ 1..) = from_client.read(&mut chunk).await {
            let chunk = &chunk[..read];
            count(API.iter().map(|path| chunk.windows(path.len()).filter(|part| part == path).count()).sum());
            if to_member.write_all(chunk).await.is_err() {
                break;
            }
        }
        to_member.shutdown().await.ok();
    };
    let answers = async {
        tokio::io::copy(&mut from_member, &mut to_client).await.ok();
        to_client.shutdown().await.ok();
    };
    tokio::join!(requests, answers);
}
