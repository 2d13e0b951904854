//! Machines of Magnum, against the stand-in for OpenStack.

use super::openstack::{CREDENTIAL, PASSWORD, start};
use super::stand_in::{ApiFault, ApiReply};
use super::{settle, words};
use axum::http::Method;
use kopsrun::healing::clouds::{CloudProvider, CloudSettings, PowerState, ReplacementStage};
use kopsrun::secret::Secret;
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn open_with(url: &str, auth: Value) -> Box<dyn CloudProvider> {
    let mut settings = json!({ "kind": "magnum", "cluster": "c418", "region": "RegionOne", "timeout": "2s", "auth": auth });
    settings["auth"]["auth_url"] = json!(url);
    let settings: CloudSettings = serde_json::from_value(settings).expect("settings");
    let secret = Secret::new(PASSWORD.to_owned());
    settings
        .open("mag".to_owned(), Some(secret), None)
        .expect("it opens")
}

fn open(url: &str) -> Box<dyn CloudProvider> {
    open_with(url, json!({ "username": "healer", "project_name": "prod" }))
}

/// Requests that aren't about tokens, without what stands before the service's own path.
fn cloud_actions(changes: Vec<String>) -> Vec<String> {
    let cloud_actions = changes
        .iter()
        .filter(|change| !change.ends_with("/auth/tokens"));
    cloud_actions
        .map(|change| {
            let (method, path) = change.split_once(' ').expect("two words");
            let last: Vec<&str> = path.rsplit('/').take(2).collect();
            format!(
                "{method} {}",
                if last[0].contains('-') {
                    last[1]
                } else {
                    last[0]
                }
            )
        })
        .collect()
}

#[tokio::test]
async fn a_worker_is_replaced_in_its_own_group() {
    for (at, group) in [(3, "default-worker"), (5, "gpu")] {
        let api = start().await;
        let cloud = open(&api.url);
        let machine = api.with(|cloud| cloud.machine(at));
        let id = api.with(|cloud| cloud.servers[at].id.clone());
        assert_eq!(cloud.blocking_reason().await.unwrap(), None);
        let first = cloud.replace(&machine, None).await.unwrap();
        assert!(
            cloud_actions(api.changes()).is_empty(),
            "the ticket comes before the deed"
        );
        let last = settle(&*cloud, &Default::default(), Some(first.ticket)).await;
        assert_eq!(
            last,
            ReplacementStage::Done(format!("server {id} was replaced"))
        );
        assert_eq!(
            cloud_actions(api.changes()),
            ["POST action", "DELETE os-volume_attachments", "POST resize"]
        );
        let groups: Vec<&str> =
            api.with(|cloud| cloud.servers.iter().map(|server| server.group).collect());
        assert_eq!(groups.len(), 6);
        assert_eq!(groups[5], group);
    }
}

#[tokio::test]
async fn a_machine_of_the_control_plane_is_rebuilt_by_heat() {
    let api = start().await;
    let cloud = open_with(&api.url, json!({ "application_credential_id": CREDENTIAL }));
    let machine = api.with(|cloud| cloud.machine(1));
    let last = settle(&*cloud, &machine, None).await;
    assert!(matches!(last, ReplacementStage::Done(_)), "{last:?}");
    let cloud_actions = cloud_actions(api.changes());
    assert_eq!(
        cloud_actions,
        [
            "POST action",
            "DELETE os-volume_attachments",
            "PATCH kube_node_volume",
            "PATCH kube_node",
            "PATCH c418"
        ]
        .map(|action| action.replace("c418", "c418-abcdefghijkl"))
    );
}

#[tokio::test]
async fn two_of_the_control_plane_are_never_rebuilt_at_once() {
    let api = start().await;
    let cloud = open(&api.url);
    let machines = api.with(|cloud| [cloud.machine(0), cloud.machine(1)]);
    // The first one is marked, and then nobody goes on with it.
    let mut ticket = None;
    for _ in 0..30 {
        if api
            .changes()
            .iter()
            .any(|change| change.ends_with("/kube_node"))
        {
            break;
        }
        let next = cloud.replace(&machines[0], ticket.as_ref()).await;
        ticket = Some(next.unwrap().ticket);
    }
    let last = settle(&*cloud, &machines[1], None).await;
    assert!(
        matches!(&last, ReplacementStage::Failed(why) if why.contains("Heat would also rebuild server")),
        "{last:?}"
    );
    // Magnum's update of the same stack would do it too.
    let worker = api.with(|cloud| cloud.machine(3));
    assert!(matches!(
        settle(&*cloud, &worker, None).await,
        ReplacementStage::Failed(_)
    ));
    let running = |at: usize| api.with(|cloud| cloud.servers[at].status == "ACTIVE");
    assert!(running(1) && running(3), "nothing was stopped in vain");
    assert!(matches!(
        settle(&*cloud, &machines[0], ticket).await,
        ReplacementStage::Done(_)
    ));
    assert!(matches!(
        settle(&*cloud, &machines[1], None).await,
        ReplacementStage::Done(_)
    ));
}

/// Each call is made twice with the same ticket, as after a crash between the request and the note of it.
#[tokio::test]
async fn another_daemon_goes_on_after_a_crash() {
    for at in [1, 4] {
        let api = start().await;
        let machine = api.with(|cloud| cloud.machine(at));
        let mut ticket = None;
        for _ in 0..30 {
            open(&api.url)
                .replace(&machine, ticket.as_ref())
                .await
                .unwrap();
            let next = open(&api.url)
                .replace(&machine, ticket.as_ref())
                .await
                .unwrap();
            ticket = Some(next.ticket);
            match next.state {
                ReplacementStage::Going(_) => {}
                ReplacementStage::Done(_) => break,
                ReplacementStage::Failed(why) => panic!("{why}"),
            }
        }
        let changes = api.changes();
        let replaced = changes.iter().filter(|change| {
            change.ends_with("/resize")
                || change.starts_with("PATCH") && !change.contains("/resources/")
        });
        assert_eq!(replaced.count(), 1, "{changes:?}");
        assert_eq!(api.with(|cloud| cloud.servers.len()), 6);
        assert!(api.with(|cloud| {
            cloud
                .servers
                .iter()
                .all(|server| machine.machine_id != Some(server.id.replace('-', "")))
        }));
    }
}

#[tokio::test]
async fn a_lost_answer_is_no_reason_to_repeat() {
    let api = start().await;
    let cloud = open(&api.url);
    let machine = api.with(|cloud| cloud.machine(3));
    api.fault(Method::POST, "/resize", ApiFault::Lost);
    let (mut ticket, mut lost) = (None, None);
    for _ in 0..30 {
        match cloud.replace(&machine, ticket.as_ref()).await {
            Ok(next) => ticket = Some(next.ticket),
            Err(error) => {
                lost = Some(error.to_string());
                break;
            }
        }
    }
    let error = lost.expect("a lost answer");
    assert!(
        error.starts_with("POST 127.0.0.1/magnum/v1/clusters/"),
        "{error}"
    );
    assert!(matches!(
        settle(&*cloud, &machine, ticket).await,
        ReplacementStage::Done(_)
    ));
    assert_eq!(
        api.changes()
            .iter()
            .filter(|change| change.ends_with("/resize"))
            .count(),
        1
    );
}

#[tokio::test]
async fn a_quota_fails_with_its_reason() {
    for at in [1, 3] {
        let api = start().await;
        api.with(|cloud| cloud.quota = true);
        let machine = api.with(|cloud| cloud.machine(at));
        let last = settle(&*open(&api.url), &machine, None).await;
        assert!(
            matches!(&last, ReplacementStage::Failed(why) if why.contains("UPDATE_FAILED: Quota exceeded for cores")),
            "{last:?}"
        );
    }
}

#[tokio::test]
async fn a_cluster_that_others_change_is_waited_for() {
    let api = start().await;
    let cloud = open(&api.url);
    let machine = api.with(|cloud| cloud.machine(3));
    // Somebody began between our look and our request.
    let message = "Updating a cluster when status is \"UPDATE_IN_PROGRESS\" is not supported.";
    let refused = ApiReply::new(
        409,
        json!({ "errors": [{ "status": 409, "title": "Conflict", "detail": message }] }),
    );
    api.fault(Method::POST, "/resize", ApiFault::Answer(refused));
    assert!(matches!(
        settle(&*cloud, &machine, None).await,
        ReplacementStage::Done(_)
    ));
    assert_eq!(
        api.changes()
            .iter()
            .filter(|change| change.ends_with("/resize"))
            .count(),
        2
    );

    let refused = ApiReply::new(
        400,
        json!({ "errors": [{ "status": 400, "detail": "out of bounds" }] }),
    );
    api.fault(Method::POST, "/resize", ApiFault::Answer(refused));
    let machine = api.with(|cloud| cloud.machine(3));
    let last = settle(&*cloud, &machine, None).await;
    assert!(
        matches!(&last, ReplacementStage::Failed(why) if why.ends_with("400: out of bounds")),
        "{last:?}"
    );
}

#[tokio::test]
async fn a_machine_on_a_dead_host_is_replaced_all_the_same() {
    let api = start().await;
    let cloud = open(&api.url);
    let machine = api.with(|cloud| {
        cloud.servers[3].stuck = true;
        cloud.machine(3)
    });
    assert!(matches!(
        settle(&*cloud, &machine, None).await,
        ReplacementStage::Done(_)
    ));
    let changes = cloud_actions(api.changes());
    assert_eq!(changes, ["POST action", "POST resize"]);
}

#[tokio::test]
async fn a_server_that_nova_has_lost_is_replaced() {
    for at in [2, 5] {
        let api = start().await;
        let cloud = open(&api.url);
        let machine = api.with(|cloud| {
            cloud.servers[at].lost = true;
            cloud.machine(at)
        });
        assert_eq!(cloud.power(&machine).await.unwrap(), PowerState::Missing);
        assert!(cloud.reboot(&machine).await.is_err());
        assert!(matches!(
            settle(&*cloud, &machine, None).await,
            ReplacementStage::Done(_)
        ));
    }
}

#[tokio::test]
async fn a_machine_of_another_cluster_is_refused() {
    let api = start().await;
    let mut machine = api.with(|cloud| cloud.machine(3));
    machine.provider_id = Some("openstack:///ffffffff-ffff-ffff-ffff-ffffffffffff".to_owned());
    let error = open(&api.url)
        .replace(&machine, None)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.ends_with("no Heat stack of the cluster contains this server"),
        "{error}"
    );
}

/// A node writes its providerID itself, and this one names its neighbour's.
/// Proves docs/security.md: "A node cannot direct healing at another machine".
#[tokio::test]
async fn a_node_cant_choose_the_machine_of_another() {
    let api = start().await;
    let cloud = open(&api.url);
    let mut machine = api.with(|cloud| cloud.machine(3));
    machine.node = "c418-5".to_owned();
    let said = "that server is named c418-4";
    for refused in [
        cloud.reboot(&machine).await.unwrap_err(),
        cloud.power(&machine).await.unwrap_err(),
        cloud.replace(&machine, None).await.unwrap_err(),
    ] {
        assert!(refused.to_string().ends_with(said), "{refused}");
    }
    assert!(cloud_actions(api.changes()).is_empty());
    // Nova makes a host's name of a server's.
    for (server, node) in [
        ("C418_4", "c418-4"),
        ("c418.4", "c418-4.novalocal"),
        ("c418-4", "c418-4.example.org"),
    ] {
        api.with(|cloud| cloud.servers[3].name = server.to_owned());
        machine.node = node.to_owned();
        assert_eq!(cloud.power(&machine).await.unwrap(), PowerState::Running);
    }
}

#[tokio::test]
async fn a_token_is_renewed_once() {
    let api = start().await;
    let cloud = open(&api.url);
    let machine = api.with(|cloud| cloud.machine(0));
    assert_eq!(cloud.power(&machine).await.unwrap(), PowerState::Running);
    api.with(|cloud| cloud.expire());
    cloud.reboot(&machine).await.unwrap();
    assert_eq!(
        api.changes()
            .iter()
            .filter(|change| change.ends_with("/auth/tokens"))
            .count(),
        2
    );
    // Who isn't let in again doesn't go on trying.
    for _ in 0..2 {
        let denied = json!({ "error": { "code": 401, "message": "disabled" } });
        api.fault(
            Method::GET,
            "",
            ApiFault::Answer(ApiReply::new(401, denied)),
        );
    }
    let error = cloud.power(&machine).await.unwrap_err().to_string();
    assert!(error.ends_with("401: disabled"), "{error}");
}

#[tokio::test]
async fn servers_are_powered_off_and_on() {
    let api = start().await;
    let (cloud, machine) = (open(&api.url), api.with(|cloud| cloud.machine(4)));
    for (is_on, state) in [(false, PowerState::Stopped), (true, PowerState::Running)] {
        cloud.set_power(&machine, is_on).await.unwrap();
        let mut states = Vec::new();
        for _ in 0..5 {
            states.push(cloud.power(&machine).await.unwrap());
        }
        assert_eq!(states.pop(), Some(state));
    }
}

#[tokio::test]
async fn a_reboot_that_goes_on_is_not_repeated() {
    let api = start().await;
    let cloud = open(&api.url);
    let machine = api.with(|cloud| cloud.machine(4));
    cloud.reboot(&machine).await.unwrap();
    cloud.reboot(&machine).await.unwrap();
    api.with(|cloud| cloud.servers[3].status = "SHUTOFF");
    let machine = api.with(|cloud| cloud.machine(3));
    assert_eq!(cloud.power(&machine).await.unwrap(), PowerState::Stopped);
    cloud.reboot(&machine).await.unwrap();
    assert_eq!(cloud.power(&machine).await.unwrap(), PowerState::Running);
}

#[tokio::test]
async fn healing_can_be_switched_off_in_the_cloud() {
    let api = start().await;
    let cloud = open(&api.url);
    for off in [json!("false"), json!("no idea"), Value::Null] {
        api.with(|cloud| cloud.healing = off);
        let closed = cloud.blocking_reason().await.unwrap().unwrap();
        assert!(closed.contains("auto_healing_enabled"), "{closed}");
    }
    api.with(|cloud| {
        cloud.healing = json!("True");
        cloud.stacks[0].status = "UPDATE_FAILED";
    });
    assert_eq!(
        cloud.blocking_reason().await.unwrap().as_deref(),
        Some("Heat reports UPDATE_FAILED")
    );
    api.with(|cloud| cloud.status = "UPDATE_IN_PROGRESS");
    assert_eq!(
        cloud.blocking_reason().await.unwrap().as_deref(),
        Some("Magnum reports UPDATE_IN_PROGRESS")
    );
}

#[tokio::test]
async fn magnum_is_told_what_is_unhealthy_when_that_changes() {
    let api = start().await;
    let cloud = open(&api.url);
    let sick = BTreeMap::from([("c418-4".to_owned(), "not ready for 10m".to_owned())]);
    for unhealthy in [&sick, &sick, &BTreeMap::new(), &BTreeMap::new()] {
        cloud.report(unhealthy.clone()).await.unwrap();
        let status = if unhealthy.is_empty() {
            "HEALTHY"
        } else {
            "UNHEALTHY"
        };
        assert_eq!(
            api.with(|cloud| cloud.health.clone()),
            (json!(status), json!(unhealthy))
        );
    }
    assert_eq!(cloud_actions(api.changes()).len(), 2);
}

#[tokio::test]
async fn a_wrong_password_and_a_wrong_region_are_told() {
    let api = start().await;
    let cloud = open_with(
        &api.url,
        json!({ "username": "nobody", "project_name": "prod" }),
    );
    let error = cloud.blocking_reason().await.unwrap_err().to_string();
    assert!(
        error.starts_with("POST 127.0.0.1/v3/auth/tokens: 401"),
        "{error}"
    );
    assert!(!error.contains(PASSWORD));
    assert!(words(&ReplacementStage::Going(error)).contains("requires authentication"));
}
