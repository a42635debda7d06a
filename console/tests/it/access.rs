//! Who is answered, and what can be asked for.

use http::Method;
use quorate_env::{Env, Scope};
use serde_json::json;

use crate::harness::{Console, config, whole};
use crate::member;

#[tokio::test]
async fn nothing_is_served_without_the_token() {
    let console = Console::start().await;
    let other = Console::start().await.token;
    let refusal = "Missing or wrong token. Open the URL that `quorate console` printed; each start has a new one.\n";
    for path in ["/", "/main.js", "/stream", &format!("/{other}/stream"), &format!("/?token={}", console.token)] {
        assert_eq!(
            whole(console.send(Method::GET, &console.address, path).await).await,
            (403, refusal.into()),
            "{path}"
        );
    }
    let page = console.get("").await;
    assert!(
        page.headers()["content-security-policy"]
            .to_str()
            .unwrap()
            .starts_with("default-src 'none'; script-src 'self';")
    );
    assert_eq!(page.headers()["referrer-policy"], "no-referrer");
    assert!(whole(page).await.1.starts_with("<!doctype html>"));

    let without_slash = console.send(Method::GET, &console.address, &format!("/{}", console.token)).await;
    assert_eq!(without_slash.headers()["location"], format!("/{}/", console.token));
}

#[tokio::test]
async fn a_host_that_is_not_loopback_is_refused_even_with_the_token() {
    let console = Console::start().await;
    let path = format!("/{}/", console.token);
    for (host, code) in [("localhost:9000", 200), ("console.example:80", 403), ("", 403)] {
        assert_eq!(console.send(Method::GET, host, &path).await.status(), code, "{host}");
    }
}

#[tokio::test]
async fn a_bad_start_names_the_cause_and_the_next_step() {
    let (env, scope) = (Env::real(), Scope::root("test"));
    let member = &member::cluster(&["a"], &scope).await[0];
    let refusal = async |listen: &str| {
        quorate_console::start(config(member.address, listen), &env, &scope).await.unwrap_err().to_string()
    };
    assert!(refusal("0.0.0.0:0").await.starts_with("0.0.0.0:0 is not a loopback address"));
    let taken = member.address.to_string();
    assert_eq!(refusal(&taken).await, format!("cannot listen on {taken} (choose another address with --listen)"));
    // Bound, since another test could take a free port.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = closed.local_addr().unwrap();
    let error = quorate_console::start(config(address, "127.0.0.1:0"), &env, &scope).await.unwrap_err();
    let expected =
        "Connection refused (os error 111); check that this member runs and the kubeconfig is for its cluster";
    assert_eq!(error.to_string(), format!("cannot reach {address}: {expected}"));
}

#[tokio::test]
async fn only_reads_of_what_the_page_shows_reach_the_cluster() {
    let console = Console::start().await;
    for method in [Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
        let answer = console.send(method, &console.address, &format!("/{}/detail/Pod/shop/web", console.token)).await;
        assert_eq!(whole(answer).await, (405, "The console is read-only. Make changes with kubectl.\n".into()));
    }
    for (path, code) in [
        ("api/v1/secrets", 404),
        ("detail/Secret/shop/password", 404),
        ("detail/Pod/../secrets", 400),
        ("detail/Pod/shop/web%2Fexec", 400),
        ("logs/shop/web/main&secrets=1", 400),
    ] {
        assert_eq!(console.get(path).await.status(), code, "{path}");
    }
    let (code, message) = whole(console.get("why/shop/web").await).await;
    assert!(code == 502 && message.contains("read-only, and does not send DELETE requests"), "{message}");

    let log = console.get("logs/shop/web/main").await;
    assert_eq!(log.headers()["content-type"], "text/plain; charset=utf-8");
    assert_eq!(whole(log).await, (200, "<b>a line</b>\n".into()));

    let requests: Vec<String> = console.members.iter().flat_map(|member| member.requests.lock().clone()).collect();
    assert!(requests.iter().all(|request| request.starts_with("GET ") && !request.contains("secret")), "{requests:?}");
    let about_the_pod: Vec<&String> = requests.iter().filter(|request| request.contains("/shop/")).collect();
    assert_eq!(about_the_pod, ["GET /api/v1/namespaces/shop/pods/web/log?container=main&tailLines=500&follow=true"]);
}

#[tokio::test]
async fn what_the_user_may_not_read_is_reported_and_the_rest_is_shown() {
    let console = Console::start().await;
    let mut page = console.page().await;
    page.shows("/watches/Pod", json!({"code": 403, "message": "pods is forbidden"})).await;
    page.shows("/Node/listed/name", "listed").await;
    assert_eq!(whole(console.get("logs/other/web/main").await).await, (403, "pods is forbidden\n".into()));
}
