//! The history of a seed: a backup set, two changes, and then that older set. It can be written and read as one line of text.

use fuzz_support::chaos::{ChaosEvent, ChaosFault, generate_history};
use sha2::{Digest, Sha256};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChaosLayout {
    /// Three control-plane nodes with systemd units, and two workers.
    Services,
    /// One control-plane node and one worker, by kubeadm's install guide. Only here can kopsrun change flags and encrypt Secrets.
    Kubeadm,
}

/// The word for the set that the last [`DRILL`] has verified.
pub const OLDER: &str = "OLDER";
pub const DRILL: &str = "backup drill --depth=etcd";

/// These operations have no partner. One of them comes before the set.
const SINGLE_OPERATIONS: [&str; 6] = [
    "etcd defrag --free 0",
    "etcd compact --keep-revisions 0",
    "backup create --only etcd",
    "certs renew --ca",
    "backup create --only certs; restore certs node1",
    "backup create; restore objects latest secret/card --overwrite",
];

const CA_ROTATION: &str = "certs rotate; certs rotate --commit";
/// The older set is the one that the rotation takes. It has both CAs, and the rotation's lock.
const CA_ROTATION_WITH_SET: &str = "certs rotate; backup drill --depth=etcd; certs rotate --commit";
const KEY_ROTATION: &str =
    "edit encryption; apply; backup create; backup drill --depth=etcd; secrets rotate";
const SETTING: &str = "edit setting; apply";
const NEW_CONTROL_PLANE: &str = "add-node node7";
const HEALING: &str = "fault StoppedKubelet node4; heal --once; repair";

const SERVICE_CHANGES: &[&str] = &[
    CA_ROTATION,
    SETTING,
    "upgrade",
    NEW_CONTROL_PLANE,
    "add-node node6",
    "remove-node node5; edit drop node5",
    HEALING,
];
const KUBEADM_CHANGES: &[&str] = &[
    CA_ROTATION,
    KEY_ROTATION,
    SETTING,
    // A rebuild rightly refuses a set that is older than the kubelets. A rollback still takes it.
    "upgrade; backup create; backup drill",
    HEALING,
];

const ROLLBACK: &str = "restore etcd OLDER --rollback";
const KILLED_ROLLBACK: &str = "kill 4 restore etcd OLDER --rollback; restore etcd OLDER --rollback";
const RESTORE_ON_NEW_MACHINES: &str = "fault LostMachine node2 node3; restore etcd OLDER";

/// Changes, and the ways back to older data that touch the same thing.
struct HistoryKind {
    layout: ChaosLayout,
    /// True if the faults and commands of `fuzz_support::chaos` come first.
    has_random_start: bool,
    changes: &'static [&'static str],
    endings: &'static [&'static str],
}

/// The seeds take these in turn, so that four in a row play each kind.
static KINDS: [HistoryKind; 4] = [
    // New machines get their files from the set.
    HistoryKind {
        layout: ChaosLayout::Services,
        has_random_start: false,
        changes: &[CA_ROTATION, CA_ROTATION_WITH_SET],
        endings: &[RESTORE_ON_NEW_MACHINES],
    },
    // The set has other members and other nodes.
    HistoryKind {
        layout: ChaosLayout::Services,
        has_random_start: false,
        changes: &[NEW_CONTROL_PLANE],
        endings: &[ROLLBACK, KILLED_ROLLBACK, RESTORE_ON_NEW_MACHINES],
    },
    // The set has other settings and other keys.
    HistoryKind {
        layout: ChaosLayout::Kubeadm,
        has_random_start: false,
        changes: &[SETTING, KEY_ROTATION],
        endings: &[ROLLBACK, "fault LostMachine node1; recover"],
    },
    HistoryKind {
        layout: ChaosLayout::Services,
        has_random_start: true,
        changes: SERVICE_CHANGES,
        endings: &[
            ROLLBACK,
            KILLED_ROLLBACK,
            RESTORE_ON_NEW_MACHINES,
            "fault LostMachine node2 node3; recover",
        ],
    },
];

const FAULTS: [ChaosFault; 11] = [
    ChaosFault::PowerOff,
    ChaosFault::Cable,
    ChaosFault::LostMachine,
    ChaosFault::FullDisk,
    ChaosFault::StoppedKubelet,
    ChaosFault::ExpiredCertificate,
    ChaosFault::SleepingFlag,
    ChaosFault::DeadWebhook,
    ChaosFault::Cordon,
    ChaosFault::Taint,
    ChaosFault::ScaleUp,
];

fn find_kind(seed: u64) -> &'static HistoryKind {
    &KINDS[seed as usize % KINDS.len()]
}

pub fn find_layout(seed: u64) -> ChaosLayout {
    find_kind(seed).layout
}

pub fn has_random_start(seed: u64) -> bool {
    find_kind(seed).has_random_start
}

/// Picks by a hash, so that a seed means the same with every version of every library.
pub fn pick_one(seed: u64, purpose: &str, choices: &[&'static str]) -> &'static str {
    let hash = Sha256::digest(format!("{seed} {purpose}").as_bytes());
    choices[usize::from(hash[0]) % choices.len()]
}

pub fn draw_history(seed: u64) -> Vec<ChaosEvent> {
    let kind = find_kind(seed);
    let all_changes = match kind.layout {
        ChaosLayout::Services => SERVICE_CHANGES,
        ChaosLayout::Kubeadm => KUBEADM_CHANGES,
    };
    let first = pick_one(seed, "first change", kind.changes);
    let mut others = all_changes.to_vec();
    others.retain(|change| *change != first);

    let mut history = Vec::new();
    if kind.has_random_start {
        history = generate_history(seed);
        history.push(ChaosEvent::Repair);
    }
    let parts = [
        pick_one(seed, "single operation", &SINGLE_OPERATIONS),
        "backup create",
        DRILL,
        first,
        pick_one(seed, "second change", &others),
        pick_one(seed, "ending", kind.endings),
        "repair; restore etcd --commit",
    ];
    history.extend(parts.into_iter().flat_map(parse_history));
    history
}

/// Reads events between semicolons: `repair`, `fault NAME HOST…`, `kill STEP COMMAND`, or a command.
pub fn parse_history(text: &'static str) -> Vec<ChaosEvent> {
    text.split(';').map(str::trim).map(parse_event).collect()
}

fn parse_event(text: &'static str) -> ChaosEvent {
    let words: Vec<&'static str> = text.splitn(3, ' ').collect();
    match words[..] {
        ["repair"] => ChaosEvent::Repair,
        ["fault", name, hosts] => {
            let mut faults = FAULTS.into_iter();
            let fault = faults.find(|fault| format!("{fault:?}") == name);
            ChaosEvent::Fault(fault.expect("the name of a ChaosFault"), hosts)
        }
        ["kill", step, command] => {
            ChaosEvent::KilledCommand(command.to_owned(), step.parse().expect("a number"))
        }
        _ => ChaosEvent::Command(text.to_owned()),
    }
}

pub fn format_history(history: &[ChaosEvent]) -> String {
    let events = history.iter().map(|event| match event {
        ChaosEvent::Repair => "repair".to_owned(),
        ChaosEvent::Fault(fault, hosts) => format!("fault {fault:?} {hosts}"),
        ChaosEvent::KilledCommand(command, step) => format!("kill {step} {command}"),
        ChaosEvent::Command(command) => command.clone(),
    });
    events.collect::<Vec<_>>().join("; ")
}

#[test]
fn a_printed_history_can_be_played_again() {
    for seed in 0..200 {
        let history = draw_history(seed);
        assert_eq!(parse_history(format_history(&history).leak()), history);
    }
}

#[test]
fn four_seeds_in_a_row_restore_after_a_commit_and_after_a_new_control_plane_node() {
    for first in 0..200 {
        let texts = (first..first + 4).map(|seed| format_history(&draw_history(seed)));
        let texts: Vec<String> = texts.collect();
        for [change, ending] in [
            ["certs rotate --commit", RESTORE_ON_NEW_MACHINES],
            [NEW_CONTROL_PLANE, "restore etcd OLDER"],
        ] {
            let has_pair = |text: &String| {
                text.split_once(change)
                    .is_some_and(|(_, later)| later.contains(ending))
            };
            assert!(texts.iter().any(has_pair), "{change}: {texts:#?}");
        }
    }
}
