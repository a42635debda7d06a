//! The two IP families. Each has tables of its own, with the same rules.

use std::net::IpAddr;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Family {
    #[default]
    V4,
    V6,
}

impl Family {
    pub(crate) const BOTH: [Self; 2] = [Self::V4, Self::V6];

    pub(crate) fn has(self, address: IpAddr) -> bool {
        address.is_ipv4() == (self == Self::V4)
    }

    /// What nft calls the family and its header.
    pub(crate) fn keyword(self) -> &'static str {
        self.pick("ip", "ip6")
    }

    pub(crate) fn address_type(self) -> &'static str {
        self.pick("ipv4_addr", "ipv6_addr")
    }

    pub(crate) fn loopback(self) -> &'static str {
        self.pick("127.0.0.0/8", "::1")
    }

    pub(crate) fn pick<T>(self, ipv4: T, ipv6: T) -> T {
        match self {
            Self::V4 => ipv4,
            Self::V6 => ipv6,
        }
    }
}
