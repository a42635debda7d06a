//! Writes JSON into a buffer.

/// Writing JSON to memory fails for no value that this crate makes.
pub fn push_json<T: serde::Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) {
    if let Err(error) = serde_json::to_writer(&mut *out, value) {
        tracing::error!(%error, "writing JSON");
    }
}
