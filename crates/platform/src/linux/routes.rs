//! The default route, read over rtnetlink.
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    net::Ipv4Addr,
};

// Messages and attributes of rtnetlink(7).
const REQUEST_DUMP: u16 = 0x301;
const ERROR: u16 = 2;
const DONE: u16 = 3;
const GET_ADDRESSES: u16 = 22;
const GET_ROUTES: u16 = 26;
const IPV4: u8 = 2;
const MAIN_TABLE: u8 = 254;
const INTERFACE: u16 = 4;
const PREFERRED_SOURCE: u16 = 7;
const LOCAL: u16 = 2;

/// This machine's address on the default route.
pub fn default_host() -> io::Result<Ipv4Addr> {
    let missing =
        |what: &str| io::Error::new(io::ErrorKind::NotFound, format!("could not find default {what}"));
    let routes = dump(GET_ROUTES)?;
    let is_default = |route: &&Vec<u8>| route.get(1) == Some(&0) && route.get(4) == Some(&MAIN_TABLE);
    let route = routes.iter().find(is_default).and_then(|route| route.get(12..));
    let route = route.ok_or_else(|| missing("route"))?;
    if let Some(source) = attribute(route, PREFERRED_SOURCE) {
        return Ok(source.into());
    }
    let interface = attribute(route, INTERFACE).ok_or_else(|| missing("interface"))?;
    let addresses = dump(GET_ADDRESSES)?;
    let mut addresses = addresses.iter().filter(|address| address.get(4..8) == Some(&interface[..]));
    let address = addresses.find_map(|address| attribute(address.get(8..)?, LOCAL));
    address.map(Ipv4Addr::from).ok_or_else(|| missing("host"))
}

/// Asks the kernel for a table. Returns its messages without their headers.
fn dump(table: u16) -> io::Result<Vec<Vec<u8>>> {
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    let mut socket = File::from(socket);
    let mut request = 20_u32.to_ne_bytes().to_vec();
    request.extend([table, REQUEST_DUMP].into_iter().flat_map(u16::to_ne_bytes));
    request.extend([0; 8]);
    request.extend([IPV4, 0, 0, 0]);
    socket.write_all(&request)?;
    let (mut messages, mut buffer) = (Vec::new(), vec![0; 1 << 16]);
    loop {
        let count = socket.read(&mut buffer)?;
        let mut rest = buffer.get(..count).unwrap_or_default();
        while !rest.is_empty() {
            let (kind, message, after) = split(rest).ok_or(io::ErrorKind::InvalidData)?;
            match kind {
                DONE => return Ok(messages),
                ERROR => return Err(io::Error::other("the kernel refuses to list routes")),
                _ => messages.push(message.to_vec()),
            }
            rest = after;
        }
    }
}

/// Splits off the first message: its kind, its content, and the rest.
fn split(bytes: &[u8]) -> Option<(u16, &[u8], &[u8])> {
    let length = u32::from_ne_bytes(*bytes.first_chunk()?) as usize;
    let kind = u16::from_ne_bytes(*bytes.get(4..)?.first_chunk()?);
    let rest = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
    Some((kind, bytes.get(16..length)?, rest))
}

/// The value of an attribute, if it has four bytes.
fn attribute(mut bytes: &[u8], wanted: u16) -> Option<[u8; 4]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(*bytes.first_chunk()?));
        let kind = u16::from_ne_bytes(*bytes.get(2..)?.first_chunk()?);
        let value = bytes.get(4..length)?;
        if kind == wanted {
            return value.try_into().ok();
        }
        bytes = bytes.get(length.next_multiple_of(4)..)?;
    }
}
