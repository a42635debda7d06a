//! The words of `spec.usages`, as a certificate says them.

use rcgen::{ExtendedKeyUsagePurpose as Extended, KeyUsagePurpose as Basic};

pub(super) fn basic(word: &str) -> Option<Basic> {
    Some(match word {
        "signing" | "digital signature" => Basic::DigitalSignature,
        "content commitment" => Basic::ContentCommitment,
        "key encipherment" => Basic::KeyEncipherment,
        "key agreement" => Basic::KeyAgreement,
        "data encipherment" => Basic::DataEncipherment,
        "cert sign" => Basic::KeyCertSign,
        "crl sign" => Basic::CrlSign,
        "encipher only" => Basic::EncipherOnly,
        "decipher only" => Basic::DecipherOnly,
        _ => return None,
    })
}

pub(super) fn extended(word: &str) -> Option<Extended> {
    let of_pkix = |last| Extended::Other(vec![1, 3, 6, 1, 5, 5, 7, 3, last]);
    Some(match word {
        "any" => Extended::Any,
        "server auth" => Extended::ServerAuth,
        "client auth" => Extended::ClientAuth,
        "code signing" => Extended::CodeSigning,
        "email protection" | "s/mime" => Extended::EmailProtection,
        "ipsec end system" => of_pkix(5),
        "ipsec tunnel" => of_pkix(6),
        "ipsec user" => of_pkix(7),
        "timestamping" => Extended::TimeStamping,
        "ocsp signing" => Extended::OcspSigning,
        "microsoft sgc" => Extended::Other(vec![1, 3, 6, 1, 4, 1, 311, 10, 3, 3]),
        "netscape sgc" => Extended::Other(vec![2, 16, 840, 1, 113_730, 4, 1]),
        _ => return None,
    })
}
