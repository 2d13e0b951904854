//! A viewer of `kopsrun serve` reads every page while secrets are all over the runs.

use crate::wrong_inputs::{WrongInput, case};
use serde_json::{Value, json};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const PLAYBOOK: &str = "
- hosts: a
  gather_facts: false
  tasks:
    - debug: {msg: SECRET-message}
    - {debug: {var: item}, loop: [SECRET-item]}
    - {include_tasks: more.yml, loop: [SECRET-included]}
    - set_stats: {data: {key: SECRET-stats}}
    - {copy: {content: SECRET-diff, dest: '{{ playbook_dir }}/file'}, diff: true}
    - {shell: echo SECRET-retry; false, retries: 1, delay: 0, ignore_errors: true}
    - shell: echo SECRET-stderr >&2; false
";

/// Ends the daemon, also when the test fails.
struct Daemon(Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// A token, and its line in the settings.
fn person(case: &WrongInput, role: &str) -> (String, String) {
    let reported = case.kopsrun(&["serve", "token", role, "--role", role]).text;
    let token = reported
        .split_whitespace()
        .find(|word| word.starts_with("kops_"));
    let line = reported.lines().find(|line| line.contains("sha256:"));
    (
        token.expect("a token").to_owned(),
        line.expect("a hash").trim().to_owned(),
    )
}

/// An operation's run with a secret in each text of its own, behind the events of a real run.
fn add_operation_events(case: &WrongInput, run: &str) {
    let file = case
        .path()
        .join(format!(".local/state/kopsrun/runs/{run}/events.jsonl"));
    let mut lines = std::fs::read_to_string(&file).expect("a record");
    let step = json!({ "id": "s", "title": "Join a", "sentence": "join it", "done": false, "point_of_no_return": false });
    for mut event in [
        json!({ "event": "plan", "title": "Add a", "notes": ["SECRET-plan"], "steps": [step] }),
        json!({ "event": "note", "level": "warning", "text": "SECRET-note" }),
        json!({ "event": "progress", "text": "SECRET-progress" }),
        json!({ "event": "asked", "question": "SECRET-question" }),
        json!({ "event": "step_succeeded", "step": "s", "outcome": "done", "message": "SECRET-done", "duration": 1 }),
        json!({ "event": "step_failed", "step": "s", "message": "SECRET-step", "hints": ["SECRET-hint"], "duration": 1 }),
        json!({ "event": "undo_finished", "step": "s", "message": "SECRET-undo" }),
        json!({ "event": "run_finished", "end": "stuck", "exit_code": 3, "message": "SECRET-end", "next": ["SECRET-next"] }),
    ] {
        event["time"] = "2026-12-28T00:00:00Z".into();
        let (number, rest) = (lines.lines().count(), event.to_string());
        lines.push_str(&format!("{{\"seq\":{number},{}\n", &rest[1..]));
    }
    std::fs::write(file, lines).expect("written");
}

/// Proves docs/security.md: "A viewer sees no messages, task output or options of any run".
#[test]
fn no_route_shows_a_viewer_what_runs_have_said() {
    let case = case(&[("site.yml", PLAYBOOK), ("more.yml", "- ping:\n")]);
    let [(viewer, one), (operator, other)] = ["viewer", "operator"].map(|role| person(&case, role));
    let address = TcpListener::bind("127.0.0.1:0").and_then(|port| port.local_addr());
    let address = address.expect("a port");
    let settings = format!(
        "serve:\n  listen: {address}\n  people:\n  {one}\n  {other}\n  schedules:\n  \
         - {{name: job, run: [play, site.yml, -e, 'url=https://u:SECRET-line@h'], cron: '0 0 1 1 *'}}\n"
    );
    let case = case.add("serve.yml", &settings);
    let mut serve = Command::new(env!("CARGO_BIN_EXE_kopsrun"));
    serve.args(["serve", "--config", "serve.yml", "-i", "inventory.yml"]);
    serve
        .current_dir(case.path())
        .env_clear()
        .stdin(Stdio::null());
    serve.env("PATH", "/usr/bin:/bin").env("HOME", case.path());
    let _daemon = Daemon(serve.spawn().expect("it starts"));
    let ask = |token: &str, method: &str, path: &str| {
        let header = format!("Authorization: Bearer {token}");
        let url = format!("http://{address}{path}");
        let mut curl = Command::new("curl");
        let done = curl
            .args(["-s", "--noproxy", "*", "-X", method, "-H", &header, &url])
            .output();
        String::from_utf8_lossy(&done.expect("curl").stdout).into_owned()
    };
    let until = |what: &str, is_done: &dyn Fn() -> bool| {
        let begin = Instant::now();
        while !is_done() {
            assert!(begin.elapsed() < Duration::from_secs(120), "{what}");
            std::thread::sleep(Duration::from_millis(200));
        }
    };
    until("the job is asked for", &|| {
        ask(&operator, "POST", "/api/v1/schedules/job/run").contains("job")
    });
    until("the job has run", &|| {
        ask(&operator, "GET", "/api/v1/schedules").contains("SECRET-stderr")
    });
    let runs: Value = serde_json::from_str(&ask(&operator, "GET", "/api/v1/runs")).expect("JSON");
    let run = runs[0]["id"].as_str().expect("a run");
    add_operation_events(&case, run);

    let api: Value =
        serde_json::from_str(&ask(&viewer, "GET", "/api/v1/openapi.json")).expect("JSON");
    let routes = api["paths"].as_object().expect("paths").keys();
    let routes = routes.map(|path| format!("/api/v1{}", path.trim_start_matches("/api/v1")));
    let pages = "/ /nodes/a /history /drift /runs /runs?q=SECRET-line /runs/{id} /operations /backups /certificates /schedules /healing /metrics";
    let mut seen = [String::new(), String::new()];
    for route in routes.chain(pages.split(' ').map(str::to_owned)) {
        let route = route.replace("{id}", run);
        let text = ask(&viewer, "GET", &route).replace("value=\"SECRET-line\"", "");
        assert!(!text.contains("SECRET"), "{route}: {text}");
        seen[0].push_str(&text);
        seen[1].push_str(&ask(&operator, "GET", &route));
    }
    for open in ["play site.yml", "Join a", "host_result", "run_finished"] {
        assert!(seen[0].contains(open), "a viewer sees {open}");
    }
    for secret in "message item included stats diff retry stderr plan note step end".split(' ') {
        assert!(
            seen[1].contains(&format!("SECRET-{secret}")),
            "an operator sees {secret}"
        );
    }
}
