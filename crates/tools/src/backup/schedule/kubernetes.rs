//! Renders a backup job as a Kubernetes CronJob, for a controller that runs in a cluster.

use super::ScheduledJob;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::hint::quote_value;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// Options whose value is a file that the job reads.
const FILES: [&str; 7] = [
    "--inventory=",
    "--private-key=",
    "--identity=",
    "--passphrase-file=",
    "--vault-password-file=",
    "--become-password-file=",
    "--connection-password-file=",
];

/// The settings that the manifest needs in addition to the job.
pub struct PodOptions<'a> {
    /// An image that holds kopsrun.
    pub image: &'a str,
    pub home: &'a Path,
    /// Files of the controller that the job doesn't name: SSH keys, known hosts, store credentials.
    pub files: &'a [PathBuf],
    /// The state directory of kopsrun.
    pub state: &'a Path,
}

/// Returns the manifest. The files that the job reads come from a Secret, and a comment at the top
/// of the manifest has the command that creates it.
///
/// # Errors
/// The job reads a directory, which a Secret can't hold.
pub fn cronjob(job: &ScheduledJob, pod: &PodOptions<'_>) -> Result<String, String> {
    let schedule = &job.timing.cron;
    let name = format!("kopsrun-{}", job.name).to_lowercase();

    let words = job.create.iter().chain(job.drill.iter().flatten());
    let named = words.filter_map(|word| {
        let path = FILES.iter().find_map(|option| word.strip_prefix(option));
        let of_vault = || Some(word.strip_prefix("--vault-id=")?.split_once('@')?.1);
        // Our own path or the operator's is trusted, so `join` needs no check for `..`.
        Some(job.directory.join(path.or_else(of_vault)?))
    });
    let variables = list_variable_files(job)
        .map_err(|error| format!("the inventory's variables can't be listed: {error}"))?;

    let mut files: BTreeMap<PathBuf, String> = BTreeMap::new();
    for path in named.chain(variables).chain(pod.files.iter().cloned()) {
        if path.is_dir() {
            return Err(format!(
                "{} is a directory, and a Secret holds files only: put the inventory into one file",
                path.display()
            ));
        }
        let count = files.len();
        files
            .entry(path)
            .or_insert_with_key(|path| format!("{count}-{}", secret_key_name(path)));
    }
    let job_file = pod
        .state
        .join("schedules")
        .entry(format!("{}.json", job.name));
    files.insert(job_file, "job.json".to_owned());

    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let mut secret = format!("# kubectl -n kube-system create secret generic {name}");
    let mut mounts = String::new();
    for (path, key) in &files {
        let path = path.display().to_string();
        secret.push_str(&format!(
            " \\\n#   --from-file={key}={}",
            quote_value(&path)
        ));
        mounts.push_str(&format!(
            "            - {{name: files, subPath: {}, mountPath: {}, readOnly: true}}\n",
            quoted(key),
            quoted(&path)
        ));
    }

    Ok(format!(
        "# Keys and settings come from a Secret. Create it first, and again when one of these files changes:\n{secret}\n#\n\
         # A CronJob runs only while the cluster's API server works. A systemd timer outside the cluster does not need it.\n\
         apiVersion: v1\n\
         kind: PersistentVolumeClaim\n\
         metadata: {{name: {name}, namespace: kube-system}}\n\
         spec:\n  accessModes: [ReadWriteOnce]\n  resources: {{requests: {{storage: 20Gi}}}}\n\
         ---\n\
         apiVersion: batch/v1\n\
         kind: CronJob\n\
         metadata: {{name: {name}, namespace: kube-system}}\n\
         spec:\n  schedule: {schedule}\n  timeZone: Etc/UTC\n  concurrencyPolicy: Forbid\n\
         \x20 # A missed run may start up to one hour late.\n  startingDeadlineSeconds: 3600\n\
         \x20 jobTemplate:\n    spec:\n      backoffLimit: 0\n      activeDeadlineSeconds: 21600\n      template:\n        spec:\n\
         \x20         restartPolicy: Never\n          automountServiceAccountToken: false\n\
         \x20         # Root on the pod's node can read the SSH key of all hosts, so it must not be a worker.\n\
         \x20         nodeSelector: {{node-role.kubernetes.io/control-plane: \"\"}}\n\
         \x20         tolerations: [{{key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule}}, {{key: node-role.kubernetes.io/master, operator: Exists, effect: NoSchedule}}]\n\
         \x20         securityContext: {{fsGroup: 65532}}   # the image runs as non-root and must read the files\n          containers:\n\
         \x20         - name: kopsrun\n            image: {image}\n            workingDir: {directory}\n\
         \x20           command: [kopsrun, backup, schedule, run, {job}, --spread]\n\
         \x20           env: [{{name: HOME, value: {home}}}]\n            volumeMounts:\n\
         \x20           - {{name: state, mountPath: {state}}}\n{mounts}\
         \x20         volumes:\n          - {{name: state, persistentVolumeClaim: {{claimName: {name}}}}}\n\
         \x20         - {{name: files, secret: {{secretName: {name}, defaultMode: 0400}}}}\n",
        schedule = quoted(schedule),
        image = quoted(pod.image),
        directory = quoted(&job.directory.display().to_string()),
        home = quoted(&pod.home.display().to_string()),
        state = quoted(&pod.state.display().to_string()),
        job = quoted(&job.name),
    ))
}

/// Lists the files in `group_vars` and `host_vars` beside the job's inventories. The login and the
/// stores are usually configured there.
fn list_variable_files(job: &ScheduledJob) -> io::Result<Vec<PathBuf>> {
    let mut pending = Vec::new();
    for inventory in job.list_named_inventories() {
        pending.extend(["group_vars", "host_vars"].map(|name| inventory.with_file_name(name)));
    }

    let mut files = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            for entry in path.read_dir()? {
                pending.push(entry?.path());
            }
        } else if path.is_file() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Turns a file name into a key of a Secret, which allows letters, digits, `-`, `_` and `.`.
fn secret_key_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.chars()
        .map(|c| {
            if c.is_ascii_alphanumeric() || "-_.".contains(c) {
                c
            } else {
                '-'
            }
        })
        .collect()
}
