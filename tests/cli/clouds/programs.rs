//! A program of the operator's own as a cloud.

use super::settle;
use kopsrun::healing::clouds::{
    CloudMachine, CloudProvider, CloudSettings, PowerState, ReplacementStage,
};
use serde_json::json;
use std::time::{Duration, Instant};

fn open(script: &str) -> Box<dyn CloudProvider> {
    let command = ["sh", "-c", script, "own-cloud"];
    let settings = json!({ "kind": "exec", "command": command, "timeout": "1s" });
    let settings: CloudSettings = serde_json::from_value(settings).expect("settings");
    settings
        .open("own".to_owned(), None, None)
        .expect("it opens")
}

fn machine() -> CloudMachine {
    CloudMachine {
        node: "node3".to_owned(),
        ..CloudMachine::default()
    }
}

#[tokio::test]
async fn answers_are_understood() {
    let cloud = open(
        r#"read -r question
        case $question in
            '{"do":"closed"}') echo '{"closed":"a holiday"}' ;;
            '{"do":"power","machine":{"node":"node3",'*) echo '{"power":"stopped"}' ;;
            '{"do":"reboot","machine":{"node":"node3",'*) ;;
            *) exit 9 ;;
        esac"#,
    );
    assert_eq!(
        cloud.blocking_reason().await.unwrap().as_deref(),
        Some("a holiday")
    );
    assert_eq!(cloud.power(&machine()).await.unwrap(), PowerState::Stopped);
    cloud.reboot(&machine()).await.unwrap();
}

#[tokio::test]
async fn the_program_gets_its_ticket_back() {
    let cloud = open(
        r#"read -r question
        case $question in
            *'"node":"node3"'*'"ticket":null}') echo '{"state":"going","text":"ordered","ticket":{"order":7}}' ;;
            *'"node":"node3"'*'"ticket":{"order":7}}') echo '{"state":"done","text":"delivered"}' ;;
            *) exit 9 ;;
        esac"#,
    );
    // The machine too, because its node may be gone from Kubernetes.
    let first = cloud.replace(&machine(), None).await.unwrap();
    let last = settle(&*cloud, &CloudMachine::default(), Some(first.ticket)).await;
    assert_eq!(last, ReplacementStage::Done("delivered".to_owned()));
}

#[tokio::test]
async fn a_failure_is_told_with_what_was_written() {
    let error = open("echo no   credit >&2; exit 3")
        .blocking_reason()
        .await
        .unwrap_err();
    assert_eq!(error.to_string(), "sh: exit status: 3: no credit");
    let error = open("echo hello")
        .blocking_reason()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("invalid output") && error.ends_with(": hello"),
        "{error}"
    );
    let error = open("head -c 2000000 /dev/zero")
        .blocking_reason()
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("output is larger than"), "{error}");
}

#[tokio::test]
async fn a_program_that_hangs_is_killed_with_its_children() {
    let dir = tempfile::tempdir().expect("a directory");
    let alive = dir.path().join("alive");
    let script = format!("(sleep 2; touch {}) & sleep 100", alive.display());
    let began = Instant::now();
    let error = open(&script).blocking_reason().await.unwrap_err();
    assert_eq!(error.to_string(), "sh: killed after 1 s");
    assert!(began.elapsed() < Duration::from_millis(1900));
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert!(!alive.exists(), "its child went on");
}
