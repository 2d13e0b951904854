//! Classifies the settings of etcd 3.4 to 3.7.

/// The way in which operations treat a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EtcdFlagClass {
    /// The setting identifies the member or its files. Operations read it, and give a new member
    /// its own value.
    Understood,
    /// The setting is the same on every member, so it is copied.
    Harmless,
    /// The setting is meant for a single start, so it is never copied.
    OneStart,
    /// The setting makes the process a proxy instead of a member.
    Proxy,
}

const UNDERSTOOD: &str = "name data-dir wal-dir config-file auth-token quota-backend-bytes election-timeout \
    advertise-client-urls initial-advertise-peer-urls listen-client-urls listen-client-http-urls listen-metrics-urls listen-peer-urls \
    initial-cluster initial-cluster-state initial-cluster-token cert-file key-file trusted-ca-file client-cert-file client-key-file \
    client-crl-file peer-cert-file peer-key-file peer-trusted-ca-file peer-client-cert-file peer-client-key-file peer-crl-file";

const HARMLESS: &str = "auth-token-ttl auto-compaction-mode auto-compaction-retention auto-tls backend-batch-interval \
    backend-batch-limit backend-bbolt-freelist-type bcrypt-cost bootstrap-defrag-threshold-megabytes cipher-suites \
    client-cert-allowed-hostname client-cert-auth compact-hash-check-enabled compact-hash-check-time compaction-batch-limit \
    compaction-sleep-interval corrupt-check-time cors debug distributed-tracing-address distributed-tracing-instance-id \
    distributed-tracing-sampling-rate distributed-tracing-service-name downgrade-check-time enable-distributed-tracing \
    enable-grpc-gateway enable-lease-checkpoint enable-lease-checkpoint-persist enable-log-rotation enable-pprof enable-v2 enable-v2v3 \
    feature-gates grpc-keepalive-interval grpc-keepalive-min-time grpc-keepalive-timeout heartbeat-interval host-whitelist \
    initial-corrupt-check initial-election-tick-advance log-format log-level log-output log-outputs log-package-levels \
    log-rotation-config-json logger max-concurrent-streams max-learners max-request-bytes max-snapshots max-txn-ops max-wals \
    memory-mlock metrics peer-auto-tls peer-cert-allowed-cn peer-cert-allowed-hostname peer-client-cert-auth \
    peer-skip-client-san-verification pre-vote proxy-dial-timeout proxy-failure-wait proxy-read-timeout proxy-refresh-interval \
    proxy-write-timeout raft-read-timeout raft-write-timeout self-signed-cert-validity snapshot-catchup-entries snapshot-count \
    socket-reuse-address socket-reuse-port stop-grpc-service-on-defrag strict-reconfig-check tls-max-version tls-min-version \
    txn-mode-write-with-shared-buffer unsafe-no-fsync v2-deprecation warning-apply-duration warning-unary-request-duration \
    watch-progress-notify-interval";

/// Classifies a flag by its name without leading dashes. Returns `None` for an unknown flag, which
/// is a reason to refuse an operation.
pub fn classify_flag(flag: &str) -> Option<EtcdFlagClass> {
    let flag = flag.strip_prefix("experimental-").unwrap_or(flag);
    let is_in = |list: &str| list.split(' ').any(|known| known == flag);
    match flag {
        "proxy" => Some(EtcdFlagClass::Proxy),
        "force-new-cluster" | "force-new-cluster-bump-amount" | "discovery" => {
            Some(EtcdFlagClass::OneStart)
        }
        _ if flag.starts_with("discovery-") => Some(EtcdFlagClass::OneStart),
        _ if is_in(UNDERSTOOD) => Some(EtcdFlagClass::Understood),
        _ => is_in(HARMLESS).then_some(EtcdFlagClass::Harmless),
    }
}

/// Converts the name of a setting to that of its flag: `DATA_DIR` becomes `data-dir`.
pub fn flag_of_setting(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

/// Converts the name of a flag to that of its setting: `data-dir` becomes `DATA_DIR`.
pub fn setting_of_flag(flag: &str) -> String {
    flag.to_ascii_uppercase().replace('-', "_")
}
