//! Networks in name constraints.
use crate::Error;
use std::{fmt, net::IpAddr};

/// The address that 4 or 16 bytes encode.
pub fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// An address and a mask. The address can have bits that the mask ignores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Network {
    address: IpAddr,
    mask: IpAddr,
}

#[derive(Clone, Debug, Default)]
pub struct Networks(Vec<Network>);

impl Networks {
    pub fn add(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.0.push(Network::read(bytes)?);
        Ok(())
    }

    /// Sorts the networks by address, and leaves out each that lies inside the one before.
    pub fn sort(&mut self) {
        self.0.sort();
        self.0.dedup_by(|next, kept| kept.contains(next.address) && kept.contains(next.last()));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The network with this address, found as in Go: only the nearest one at or before the address counts, or else the
    /// first. So one that is written with ignored bits can be missed.
    pub fn find(&self, address: IpAddr) -> Option<impl fmt::Display> {
        let of_version = |network: &&Network| network.address.is_ipv4() == address.is_ipv4();
        let networks: Vec<Network> = self.0.iter().filter(of_version).copied().collect();
        let next = networks.partition_point(|network| network.address < address);
        let exact = networks.get(next).filter(|network| network.address == address);
        let nearest = networks.get(next.saturating_sub(1)).filter(|network| network.contains(address));
        exact.or(nearest).copied()
    }
}

impl Network {
    fn read(bytes: &[u8]) -> Result<Network, Error> {
        let (base, mask) = bytes.split_at(bytes.len() / 2);
        let ones = mask.iter().map(|byte| byte.leading_ones()).sum::<u32>() as usize;
        let Some((address, mask_address)) = address(base).zip(address(mask)) else {
            return Err(Error(format!("x509: IP constraint contained value of length {}", bytes.len())));
        };
        // In a valid mask, all ones stand before the zeros.
        let is_valid = mask.iter().enumerate().all(|(index, byte)| {
            let expected = ones.saturating_sub(index * 8).min(8);
            byte.count_ones() as usize == expected && byte.leading_ones() as usize == expected
        });
        match is_valid {
            true => Ok(Network { address, mask: mask_address }),
            false => {
                let mask: String = mask.iter().map(|byte| format!("{byte:02x}")).collect();
                Err(Error(format!("x509: IP constraint contained invalid mask {mask}")))
            }
        }
    }

    fn contains(self, address: IpAddr) -> bool {
        match (self.address, self.mask, address) {
            (IpAddr::V4(own), IpAddr::V4(mask), IpAddr::V4(other)) => (own & mask) == (other & mask),
            // Go takes `::ffff:10.0.0.1` for an address of version 4, which no other network contains.
            (IpAddr::V6(own), IpAddr::V6(mask), IpAddr::V6(other)) => {
                own.to_ipv4_mapped().is_some() == other.to_ipv4_mapped().is_some()
                    && (own & mask) == (other & mask)
            }
            _ => false,
        }
    }

    fn last(self) -> IpAddr {
        match (self.address, self.mask) {
            (IpAddr::V4(own), IpAddr::V4(mask)) => (own | !mask).into(),
            (IpAddr::V6(own), IpAddr::V6(mask)) => (own | !mask).into(),
            (own, _) => own,
        }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ones = match self.mask {
            IpAddr::V4(mask) => mask.to_bits().count_ones(),
            IpAddr::V6(mask) => mask.to_bits().count_ones(),
        };
        write!(f, "{}/{ones}", self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mask_has_its_ones_first() {
        assert!(Network::read(&[10, 0, 0, 0, 255, 240, 0, 0]).is_ok());
        assert!(Network::read(&[10, 0, 0, 0, 255, 0, 255, 0]).is_err());
        assert!(Network::read(&[10, 0, 0, 0, 255, 0x0f, 0, 0]).is_err());
        assert!(Network::read(&[10, 0, 0]).is_err());
    }

    #[test]
    fn the_nearest_network_counts() {
        let mut networks = Networks::default();
        let mut find = |add: &[u8], address: [u8; 4]| {
            networks.add(add).expect("it is valid");
            networks.sort();
            networks.find(address.into()).map(|network| network.to_string())
        };
        assert_eq!(find(&[10, 0, 0, 9, 255, 255, 255, 0], [10, 0, 0, 2]).as_deref(), Some("10.0.0.9/24"));
        assert_eq!(find(&[10, 0, 0, 1, 255, 255, 255, 255], [10, 0, 0, 2]), None);
        assert_eq!(find(&[10, 0, 0, 0, 255, 0, 0, 0], [10, 0, 0, 2]).as_deref(), Some("10.0.0.0/8"));
    }
}
