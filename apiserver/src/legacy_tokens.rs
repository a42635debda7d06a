//! Service-account tokens that never expire, kept in Secrets.

pub mod cleaner;

use quorate_apiserver_auth::authenticate::legacy;

use quorate_apiserver_server::server::Server;

/// The token to be kept in `secret`, for the service account of this name and uid.
pub fn issue(server: &Server, namespace: &str, secret: &str, account: &str, uid: &str) -> Result<String, String> {
    legacy::issue(server.authenticator(), namespace, secret, account, uid)
}
