use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::codec::tests::{any_json, kind};

fn read(bytes: &[u8]) -> Result<Value, String> {
    decode(bytes, None, FieldValidation::Strict).map(|decoded| decoded.value).map_err(|error| error.to_string())
}

#[test]
fn strings_are_byte_strings_and_bytes_are_tagged() {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "data": {"k": "/wA="}});
    let bytes = b"\xd9\xd9\xf7\xa3\x44data\xa1\x41k\xd6\x42\xff\x00\x44kind\x46Secret\x4aapiVersion\x42v1";
    assert_eq!(encode(&secret), bytes);
    assert_eq!(read(&encode_watch_event("ADDED", bytes)), Ok(json!({"type": "ADDED", "object": secret})));
}

#[test]
fn what_other_encoders_write_is_read() {
    for (bytes, value) in [
        (&b"\xbf\x61a\x9f\x01\x38\x63\xff\xff"[..], json!({"a": [1, -100]})),
        (b"\x7f\x61a\x62bc\xff", json!("abc")),
        (b"\x83\xf9\xbe\x00\xf9\x02\x00\xfa\x3e\x80\x00\x00", json!([-1.5, 1.0 / 32768.0, 0.25])),
        (b"\x83\xd5\x41\xff\xd7\x41\x0a\xd8\x63\x41x", json!(["_w", "0a", "x"])),
        (b"\xc1\x18\x3c", json!("1970-01-01T00:01:00Z")),
    ] {
        assert_eq!(read(bytes), Ok(value));
    }
}

#[test]
fn what_json_cannot_say_is_refused() {
    for (bytes, why) in [
        (&b"\x9b\x7f\xff\xff\xff\xff\xff\xff\xff"[..], "unexpected EOF"),
        (b"\x01\x02", "cbor: 1 bytes of extraneous data starting at index 1"),
        (b"\xa2\x41a\x01\x61a\x02", "cbor: found duplicate map key \"a\" at map element index 1"),
        (b"\xa1\x01\x01", "cbor: cannot unmarshal positive integer into Go value of type string"),
        (b"\xf9\x7e\x00", "cbor: data item of cbor type primitives is not accepted by protocol: floating-point NaN"),
        (b"\xc2\x41\x01", "cbor: data item of cbor type tag is not accepted by protocol: bignum"),
        (b"\x61\xff", "cbor: invalid UTF-8 string"),
        (&vec![0x81; 100_000], "exceeded max depth"),
        (&vec![0xc6; 100_000], "unexpected EOF"),
    ] {
        assert_eq!(read(bytes), Err(why.to_owned()));
    }
}

#[test]
fn the_first_unknown_field_is_told() {
    let bytes = encode(&json!({"data": {"a": "b"}, "other": 1, "another": 2}));
    let warnings = vec!["cbor: found unknown field at map element index 1".to_owned()];
    let decoded = decode(&bytes, Some(kind("v1", "ConfigMap")), FieldValidation::Warn);
    assert_eq!(decoded, Ok(Decoded { value: json!({"data": {"a": "b"}}), warnings }));
}

proptest! {
    #[test]
    fn what_is_written_is_read(value in any_json()) {
        prop_assert_eq!(read(&encode(&value)), Ok(value));
    }
}
