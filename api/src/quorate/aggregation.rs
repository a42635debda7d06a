//! What the API server records about aggregated servers, for the controllers.

/// A condition of an APIService, present only while it is true: when its server last answered, it had no namespaced resource
/// that can be deleted. The deletion of a namespace does not wait for such a server.
pub const NO_NAMESPACED_OBJECTS_CONDITION: &str = "quorate.io/NoNamespacedObjects";
