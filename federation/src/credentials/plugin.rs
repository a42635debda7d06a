//! Runs a kubeconfig's exec plugin for `quorate federation join`, on the user's machine. No hub calls this.

use std::io::IsTerminal;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_api::kubeconfig::{Kubeconfig, Section};
use quorate_env::Clock;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::process::Command;

use super::minify;
use crate::client::{items, text};

/// Long enough for a login in a browser.
const TIMEOUT: Duration = Duration::from_mins(2);
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

/// As [`minify`], with the plugin's credential in place of the plugin. `folder` has the kubeconfig.
pub async fn resolve(kubeconfig: &str, context: Option<&str>, folder: &Path, clock: &Clock) -> Result<Value, String> {
    let mut file = Kubeconfig::parse(kubeconfig.as_bytes()).unwrap_or_default();
    if let Some(context) = context {
        file.use_context(context);
    }
    let cluster = file.current(Section::Cluster);
    let mut user = file.current(Section::User).clone();
    if !user["exec"].is_object() {
        return minify(kubeconfig, context);
    }

    // A kubeconfig that is refused anyway runs nothing.
    let exec = user["exec"].take();
    let single = Kubeconfig::single(("member", cluster.clone()), ("member", user));
    let mut minified = minify(&single.into_json().to_string(), None)?;

    let result = clock.timeout(TIMEOUT, run(&exec, cluster, folder)).await;
    let result = result.unwrap_or_else(|_| Err(format!("gave no credential within {} s", TIMEOUT.as_secs())));
    minified["users"][0]["user"] = result.map_err(|problem| {
        format!("the credential plugin {} {problem}; see that kubectl works with this kubeconfig", exec["command"])
    })?;
    Ok(minified)
}

fn command(exec: &Value, cluster: &Value, folder: &Path) -> Command {
    let is_interactive = exec["interactiveMode"] != "Never" && std::io::stdin().is_terminal();
    let mut request =
        json!({"apiVersion": exec["apiVersion"], "kind": "ExecCredential", "spec": {"interactive": is_interactive}});
    if exec["provideClusterInfo"] == true {
        let extension =
            items(cluster, "/extensions").iter().find(|it| it["name"] == "client.authentication.k8s.io/exec");
        request["spec"]["cluster"] = cluster.clone();
        request["spec"]["cluster"]["config"] = json!(extension.map(|it| &it["extension"]));
    }

    let program = text(exec, "/command");
    let mut command = Command::new(if program.contains('/') { folder.join(program) } else { program.into() });
    command
        .args(items(exec, "/args").iter().map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned)))
        .envs(items(exec, "/env").iter().map(|variable| (text(variable, "/name"), text(variable, "/value"))))
        .env("KUBERNETES_EXEC_INFO", request.to_string())
        .stdin(if is_interactive { Stdio::inherit() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    command
}

/// The fields of a kubeconfig's user. No error quotes the output, which may hold a token.
async fn run(exec: &Value, cluster: &Value, folder: &Path) -> Result<Value, String> {
    let failed =
        |error: std::io::Error| format!("cannot be run: {error} {}", text(exec, "/installHint")).trim_end().to_owned();
    let mut child = command(exec, cluster, folder).spawn().map_err(failed)?;
    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(OUTPUT_BYTES_MAX).read_to_end(&mut output).await.map_err(failed)?;
    }
    let exit = child.wait().await.map_err(failed)?;
    if !exit.success() {
        return Err(format!("failed ({exit})"));
    }

    let answer: Value = serde_json::from_slice(&output).unwrap_or_default();
    match ["/status/token", "/status/clientCertificateData", "/status/clientKeyData"].map(|field| text(&answer, field))
    {
        ["", "", _] | ["", _, ""] => Err("printed no ExecCredential with a token or a certificate".to_owned()),
        ["", certificate, key] => Ok(
            json!({"client-certificate-data": STANDARD.encode(certificate), "client-key-data": STANDARD.encode(key)}),
        ),
        [token, ..] => Ok(json!({ "token": token })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn user(exec: Value) -> Result<Value, String> {
        let file =
            Kubeconfig::single(("eu", json!({"server": "https://eu.example"})), ("ann", json!({ "exec": exec })));
        Ok(resolve(&file.to_yaml(), None, Path::new("/bin"), &Clock::real()).await?["users"][0]["user"].take())
    }

    #[tokio::test]
    async fn only_the_credential_is_kept_and_a_failure_names_the_plugin() {
        let env = json!([{"name": "ANSWER", "value": r#"{"status": {"token": "issued"}}"#}]);
        let working = json!({"command": "./sh", "args": ["-c", "echo $ANSWER"], "env": env});
        assert_eq!(user(working).await, Ok(json!({"token": "issued"})));

        for (command, problem) in [("./absent", "cannot be run"), ("false", "failed"), ("true", "printed no")] {
            let error = user(json!({ "command": command })).await.unwrap_err();
            assert!(error.contains(&format!("{command:?} {problem}")), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_plugin_that_hangs_times_out() {
        let error = user(json!({"command": "sleep", "args": ["1000"]})).await.unwrap_err();
        assert!(error.contains("gave no credential within 120 s"), "{error}");
    }
}
