//! `quorate member token` and `quorate member join`: a new member gets the PKI and the cluster's settings by one token.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use quorate_api::quorate::join::MemberRequest;
use quorate_api::quorate::members::Change;
use quorate_api::quorate::routes::MEMBERS_PATH;
use quorate_apiserver::bootstrap::token::Token;
use quorate_apiserver_pki::{self as pki, write_private};
use quorate_env::Env;
use quorate_node::connection::join::{self, JoinError};
use quorate_operations::settings::Handover;
use quorate_reflector::client::{items, text};
use serde_json::{Value, json};

use crate::command;
use crate::flags::commands::{Client, MemberJoin};
use crate::flags::{self, default_paths, sharing};

/// That of the invitation in the store.
const LIFETIME: Duration = Duration::from_secs(3600);
const SECRETS_PATH: &str = "/api/v1/namespaces/kube-system/secrets";

/// `ID.SECRET.HASH.INVITATION`: a node's token, and a part that no Secret holds.
pub(super) async fn create(flags: &Client, env: &Env) -> anyhow::Result<String> {
    let ca_hash = command::token::ca_hash(flags)?;
    let api = command::token::connect(flags).await?;
    let invitation = format!("{:016x}{:016x}", env.random.u64(), env.random.u64());
    let invite = json!(Change::Invite { digest: pki::digest(invitation.as_bytes()) });

    // Only asks for the right, so that a user who may not invite leaves no token behind.
    post(&api, MEMBERS_PATH, &invite).await?;

    let token = Token::generate(env);
    let mut secret = token.object(env, LIFETIME);
    secret["stringData"] = json!({"description": "adds a member"});
    let secret = post(&api, SECRETS_PATH, &secret).await.context("the token cannot be stored")?;

    post(&api, &format!("{MEMBERS_PATH}?tokenUid={}", text(&secret, "/metadata/uid")), &invite).await?;
    Ok(format!("{}.{invitation}\n", token.with_ca_hash(&ca_hash)))
}

async fn post(api: &kube::Client, path: &str, body: &Value) -> anyhow::Result<Value> {
    let request = http::Request::post(path).header(http::header::CONTENT_TYPE, "application/json");
    api.request(request.body(serde_json::to_vec(body)?)?).await.map_err(command::said)
}

pub(super) async fn join(flags: &MemberJoin, env: &Env) -> anyhow::Result<String> {
    let parts = flags.token.trim().rsplit_once('.');
    let Some((token, invitation)) = parts.and_then(|(token, rest)| Some((join::Token::parse(token).ok()?, rest)))
    else {
        bail!("--token: expected what `quorate member token` prints; a node's token cannot join a member");
    };
    let (name, server) = (default_paths::name(flags.name.as_deref())?, flags.server.trim_start_matches("https://"));
    let server = flags::address("--server", server.trim_end_matches('/'))?;
    flags::zone(&flags.zone)?;
    flags::told_address("--peer", flags.peer.ip())?;
    own_address("--peer", flags.peer)?;
    flags.listen.map_or(Ok(()), |listen| own_address("--listen", listen))?;
    let data_dir = std::path::absolute(default_paths::data_dir(flags.data_dir.as_deref())?)?;
    let out = flags.out.clone().unwrap_or_else(|| data_dir.join("server.yaml"));
    for taken in [data_dir.join("store"), data_dir.join("pki"), data_dir.join(Handover::DIRECTORY), out.clone()] {
        ensure!(!taken.exists(), "{} exists; remove it, or choose another --data-dir or --out", taken.display());
    }
    default_paths::create_private_dir(&data_dir)?;
    default_paths::check_writable("--out", &out, &data_dir)?;

    let request =
        MemberRequest { member: name.clone(), peer_address: flags.peer.to_string(), invitation: invitation.to_owned() };
    let answer = join::post(&server, &token, &json!(request), env).await.map_err(|error| match error {
        JoinError::Refused(why) if why.contains("Unauthorized") => {
            anyhow!("the token is used up, deleted or expired; create one with `quorate member token`")
        }
        JoinError::Refused(why) if why.contains("another member has this") => anyhow!(
            "the cluster refuses the member: {why}; choose another, or free it with `quorate member remove` if that \
             member is no longer needed"
        ),
        JoinError::Refused(why) => anyhow!("the cluster refuses the member: {why}"),
        JoinError::ForeignToken { .. } => anyhow!("the token belongs to another cluster than {server}"),
        JoinError::Unreachable(_, why) => anyhow!("--server {server}: no answer: {why}"),
        other => other.into(),
    })?;

    let port = server.rsplit(':').next().unwrap_or_default().parse()?;
    let own = json!({
        "name": name, "zone": flags.zone, "data-dir": data_dir, "listen-peer": flags.peer,
        "listen": flags.listen.unwrap_or_else(|| SocketAddr::new(flags.peer.ip(), port)),
    });
    save(&answer, &own, &data_dir, &out, env)
        .with_context(|| format!("member {name} is added, but not set up; join again with a new token"))?;
    let missing = missing_flags(&answer, &server);
    Ok(format!("{missing}member {name} is added; start it with\n  quorate server --config {}\n", out.display()))
}

/// A member of 0.3.0 hands over only some flags, and names the rest.
fn missing_flags(answer: &Value, server: &str) -> String {
    let names = items(answer, "/setup/otherFlags").iter().map(|name| text(name, ""));
    let flags: Vec<String> = names.filter(|name| !sharing::is_local(name)).map(|name| format!("--{name}")).collect();
    if flags.is_empty() {
        return String::new();
    }

    format!("{server} runs an older release, which does not hand over {}; add them to the command\n", flags.join(", "))
}

/// Checked before the token is spent on a member that could never start.
fn own_address(flag: &str, address: SocketAddr) -> anyhow::Result<()> {
    let mut any_port = address;
    any_port.set_port(0);
    let is_foreign = TcpListener::bind(any_port).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable);
    ensure!(!is_foreign, "{flag} {address}: this machine does not have that address; use one of its own");
    Ok(())
}

fn save(answer: &Value, own: &Value, data_dir: &Path, out: &Path, env: &Env) -> anyhow::Result<()> {
    let handover: Handover = serde_json::from_value(answer["setup"].clone())?;
    ensure!(!handover.pki.is_empty(), "the answer has no PKI");
    let shared = json!(handover.install(data_dir, &env.random)?);

    let partial = data_dir.join("pki.partial");
    default_paths::create_private_dir(&partial)?;
    for (name, content) in &handover.pki {
        write_private(
            &partial.join(Path::new(name).file_name().context("a file of the PKI has no name")?),
            content.as_bytes(),
            env,
        )?;
    }
    let members =
        items(answer, "/members").iter().map(|own| format!("{}={}", text(own, "/name"), text(own, "/peerAddress")));
    let membership = json!({"join": true, "initial-members": members.collect::<Vec<_>>()});
    let all = [own, &membership, &shared].into_iter().filter_map(Value::as_object).flatten();
    // JSON values are YAML too.
    let lines: Vec<String> = all.map(|(name, value)| format!("{name}: {value}\n")).collect();
    write_private(out, lines.concat().as_bytes(), env)?;
    Ok(quorate_env::durable::rename(&partial, &data_dir.join("pki"))?)
}
