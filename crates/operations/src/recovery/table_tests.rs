//! The plan of `recover` for each kind of loss in each layout. Each state is a recorded healthy
//! cluster with a verified backup set, from which the lost parts are taken away.

use super::assess;
use kopsrun_backup::snapshot::StoredDatabase;
use kopsrun_cluster::machine::layout::ETCD_DATA;
use kopsrun_facts::backup_catalog::ListedSet;
use kopsrun_facts::creation::CreationState;
use kopsrun_state::{PlanOutcome, PlantedState, StateRecording};
use kopsrun_step_engine::test_cluster::TestCluster;
use serde_json::{Value as Json, json};
use std::panic::catch_unwind;

/// The actions of the first assessment, by the number of control-plane nodes, the layout and the
/// loss. Old and new addresses must give the same plan. A lost control-plane node without an etcd
/// member is replaced by a later assessment, once etcd is whole. `restore etcd` has a plan of its
/// own, which moves one member if all etcd machines have new addresses.
const PLANS: &str = "
1 Stacked  MemberData   | restore etcd SET
3 Stacked  MemberData   | replace-node node3
3 Stacked  Minority     | replace-node node3
3 Stacked  Majority     | recover etcd from a surviving member, replace-node node2, replace-node node3
1 Stacked  ControlPlane | rebuild SET
3 Stacked  ControlPlane | rebuild SET
1 Stacked  Everything   | rebuild SET
3 Stacked  Everything   | rebuild SET

1 Service  MemberData   | restore etcd SET
3 Service  MemberData   | replace-node node3
3 Service  Minority     | replace-node node3
3 Service  Majority     | recover etcd from a surviving member, replace-node node2, replace-node node3

1 OwnHosts MemberData   | restore etcd SET
3 OwnHosts MemberData   | replace-node etcd3
3 OwnHosts Minority     | replace-node etcd3
3 OwnHosts Majority     | recover etcd from a surviving member, replace-node etcd2, replace-node etcd3

1 Service  ControlPlane | restore etcd SET, rebuild SET
3 Service  ControlPlane | restore etcd SET, rebuild SET
1 Service  Everything   | restore etcd SET, rebuild SET
3 Service  Everything   | restore etcd SET, rebuild SET
1 OwnHosts ControlPlane | rebuild SET
3 OwnHosts ControlPlane | rebuild SET
1 OwnHosts Everything   | restore etcd SET, rebuild SET
3 OwnHosts Everything   | restore etcd SET, rebuild SET
";

const RECORDINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/vectors/states");
const WORKER: &str = "node4";
/// The machine of the recordings that is empty.
const SPARE: &str = "node5";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RecordedLayout {
    Stacked,
    Service,
    /// The member of `nodeN` is on the host `etcdN`.
    OwnHosts,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PlantedLoss {
    /// The last member's data directory is empty, and its etcd is stopped.
    MemberData,
    /// The last control-plane machine, and the machine of its member.
    Minority,
    /// The last two control-plane machines, and the machines of their members.
    Majority,
    ControlPlane,
    Everything,
}

#[derive(Debug, Clone, Copy)]
struct DisasterCell {
    size: usize,
    layout: RecordedLayout,
    loss: PlantedLoss,
    has_new_addresses: bool,
}

impl DisasterCell {
    /// Returns false for a part of one machine, and for new addresses without new machines.
    fn is_possible(self) -> bool {
        match self.loss {
            PlantedLoss::MemberData => !self.has_new_addresses,
            PlantedLoss::Minority | PlantedLoss::Majority => self.size > 1,
            PlantedLoss::ControlPlane | PlantedLoss::Everything => true,
        }
    }

    fn list_hosts(self, prefix: &str) -> Vec<String> {
        let numbers = 1..=self.size;
        numbers.map(|number| format!("{prefix}{number}")).collect()
    }

    fn list_etcd_hosts(self) -> Vec<String> {
        match self.layout {
            RecordedLayout::OwnHosts => self.list_hosts("etcd"),
            RecordedLayout::Stacked | RecordedLayout::Service => self.list_hosts("node"),
        }
    }

    fn list_lost_machines(self) -> Vec<String> {
        let nodes = self.list_hosts("node");
        let members = self.list_etcd_hosts();
        match self.loss {
            PlantedLoss::MemberData => Vec::new(),
            PlantedLoss::Minority => [&nodes[2..], &members[2..]].concat(),
            PlantedLoss::Majority => [&nodes[1..], &members[1..]].concat(),
            PlantedLoss::ControlPlane => nodes,
            PlantedLoss::Everything => [nodes, members, vec![WORKER.to_owned()]].concat(),
        }
    }

    /// Returns the cell's entry in [`PLANS`], or `None` if it has none.
    fn find_expected_plan(self) -> Option<&'static str> {
        let name = format!("{} {:?} {:?}", self.size, self.layout, self.loss);
        let mut rows = PLANS.lines().filter_map(|line| line.split_once(" | "));
        let (_, plan) = rows.find(|(key, _)| key.split_whitespace().eq(name.split(' ')))?;
        Some(plan)
    }
}

fn list_cells() -> Vec<DisasterCell> {
    use PlantedLoss::{ControlPlane, Everything, Majority, MemberData, Minority};
    use RecordedLayout::{OwnHosts, Service, Stacked};

    let mut cells = Vec::new();
    for layout in [Stacked, Service, OwnHosts] {
        for loss in [MemberData, Minority, Majority, ControlPlane, Everything] {
            for size in [1, 3] {
                cells.extend([false, true].map(|has_new_addresses| DisasterCell {
                    size,
                    layout,
                    loss,
                    has_new_addresses,
                }));
            }
        }
    }
    cells.retain(|cell| cell.is_possible());
    cells
}

fn to_fact(value: Json) -> Json {
    Json::Object([("read".to_owned(), value)].into_iter().collect())
}

fn edit_list(list: &mut Json) -> &mut Vec<Json> {
    list.as_array_mut().expect("a list")
}

/// The part `cluster` of a report, while it is changed.
struct EditedRecording(Json);

/// The healthy cluster.
impl EditedRecording {
    fn load_cluster(cell: DisasterCell) -> Self {
        let name = match cell.layout {
            RecordedLayout::Stacked => "kubeadm-healthy",
            RecordedLayout::Service | RecordedLayout::OwnHosts => "units-healthy",
        };
        let text = std::fs::read(format!("{RECORDINGS}/{name}.json")).expect("a recording");
        let mut report: Json = serde_json::from_slice(&text).expect("JSON");
        let mut recording = Self(report["cluster"].take());
        recording.0["groups"] = json!({
            "etcd": cell.list_etcd_hosts(),
            "kube_control_plane": cell.list_hosts("node"),
            "kube_node": [WORKER],
        });

        for host in ["node1", "node2", "node3", WORKER] {
            recording.set_traces(host, true);
        }
        if cell.size == 1 {
            recording.keep_first_node();
        }
        if cell.layout == RecordedLayout::OwnHosts {
            for (node, host) in cell.list_hosts("node").iter().zip(cell.list_etcd_hosts()) {
                recording.move_member(node, &host);
            }
        }
        recording.add_backup(cell.layout);
        recording
    }

    fn edit_host(&mut self, host: &str) -> &mut Json {
        &mut self.0["state"]["hosts"][host]
    }

    fn edit_components(&mut self, host: &str) -> &mut Vec<Json> {
        edit_list(&mut self.edit_host(host)["machine"]["read"]["components"])
    }

    fn edit_etcd(&mut self) -> &mut Json {
        &mut self.0["state"]["etcd"]["read"]
    }

    /// Adds the facts that show whether a machine is in use. A report doesn't have them.
    fn set_traces(&mut self, host: &str, is_used: bool) {
        let mut machine = CreationState::parse(host, "");
        if is_used {
            machine
                .traces
                .push("/etc/kubernetes/kubelet.conf".to_owned());
        }
        let paths = vec![format!("{ETCD_DATA}/member")];
        let key = format!("{paths:?}");
        let missing = if is_used { Vec::new() } else { paths };

        let facts = self.edit_host(host);
        facts["creation_state"] = to_fact(json!(machine));
        facts["old_etcd_data"] = to_fact(json!([]));
        facts["missing_paths"][key] = to_fact(json!(missing));
    }

    fn set_address(&mut self, host: &str, subnet: u8) {
        let number = host.trim_start_matches(char::is_alphabetic);
        let address = format!("10.99.{subnet}.{number}");
        let variables = &mut self.0["hosts"][host]["variables"];
        variables["ansible_host"] = json!(address);
        variables["ip"] = json!(address);
    }

    fn keep_first_node(&mut self) {
        let nodes = edit_list(&mut self.0["state"]["nodes"]["read"]);
        nodes.retain(|node| {
            let name = &node["metadata"]["name"];
            name == "node1" || name == WORKER
        });

        let etcd = self.edit_etcd();
        let id = etcd["configured_on"]["node1"].as_u64().expect("an ID");
        etcd["configured_on"] = json!({ "node1": id });
        let name = format!("{id:x}");
        edit_list(&mut etcd["view"]["members"]).retain(|member| member["id"] == name);
        etcd["view"]["leader"] = json!(name);
    }

    /// Splits a machine in two. `host` gets the etcd member and its address, `node` keeps the rest.
    fn move_member(&mut self, node: &str, host: &str) {
        self.0["hosts"][host] = self.0["hosts"][node].clone();
        self.0["hosts"][node]["variables"] = json!({});
        self.set_address(node, 1);

        let facts = self.edit_host(node).clone();
        *self.edit_host(host) = facts;
        self.edit_components(host)
            .retain(|one| one["kind"] == "Etcd");
        self.edit_components(node)
            .retain(|one| one["kind"] != "Etcd");

        let members = self.edit_etcd()["configured_on"].as_object_mut();
        let members = members.expect("hosts with IDs");
        let id = members.remove(node).expect("a member");
        members.insert(host.to_owned(), id);
    }

    /// Lets the controller know the cluster, and gives it a set that is older than the disks.
    fn add_backup(&mut self, layout: RecordedLayout) {
        let state = &mut self.0["state"];
        state["last_seen_cluster"] = state["expected_cluster"].clone();

        let uid = state["expected_cluster"]["read"]["fingerprint"]["kube_system_uid"].clone();
        state["kube_system_uid"] = to_fact(uid);

        let print = &state["expected_cluster"]["read"]["fingerprint"];
        let verification = json!({
            "at": "2026-12-01T10:00:00Z", "manifest_sha256": "", "etcd_version": "", "revision": 100, "keys": 1,
            "hash_compared": true, "seconds": 1.0,
        });
        let set = ListedSet {
            name: "SET".to_owned(),
            cluster: serde_json::from_value(print.clone()).expect("a fingerprint"),
            cluster_id: print["etcd_cluster_id"].as_str().expect("an ID").to_owned(),
            revision: 100,
            verification: Some(serde_json::from_value(verification).expect("a verification")),
            has_stacked_control_plane: layout == RecordedLayout::Stacked,
            has_external_etcd: layout != RecordedLayout::Stacked,
            ..ListedSet::default()
        };
        for place in ["controller", "all"] {
            state["backup_sets"][place]["read"]["sets"] = json!([set]);
        }
    }
}

/// The losses.
impl EditedRecording {
    fn erase_data(&mut self, host: &str) {
        for component in self.edit_components(host) {
            if component["kind"] == "Etcd" {
                component["process"] = Json::Null;
                component["is_active"] = json!(false);
            }
        }

        // The key ends with etcd's program. That of a stopped static pod is unknown.
        let files = json!({ "data": "none", "has_directory": true, "has_only_other_files": false });
        for program in ["", "/usr/local/bin/etcd"] {
            let key = format!("{ETCD_DATA} {ETCD_DATA}/member/wal {program}");
            self.edit_host(host)["member_files"][key] = to_fact(files.clone());
        }
    }

    fn empty_machine(&mut self, host: &str) {
        let mut facts = self.edit_host(SPARE).clone();
        facts["fingerprint"] = to_fact(json!({ "etcd_cluster_id": "" }));
        facts["has_kubelet"] = to_fact(json!(false));
        facts["control_plane_fault"] = to_fact(Json::Null);
        *self.edit_host(host) = facts;
        self.set_traces(host, false);
    }

    /// Makes etcd answer as it does if, of all `hosts`, only the `living` ones run a member.
    fn stop_members(&mut self, hosts: &[String], living: &[String]) {
        let etcd = self.edit_etcd();
        let ids = etcd["configured_on"].as_object_mut();
        let ids = ids.expect("hosts with IDs");
        ids.retain(|host, _| living.contains(host));
        let ids = ids.values().filter_map(Json::as_u64);
        let ids: Vec<_> = ids.map(|id| json!(format!("{id:x}"))).collect();

        let members = edit_list(&mut etcd["view"]["members"]);
        for member in members.iter_mut() {
            if !ids.contains(&member["id"]) {
                member["health"] = json!("sick");
                member["reason"] = json!("connection refused");
                member["status"] = Json::Null;
            }
        }
        let members = members.clone();

        let state = &mut self.0["state"];
        let mut census = state["etcd_census"]["node1 node2 node3"]["read"].clone();
        if 2 * living.len() > hosts.len() {
            census["quorum"]["healthy"] = json!(living.len());
            census["quorum"]["voters"] = json!(hosts.len());
        } else {
            census["quorum"] = Json::Null;
            state["etcd"] = json!("failed");
            state["nodes"] = json!("failed");
            if !living.is_empty() {
                census["members"] = Json::Array(members);
            }
        }
        state["etcd_census"][hosts.join(" ")] = to_fact(census);
    }

    /// Plants the loss of `cell`, and returns the hosts that still have etcd data.
    fn plant_loss(&mut self, cell: DisasterCell) -> Vec<String> {
        let lost = cell.list_lost_machines();
        for host in &lost {
            self.empty_machine(host);
            if cell.has_new_addresses {
                self.set_address(host, 2);
            }
        }
        if lost.iter().any(|host| host == "node1") {
            self.0["state"]["has_kubernetes"] = to_fact(json!(false));
            self.0["state"]["nodes"] = json!("failed");
        }

        let hosts = cell.list_etcd_hosts();
        let mut living = hosts.clone();
        living.retain(|host| !lost.contains(host));
        if cell.loss == PlantedLoss::MemberData {
            self.erase_data(&living.pop().expect("a member"));
        }
        self.stop_members(&hosts, &living);
        living
    }
}

/// Returns the actions that `recover` plans for `cell`, or its refusal.
fn describe_plan(cell: DisasterCell) -> String {
    let mut recording = EditedRecording::load_cluster(cell);
    let survivors = recording.plant_loss(cell);
    describe_recorded_plan(recording, &survivors)
}

/// Returns the actions or the refusal for a recording in which the `survivors` have etcd data.
fn describe_recorded_plan(recording: EditedRecording, survivors: &[String]) -> String {
    describe_plan_at(recording, survivors, 500)
}

/// Does the same with databases at this `revision`.
fn describe_plan_at(recording: EditedRecording, survivors: &[String], revision: i64) -> String {
    let recording: StateRecording = serde_json::from_value(recording.0).expect("a state");
    let mut cluster = TestCluster::new();
    let site = recording.to_site(&cluster.cx.site).expect("a site");
    cluster.cx = cluster.cx.with_site(site);

    let mut state = PlantedState::new(&cluster.cx);
    for host in survivors {
        let database: Result<StoredDatabase, String> = Ok(StoredDatabase {
            peers: Vec::new(),
            revision,
            applied: None,
            voters: Vec::new(),
            learners: Vec::new(),
            removed: Vec::new(),
        });
        state.plant(&["hosts", host, "stored_database", ETCD_DATA], database);
    }

    match state.result(|state| assess(&cluster.cx.site, &[], &[], state).attempt()) {
        Ok(plan) if plan.actions.is_empty() => "no action".to_owned(),
        Ok(plan) => {
            let actions: Vec<_> = plan.actions.iter().map(ToString::to_string).collect();
            actions.join(", ")
        }
        Err(why) => format!("refused: {}", why.to_line()),
    }
}

#[test]
fn each_loss_in_each_layout_has_its_plan() {
    let mut wrong = Vec::new();
    for cell in list_cells() {
        // A missing fact is a panic that names its key. It must not hide the other cells.
        let plan = catch_unwind(|| describe_plan(cell));
        let plan = plan.unwrap_or_else(|panic| match panic.downcast::<String>() {
            Ok(text) => format!("panic: {text}"),
            Err(_) => "panic".to_owned(),
        });

        let expected = cell.find_expected_plan().unwrap_or("a row in the table");
        if plan != expected {
            wrong.push(format!(
                "{cell:?}\n  expected: {expected}\n  planned: {plan}"
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn one_of_three_members_that_has_started_empty_is_replaced() {
    let describe = |revision: i64| {
        let cell = DisasterCell {
            size: 3,
            layout: RecordedLayout::Stacked,
            loss: PlantedLoss::MemberData,
            has_new_addresses: false,
        };
        let hosts = cell.list_etcd_hosts();
        let mut recording = EditedRecording::load_cluster(cell);
        recording.stop_members(&hosts, &hosts[..2]);
        describe_plan_at(recording, &hosts[2..], revision)
    };

    let plan = describe(1);
    assert!(plan.starts_with("etcd remove "), "{plan}");
    assert!(plan.ends_with(", replace-node node3"), "{plan}");
    assert_eq!(describe(500), "start etcd and the control plane");
}

/// Returns the plan for an only member that runs at `revision`, and has `uid` as the fact about
/// kube-system.
fn describe_restarted_member(uid: Json, revision: i64, has_known_ca: bool) -> String {
    let mut recording = EditedRecording::load_cluster(DisasterCell {
        size: 1,
        layout: RecordedLayout::Stacked,
        loss: PlantedLoss::MemberData,
        has_new_addresses: false,
    });
    let hosts = ["node1".to_owned()];
    recording.stop_members(&hosts, &hosts);

    let state = &mut recording.0["state"];
    state["kube_system_uid"] = uid;
    state["etcd_census"]["node1"]["read"]["quorum"]["has"] = json!([revision, 200]);
    let known = &mut state["last_seen_cluster"]["read"];
    if !has_known_ca {
        known["fingerprint"]["authorities"]["/etc/kubernetes/pki/ca.crt"] = json!("other");
    }
    // This makes `recover` refuse at once if it takes the member for one with data.
    known["revision"] = json!(9_000_000);
    describe_recorded_plan(recording, &hosts)
}

#[test]
fn only_a_member_that_has_started_empty_is_overwritten() {
    let restore = "restore etcd SET --rollback";
    let refusal = "refused: the running etcd has restarted empty or from older data";
    let cases = [
        (to_fact(json!("new")), 10_000_000, true, restore),
        (to_fact(Json::Null), 10_000_000, true, restore),
        (json!("failed"), 50, true, restore),
        // The set is at revision 100, so the member may have newer data.
        (json!("failed"), 200, true, refusal),
        (to_fact(json!("new")), 50, false, refusal),
    ];

    for (uid, revision, has_known_ca, expected) in cases {
        let plan = describe_restarted_member(uid, revision, has_known_ca);
        assert!(plan.starts_with(expected), "at {revision}: {plan}");
    }
}

#[test]
fn three_members_that_have_started_empty_are_not_taken_for_healthy() {
    for uid in [json!("new"), Json::Null] {
        let cell = DisasterCell {
            size: 3,
            layout: RecordedLayout::Stacked,
            loss: PlantedLoss::MemberData,
            has_new_addresses: false,
        };
        let hosts = cell.list_etcd_hosts();
        let mut recording = EditedRecording::load_cluster(cell);
        recording.stop_members(&hosts, &hosts);
        recording.0["state"]["kube_system_uid"] = to_fact(uid);

        let plan = describe_recorded_plan(recording, &hosts);
        assert!(plan.contains("has lost the cluster's data"), "{plan}");
    }
}
