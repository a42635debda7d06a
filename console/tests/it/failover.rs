//! The console outlives the member of its kubeconfig.

use std::sync::atomic::Ordering;

use crate::harness::{Console, Page};

async fn connected() -> (Console, Page) {
    let console = Console::start().await;
    let mut page = console.page().await;
    page.shows("/Node/from-a/name", "from-a").await;
    page.shows("/console/quorum/members/0/state", "follower").await;
    (console, page)
}

async fn has_moved(console: &Console, page: &mut Page) {
    page.shows("/console/quorum/via", "b").await;
    page.shows("/console/quorum/members/0/state", "unreachable").await;
    page.shows("/Node/from-b/name", "from-b").await;
    let requests = console.members[1].requests.lock().clone();
    let first = requests.iter().find(|request| request.starts_with("GET /api/v1/nodes")).unwrap();
    assert!(first.contains("watch=true") && first.contains("resourceVersion=2"), "it did not resume: {first}");
}

#[tokio::test]
async fn watches_resume_on_another_member_when_their_own_dies() {
    let (console, mut page) = connected().await;
    console.members[0].kill().await;
    has_moved(&console, &mut page).await;

    console.members[1].kill().await;
    page.shows("/console/quorum/lost", "Connection refused (os error 111)").await;
    assert_eq!(page.tables["Node"]["listed"]["name"], "listed");
}

#[tokio::test]
async fn watches_resume_on_another_member_when_their_own_falls_silent() {
    let (console, mut page) = connected().await;
    console.members[0].is_silent.store(true, Ordering::Relaxed);
    has_moved(&console, &mut page).await;
}
