//! Machines of DigitalOcean, against its stand-in.

use super::digitalocean::{CLUSTER, TOKEN, start};
use super::stand_in::{ApiFault, ApiReply};
use super::{settle, words};
use axum::http::Method;
use kopsrun::healing::clouds::{
    CloudError, CloudMachine, CloudProvider, CloudSettings, PowerState, ReplacementStage,
};
use kopsrun::secret::Secret;
use serde_json::{Value, json};

fn open_with(url: &str, more: Value) -> Box<dyn CloudProvider> {
    let mut settings =
        json!({ "kind": "digitalocean", "cluster": CLUSTER, "url": url, "timeout": "500ms" });
    for (name, value) in more.as_object().expect("settings") {
        settings[name] = value.clone();
    }
    let settings: CloudSettings = serde_json::from_value(settings).expect("settings");
    // As a file has it.
    let token = Secret::new(format!("{TOKEN}\n"));
    settings
        .open("do".to_owned(), Some(token), None)
        .expect("it opens")
}

fn open(url: &str) -> Box<dyn CloudProvider> {
    open_with(url, json!({}))
}

#[tokio::test]
async fn a_node_is_replaced_once() {
    let api = start(3).await;
    let cloud = open(&api.url);
    let machine = api.with(|cloud| cloud.machine(1));
    assert_eq!(cloud.blocking_reason().await.unwrap(), None);

    let first = cloud.replace(&machine, None).await.unwrap();
    assert!(matches!(first.state, ReplacementStage::Going(_)));
    assert!(api.changes().is_empty(), "the ticket comes before the deed");

    // The node is gone from Kubernetes by then: the ticket knows enough.
    let last = settle(&*cloud, &Default::default(), Some(first.ticket)).await;
    assert_eq!(
        last,
        ReplacementStage::Done("node pool workers has all 3 nodes again".to_owned())
    );
    let changes = api.changes();
    assert_eq!(changes.len(), 1, "{changes:?}");
    assert!(api.with(|cloud| cloud.nodes.iter().all(|node| node.name != machine.node)));
}

#[tokio::test]
async fn draining_can_be_left_to_the_cloud() {
    for (skip, sent) in [(true, "1"), (false, "0")] {
        let api = start(1).await;
        let cloud = open_with(&api.url, json!({ "skip_drain": skip }));
        let machine = api.with(|cloud| cloud.machine(0));
        assert!(matches!(
            settle(&*cloud, &machine, None).await,
            ReplacementStage::Done(_)
        ));
        let calls = api.calls();
        let delete = calls
            .iter()
            .find(|call| call.method == Method::DELETE)
            .unwrap();
        assert_eq!(delete.query["skip_drain"], sent);
    }
}

#[tokio::test]
async fn another_daemon_goes_on_after_a_crash() {
    let api = start(3).await;
    let machine = api.with(|cloud| cloud.machine(0));
    let first = open(&api.url).replace(&machine, None).await.unwrap().ticket;
    // It was accepted, and nobody has written that down.
    open(&api.url)
        .replace(&machine, Some(&first))
        .await
        .unwrap();
    let last = settle(&*open(&api.url), &machine, Some(first)).await;
    assert!(matches!(last, ReplacementStage::Done(_)), "{last:?}");
    assert_eq!(api.changes().len(), 1);
}

#[tokio::test]
async fn a_lost_answer_is_no_reason_to_repeat() {
    let api = start(2).await;
    let cloud = open(&api.url);
    let machine = api.with(|cloud| cloud.machine(0));
    let ticket = cloud.replace(&machine, None).await.unwrap().ticket;
    let node = machine.labels["doks.digitalocean.com/node-id"].clone();
    api.fault(Method::DELETE, &node, ApiFault::Lost);
    let lost = cloud.replace(&machine, Some(&ticket)).await.unwrap_err();
    assert!(matches!(lost, CloudError::Unreachable { .. }), "{lost}");
    assert!(matches!(
        settle(&*cloud, &machine, Some(ticket)).await,
        ReplacementStage::Done(_)
    ));
    assert_eq!(api.changes().len(), 1);
}

#[tokio::test]
async fn a_node_that_went_meanwhile_is_no_fault() {
    let api = start(2).await;
    let cloud = open(&api.url);
    let machine = api.with(|cloud| cloud.machine(0));
    let ticket = cloud.replace(&machine, None).await.unwrap().ticket;
    let node = machine.labels["doks.digitalocean.com/node-id"].clone();
    let gone = ApiReply::new(404, json!({ "id": "not_found", "message": "gone" }));
    api.fault(Method::DELETE, &node, ApiFault::Answer(gone));
    let next = cloud.replace(&machine, Some(&ticket)).await.unwrap();
    assert!(matches!(next.state, ReplacementStage::Going(_)), "{next:?}");
}

#[tokio::test]
async fn a_pool_that_stays_short_is_told() {
    let api = start(3).await;
    api.with(|cloud| cloud.quota = true);
    let cloud = open(&api.url);
    let machine = api.with(|cloud| cloud.machine(0));
    let ticket = cloud.replace(&machine, None).await.unwrap().ticket;
    // Also when the pool takes that for its size.
    for count in [3, 2] {
        api.with(|cloud| cloud.count = count);
        let last = settle(&*cloud, &machine, Some(ticket.clone())).await;
        assert!(matches!(last, ReplacementStage::Going(_)), "{last:?}");
        assert!(
            words(&last).contains("2 of 3 nodes and no new one is being created"),
            "{last:?}"
        );
    }
    // One that scales itself may have become smaller.
    api.with(|cloud| cloud.auto_scale = true);
    let last = settle(&*cloud, &machine, Some(ticket)).await;
    assert!(matches!(last, ReplacementStage::Done(_)), "{last:?}");
}

#[tokio::test]
async fn a_limit_is_obeyed() {
    let api = start(2).await;
    let cloud = open(&api.url);
    let machine = api.with(|cloud| cloud.machine(0));
    let ticket = cloud.replace(&machine, None).await.unwrap().ticket;
    let body = json!({ "id": "too_many_requests", "message": "API Rate limit exceeded." });
    let limit = ApiReply::new(429, body)
        .with("ratelimit-limit", 5000)
        .with("retry-after", 1);
    api.fault(Method::DELETE, "", ApiFault::Answer(limit));
    for _ in 0..3 {
        let next = cloud.replace(&machine, Some(&ticket)).await.unwrap();
        assert_eq!(next.ticket, ticket);
        assert!(
            words(&next.state).contains("no more requests for"),
            "{next:?}"
        );
    }
    let asked = api.calls().len();
    assert_eq!(asked, 4, "nothing is asked before the time is over");
    tokio::time::sleep(std::time::Duration::from_millis(1100)).await;
    assert!(matches!(
        settle(&*cloud, &machine, Some(ticket)).await,
        ReplacementStage::Done(_)
    ));
}

#[tokio::test]
async fn questions_outlast_faults_and_deeds_are_not_repeated() {
    let api = start(2).await;
    let cloud = open(&api.url);
    let machine = api.with(|cloud| cloud.machine(0));
    let broken = || {
        ApiFault::Answer(ApiReply::new(
            503,
            json!({ "id": "server_error", "message": "try later" }),
        ))
    };
    api.fault(Method::GET, "", broken());
    api.fault(Method::GET, "", ApiFault::Reset);
    let ticket = cloud.replace(&machine, None).await.unwrap().ticket;
    api.fault(Method::DELETE, "", broken());
    let error = cloud
        .replace(&machine, Some(&ticket))
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("DELETE 127.0.0.1/v2/kubernetes/clusters/"),
        "{error}"
    );
    assert!(error.ends_with(": 503: try later"), "{error}");
    assert!(!error.contains("replace=1"), "{error}");
    assert_eq!(api.changes().len(), 1);
    api.fault(Method::GET, "", ApiFault::Hang);
    let error = cloud.blocking_reason().await.unwrap_err().to_string();
    assert!(error.ends_with("the request timed out"), "{error}");
}

#[tokio::test]
async fn a_refusal_is_final() {
    let api = start(2).await;
    let cloud = open(&api.url);
    let machine = api.with(|cloud| cloud.machine(0));
    let body =
        json!({ "id": "forbidden", "message": "You are not authorized to perform this operation" });
    api.fault(
        Method::DELETE,
        "",
        ApiFault::Answer(ApiReply::new(403, body)),
    );
    let last = settle(&*cloud, &machine, None).await;
    assert!(
        matches!(&last, ReplacementStage::Failed(why) if why.contains("403: You are not authorized")),
        "{last:?}"
    );
}

/// A node writes its labels and its providerID itself, and this one names its neighbour's.
/// Proves docs/security.md: "A node cannot direct healing at another machine".
#[tokio::test]
async fn a_node_cant_choose_the_machine_of_another() {
    let api = start(2).await;
    let cloud = open(&api.url);
    let droplets = api.with(|cloud| [cloud.nodes[0].droplet, cloud.nodes[1].droplet]);
    let neighbour = api.with(|cloud| cloud.machine(1));
    let machine = CloudMachine {
        node: "pool-1".to_owned(),
        ..neighbour
    };
    cloud.reboot(&machine).await.unwrap();
    let rebooted = format!("/droplets/{}/actions", droplets[0]);
    assert!(api.changes()[0].ends_with(&rebooted), "{:?}", api.changes());
    assert!(matches!(
        settle(&*cloud, &machine, None).await,
        ReplacementStage::Done(_)
    ));
    assert!(api.with(|cloud| cloud.droplets.contains_key(&droplets[1])));

    let stranger = CloudMachine {
        node: "another".to_owned(),
        ..machine
    };
    let error = cloud.replace(&stranger, None).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "another: no node pool of the cluster has a node with this name"
    );
}

#[tokio::test]
async fn droplets_are_powered_off_and_on() {
    let api = start(2).await;
    let (cloud, machine) = (open(&api.url), api.with(|cloud| cloud.machine(0)));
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
async fn droplets_are_looked_at_and_rebooted() {
    let api = start(2).await;
    let cloud = open(&api.url);
    let machine = api.with(|cloud| cloud.machine(0));
    let droplet = api.with(|cloud| cloud.nodes[0].droplet);
    assert_eq!(cloud.power(&machine).await.unwrap(), PowerState::Running);
    cloud.reboot(&machine).await.unwrap();
    open_with(&api.url, json!({ "reboot": "reboot" }))
        .reboot(&machine)
        .await
        .unwrap();
    let pending =
        json!({ "id": "unprocessable_entity", "message": "Droplet already has a pending event." });
    api.fault(
        Method::POST,
        "/actions",
        ApiFault::Answer(ApiReply::new(422, pending)),
    );
    cloud.reboot(&machine).await.unwrap();
    api.with(|cloud| cloud.droplets.insert(droplet, "off"));
    assert_eq!(cloud.power(&machine).await.unwrap(), PowerState::Stopped);
    cloud.reboot(&machine).await.unwrap();
    let calls = api.calls();
    let done: Vec<&str> = calls
        .iter()
        .filter_map(|call| call.body.as_ref()?["type"].as_str())
        .collect();
    assert_eq!(done, ["power_cycle", "reboot", "power_cycle", "power_on"]);
    api.with(|cloud| cloud.droplets.clear());
    assert_eq!(cloud.power(&machine).await.unwrap(), PowerState::Missing);
    assert!(cloud.reboot(&machine).await.is_err());
}

#[tokio::test]
async fn a_cluster_that_is_being_changed_is_closed() {
    let api = start(1).await;
    let cloud = open(&api.url);
    api.with(|cloud| cloud.cluster_state = "upgrading");
    let closed = cloud.blocking_reason().await.unwrap();
    assert_eq!(
        closed.as_deref(),
        Some("DigitalOcean reports that the cluster is upgrading")
    );
}
