//! Numbers for Prometheus. docs/monitoring has a dashboard and alerts that use them.

use super::cluster_cache::ClusterSnapshot;
use super::scheduler::{JobResult, job_duration};
use super::service::ScheduleStatus;
use kopsrun_reports::doctor::{LossForecast, LossScope, RecoveryPath};
use prometheus_client::encoding::{EncodeLabelSet, text::encode};
use prometheus_client::metrics::{family::Family, gauge::Gauge};
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NodeGaugeLabels {
    node: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ScheduleLabels {
    schedule: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct LossLabels {
    /// `host` or `zone`.
    scope: String,
    name: String,
}

type GaugeValue = Gauge<f64, AtomicU64>;

struct MetricsPage(Registry);

impl MetricsPage {
    fn add_gauge(&mut self, name: &str, help: &str, value: f64) {
        let gauge = GaugeValue::default();
        gauge.set(value);
        self.0.register(name, help, gauge);
    }

    fn by_node<'a>(&mut self, name: &str, help: &str, all: impl Iterator<Item = (&'a str, f64)>) {
        let family = Family::<NodeGaugeLabels, GaugeValue>::default();
        for (node, value) in all {
            let node = node.to_owned();
            family.get_or_create(&NodeGaugeLabels { node }).set(value);
        }
        self.0.register(name, help, family);
    }

    /// Leaves out the losses for which `value` is unknown.
    fn by_loss(
        &mut self,
        name: &str,
        help: &str,
        all: &[LossForecast],
        value: impl Fn(&LossForecast) -> Option<f64>,
    ) {
        let family = Family::<LossLabels, GaugeValue>::default();
        for loss in all {
            let (scope, name) = match &loss.scope {
                LossScope::Host(host) => ("host", host),
                LossScope::Zone(zone) => ("zone", zone),
            };
            let labels = LossLabels {
                scope: scope.to_owned(),
                name: name.clone(),
            };
            if let Some(value) = value(loss) {
                family.get_or_create(&labels).set(value);
            }
        }
        self.0.register(name, help, family);
    }

    fn by_schedule(
        &mut self,
        name: &str,
        help: &str,
        all: &[ScheduleStatus],
        value: impl Fn(&ScheduleStatus) -> f64,
    ) {
        let family = Family::<ScheduleLabels, GaugeValue>::default();
        for one in all {
            let schedule = one.name.clone();
            family
                .get_or_create(&ScheduleLabels { schedule })
                .set(value(one));
        }
        self.0.register(name, help, family);
    }
}

fn yes(is_so: bool) -> f64 {
    f64::from(u8::from(is_so))
}

fn seconds(time: jiff::Timestamp) -> f64 {
    time.as_millisecond() as f64 / 1000.0
}

/// In the format OpenMetrics.
pub fn text(
    seen: Option<&ClusterSnapshot>,
    losses: &[LossForecast],
    schedules: &[ScheduleStatus],
    leads: bool,
) -> String {
    let mut page = MetricsPage(Registry::with_prefix("kopsrun"));
    page.add_gauge(
        "leader",
        "1 if this daemon is the leader and runs the schedules",
        yes(leads),
    );
    if let Some(seen) = seen {
        cluster(&mut page, seen);
    }
    add_losses(&mut page, losses);
    page.by_schedule(
        "schedule_last_success_timestamp_seconds",
        "When the last successful run of the schedule ended",
        schedules,
        |one| {
            let last = one.history.iter().rev().find(|done| done.has_succeeded());
            last.map_or(0.0, |done| seconds(done.ended))
        },
    );
    page.by_schedule(
        "schedule_failures",
        "Failed runs of the schedule since its last success",
        schedules,
        |one| {
            one.history
                .iter()
                .rev()
                .take_while(|done| !done.has_succeeded())
                .count() as f64
        },
    );
    page.by_schedule(
        "schedule_seconds",
        "Duration of the last run of the schedule",
        schedules,
        |one| {
            one.history
                .last()
                .map_or(0.0, |done: &JobResult| job_duration(done).as_secs_f64())
        },
    );
    page.by_schedule(
        "schedule_running",
        "1 while the schedule is running",
        schedules,
        |one| yes(one.running.is_some()),
    );
    let mut text = String::new();
    // Only a writer can fail, and a string doesn't.
    encode(&mut text, &page.0).unwrap_or_default();
    text
}

fn add_losses(page: &mut MetricsPage, losses: &[LossForecast]) {
    page.by_loss(
        "loss_has_recovery_path",
        "1 if kopsrun could replace the host or zone after its loss",
        losses,
        |loss| match loss.recovery_path {
            RecoveryPath::ReplaceNode | RecoveryPath::Recover => Some(1.0),
            RecoveryPath::Missing(_) => Some(0.0),
            RecoveryPath::Unknown => None,
        },
    );
    page.by_loss(
        "loss_volumes",
        "Volumes and data sets that would be lost with the host or zone",
        losses,
        |loss| loss.lost_data.as_ref().map(|names| names.len() as f64),
    );
}

fn cluster(page: &mut MetricsPage, seen: &ClusterSnapshot) {
    let overview = &seen.overview;
    page.add_gauge(
        "seen_timestamp_seconds",
        "When the cluster was last checked",
        seconds(seen.at),
    );
    page.add_gauge(
        "look_seconds",
        "Duration of the last cluster check",
        seen.seconds,
    );
    page.add_gauge(
        "problems",
        "Problems found by the last cluster check, including parts that could not be checked",
        overview.findings.len() as f64,
    );
    let waiting = overview.runs.iter().filter(|run| run.waits).count();
    page.add_gauge(
        "runs_waiting",
        "Operations that were killed or are stuck",
        waiting as f64,
    );
    if let Some(kubernetes) = &overview.kubernetes {
        let nodes = || kubernetes.nodes.iter();
        let ready = nodes().map(|node| (node.name.as_str(), yes(node.ready == "True")));
        page.by_node("node_ready", "1 while the node is Ready", ready);
        let cordoned = nodes().map(|node| (node.name.as_str(), yes(node.cordoned.is_some())));
        page.by_node("node_cordoned", "1 while the node is cordoned", cordoned);
    }
    if let Some(etcd) = &overview.etcd {
        let voters = etcd.view.voters();
        page.add_gauge("etcd_voters", "Voting etcd members", voters.total as f64);
        page.add_gauge(
            "etcd_healthy_voters",
            "Healthy voting etcd members",
            voters.healthy as f64,
        );
        page.add_gauge(
            "etcd_tolerance",
            "etcd failure tolerance; negative if quorum is lost",
            voters.tolerance() as f64,
        );
    }
    // The first of each node: they are sorted by their end.
    let mut ends: Vec<(&str, f64)> = Vec::new();
    for line in &seen.certificates.certificates {
        if !ends.iter().any(|(node, _)| *node == line.node) {
            ends.push((&line.node, seconds(line.found.certificate.not_after)));
        }
    }
    page.by_node(
        "certificate_expiry_timestamp_seconds",
        "Earliest expiry time of the node's certificates",
        ends.into_iter(),
    );
    if let Some(backup) = &overview.backup {
        page.add_gauge(
            "backup_taken_timestamp_seconds",
            "When the newest backup was taken",
            seconds(backup.taken),
        );
        let proven = backup.verified_taken.map_or(0.0, seconds);
        page.add_gauge(
            "backup_verified_timestamp_seconds",
            "When the newest verified backup was taken",
            proven,
        );
        page.add_gauge(
            "backup_missing_hosts",
            "Hosts whose files the newest backup lacks",
            backup.missing_hosts.len() as f64,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Names of metrics in a file.
    fn names(text: &str) -> BTreeSet<String> {
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let words = text.split(|c| !is_word(c));
        let ours =
            words.filter(|word| word.starts_with("kopsrun_") && !word.starts_with("kopsrun_heal"));
        ours.map(str::to_owned).collect()
    }

    #[test]
    fn dashboard_and_alerts_use_what_there_is() {
        // Written without the prefix here.
        let source = include_str!("metrics.rs")
            .split("#[cfg(test)]")
            .next()
            .expect("the code");
        for text in [
            include_str!("../../../docs/monitoring/grafana.json"),
            include_str!("../../../docs/monitoring/alerts.yml"),
            include_str!("../../../docs/monitoring/backup-alerts.yml"),
        ] {
            let used = names(text);
            assert!(used.len() > 3, "{used:?}");
            for name in used {
                let short = format!("\"{}\"", name.trim_start_matches("kopsrun_"));
                assert!(source.contains(&short), "{name}");
            }
        }
    }

    #[test]
    fn an_unknown_part_of_a_forecast_has_no_value() {
        let loss = LossForecast {
            scope: LossScope::Host("node4".to_owned()),
            effects: Vec::new(),
            lost_data: None,
            recovery_path: RecoveryPath::ReplaceNode,
        };
        let text = text(None, &[loss], &[], true);
        assert!(
            text.contains(r#"kopsrun_loss_has_recovery_path{scope="host",name="node4"} 1"#),
            "{text}"
        );
        assert!(!text.contains("kopsrun_loss_volumes{"), "{text}");
    }

    #[test]
    fn a_daemon_that_has_seen_nothing_yet_says_so_little() {
        let text = text(None, &[], &[], true);
        assert!(text.contains("kopsrun_leader 1"), "{text}");
        assert!(text.ends_with("# EOF\n"));
    }
}
