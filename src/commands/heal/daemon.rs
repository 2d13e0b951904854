//! `kopsrun heal`: runs the daemon or a single reconcile loop, and explains its decisions.

use super::HealRunArgs;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::cli::self_exec;
use crate::cli::shared_args::OutputFormat;
use crate::cluster::kube::KubeClient;
use crate::facts::node;
use crate::healing::notify::Notifier;
use crate::healing::policy::{Diagnosis, Evaluation, NextAction, NodeDecision};
use crate::healing::reconciler::EvaluationSender;
use crate::healing::settings::{self, HealMode, HealSettings, NotifySettings};
use crate::healing::{
    HealerDependencies, SpawnCommand, StartedHealer, describe, restart_api_servers, start,
    start_notifier,
};
use crate::journal::{LockHolder, RunMeta};
use crate::output::table::TextTable;
use crate::secret::Secret;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::groups;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

/// Environment variables for DigitalOcean's token. Both spellings are accepted, as in Digital
/// Mobius, a node healer for DigitalOcean.
const TOKEN_VARS: [&str; 2] = ["DIGITALOCEAN_TOKEN", "DIGITAL_OCEAN_TOKEN"];
/// Environment variables for DigitalOcean's cluster ID.
const CLUSTER_VARS: [&str; 2] = ["DIGITALOCEAN_CLUSTER_ID", "DIGITAL_OCEAN_CLUSTER_ID"];
/// Environment variables for the password or secret of OpenStack Magnum.
const PASSWORD_VARS: [&str; 2] = ["OS_PASSWORD", "OS_APPLICATION_CREDENTIAL_SECRET"];
/// Timeout for learning who the leader is. The lease of a dead daemon stays valid for 20 s.
const ELECTION_LIMIT: Duration = Duration::from_secs(45);
/// Pause between two attempts to reach the cluster when the daemon starts.
const CONNECT_PAUSE: Duration = Duration::from_secs(5);

/// Limits on what a healer may do.
struct HealerScope {
    /// The only node to heal, or `None` for all nodes.
    only_node: Option<String>,
    /// True if the healer only evaluates, and changes nothing.
    plan_only: bool,
}

pub(super) fn run(args: &HealRunArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let Some(config) = &args.config else {
        return Err(CliFailure::new(
            ExitKind::Usage,
            "a settings file is required: --config heal.yml",
        ));
    };
    let settings = read(config, context)?;
    if let Some(history) = &args.history {
        return super::simulate::run(settings, history, context);
    }
    if let Some(node) = &args.node {
        return heal_own_node(settings, node, &args.operation, context);
    }
    if args.plan {
        return plan(settings, &args.operation, context);
    }

    log(context);
    let site = args.operation.site_or_none(context)?;
    block_on(context, async {
        if !args.once {
            heal_until_cancelled(settings, &site, &args.operation, None, None, context).await?;
            return Ok(0);
        }

        let mut started =
            start_once(settings, &site, &args.operation, None, false, context).await?;
        let settled = tokio::time::timeout(ELECTION_LIMIT, started.wait_leader_known()).await;
        if settled.is_err() {
            let why = "cannot determine the leader: the API server does not answer";
            return Err(CliFailure::new(ExitKind::Failed, why));
        }

        let code = match started.healer.reconcile_once().await {
            Some(_) => 0,
            None => ExitKind::Failed.code(),
        };
        started.end().await;
        Ok(code)
    })
}

fn heal_own_node(
    settings: HealSettings,
    node: &str,
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    log(context);
    let mut operation = operation.clone();
    // The agent reaches its own machine without SSH. The comma makes the name an inline host list.
    operation.hosts.inventory = vec![format!("{node},").into()];
    operation.connection.connection = Some("local".to_owned());
    let site = operation.site(context)?;
    let only_node = Some(node.to_owned());
    block_on(context, async {
        heal_until_cancelled(settings, &site, &operation, only_node, None, context).await?;
        Ok(0)
    })
}

/// Reads the settings file. A DigitalOcean cloud without `cluster` gets it from the environment.
pub(crate) fn read(path: &Path, context: &CommandContext) -> Result<HealSettings, CliFailure> {
    let file = context.path(path);
    let text = fs::read_to_string(&file).map_err(|error| {
        CliFailure::new(ExitKind::Input, format!("{}: {error}", file.display()))
    })?;
    let mut settings = settings::read(&text, &file).map_err(CliFailure::from)?;
    for cloud in settings.clouds.values_mut() {
        if cloud["kind"] == "digitalocean"
            && cloud.get("cluster").is_none()
            && let Some(id) = read_first_variable(&CLUSTER_VARS, context)
        {
            cloud["cluster"] = id.into();
        }
    }
    Ok(settings)
}

/// Returns the value of the first of these environment variables that is set.
fn read_first_variable(names: &[&str], context: &CommandContext) -> Option<String> {
    let mut values = names.iter().filter_map(|name| context.variable(name));
    values.next().map(str::to_owned)
}

/// Heals until cancelled, and can run concurrently with other work. If `only_node` is set, only that
/// node is healed.
pub(crate) async fn heal_until_cancelled(
    settings: HealSettings,
    site: &ClusterSite,
    operation: &OperationArgs,
    only_node: Option<String>,
    evaluations: Option<&EvaluationSender>,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    context.store_watches.allow_retries();
    tokio::select! {
        // `restart_api_servers` restarts control-plane services during an API outage. It returns at
        // once if the settings don't ask for that, which must not stop healing.
        () = async { restart_api_servers(site, &settings).await; std::future::pending().await } => Ok(()),
        ended = heal(&settings, site, operation, only_node, evaluations, context) => ended,
    }
}

/// Runs the healer until cancelled, and starts it again whenever it has lost the cluster.
async fn heal(
    settings: &HealSettings,
    site: &ClusterSite,
    operation: &OperationArgs,
    only_node: Option<String>,
    evaluations: Option<&EvaluationSender>,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    let mut has_run = false;
    let notifier = open_notifier(&settings.notify).await?;
    loop {
        let settings = settings.clone();
        let only_node = only_node.clone();
        let mut started = match start_with_retries(
            settings, site, operation, only_node, &notifier, context,
        )
        .await
        {
            Ok(Some(started)) => started,
            Ok(None) => return Ok(()),
            // It has started before, so the cause is temporary: a port in use, or a full disk.
            Err(why) if has_run => {
                let first_fault = why.faults.first().map(|fault| fault.message.clone());
                tracing::error!(
                    "cannot restart healing, will retry: {}",
                    first_fault.unwrap_or_default()
                );
                let pause = tokio::time::sleep(CONNECT_PAUSE);
                context.cancel.run_until_cancelled(pause).await;
                continue;
            }
            Err(why) => return Err(why),
        };

        has_run = true;
        started.healer.evaluations = evaluations.cloned();
        started.healer.run(&context.cancel).await;
        started.end().await;
        if context.cancel.is_cancelled() {
            return Ok(());
        }
        tracing::warn!("the cluster has been unreachable for several minutes: reconnecting");
    }
}

/// Sends the daemon's log to standard error, as lines of text or as JSON objects.
pub(crate) fn log(context: &CommandContext) {
    let level = match context.verbosity {
        0 => "kopsrun=info",
        1 => "kopsrun=debug",
        _ => "debug",
    };
    let builder = tracing_subscriber::fmt()
        .with_env_filter(level)
        .with_writer(std::io::stderr)
        .with_target(false)
        .with_ansi(context.color);
    // `try_init` fails if a logger is already installed. That one then stays in use.
    let _already_installed = match context.format {
        OutputFormat::Json => builder.json().try_init(),
        OutputFormat::Text => builder.try_init(),
    };
}

/// Starts the healer once the cluster is reachable: it may be down, so the daemon waits for it.
/// Returns `None` if cancelled first.
async fn start_with_retries(
    settings: HealSettings,
    site: &ClusterSite,
    operation: &OperationArgs,
    only_node: Option<String>,
    notifier: &Arc<Notifier>,
    context: &CommandContext,
) -> Result<Option<StartedHealer>, CliFailure> {
    if settings.mode == HealMode::Plan {
        tracing::warn!("plan mode: nothing is healed until you set `mode: act` in the settings");
    }

    loop {
        let kube = tokio::select! {
            kube = kube(site) => kube,
            () = context.cancel.cancelled() => return Ok(None),
        };
        match kube {
            Ok(kube) => {
                let scope = HealerScope {
                    only_node,
                    plan_only: false,
                };
                let dependencies = collect_dependencies(
                    site, kube, operation, scope, notifier, &settings, context,
                )?;
                return start_healer(settings, dependencies).await.map(Some);
            }
            Err(why) => {
                let first_fault = why.faults.first().map(|fault| fault.message.clone());
                tracing::warn!(
                    "waiting for the cluster: {}",
                    first_fault.unwrap_or_default()
                );
                notifier.note_outage();
            }
        }

        tokio::select! {
            () = tokio::time::sleep(CONNECT_PAUSE) => {}
            () = context.cancel.cancelled() => return Ok(None),
        }
    }
}

/// Starts the healer. Fails at once if the cluster is unreachable.
async fn start_once(
    settings: HealSettings,
    site: &ClusterSite,
    operation: &OperationArgs,
    only_node: Option<String>,
    plan_only: bool,
    context: &CommandContext,
) -> Result<StartedHealer, CliFailure> {
    let kube = kube(site).await?;
    let notifier = open_notifier(if plan_only { &[] } else { &settings.notify }).await?;
    let scope = HealerScope {
        only_node,
        plan_only,
    };
    let dependencies =
        collect_dependencies(site, kube, operation, scope, &notifier, &settings, context)?;
    start_healer(settings, dependencies).await
}

async fn open_notifier(wanted: &[NotifySettings]) -> Result<Arc<Notifier>, CliFailure> {
    let started = start_notifier(wanted).await;
    started.map_err(|error| CliFailure::new(ExitKind::Input, error.to_string()))
}

async fn start_healer(
    settings: HealSettings,
    dependencies: HealerDependencies,
) -> Result<StartedHealer, CliFailure> {
    let started = start(settings, dependencies).await;
    started.map_err(|error| CliFailure::new(ExitKind::Input, error.to_string()))
}

/// Connects to the API server: through the control-plane hosts, with a kubeconfig, or as a pod of
/// the cluster.
pub(super) async fn kube(site: &ClusterSite) -> Result<KubeClient, CliFailure> {
    if site.kubeconfig.is_some() || !groups::control_plane_hosts(site).is_empty() {
        return Ok(node::open(site).await?);
    }
    KubeClient::in_cluster().await.map_err(|error| {
        CliFailure::new(
            ExitKind::Input,
            format!("kopsrun is not running in a Kubernetes pod: {error}"),
        )
        .hint("pass an inventory with -i or a kubeconfig with --kubeconfig")
    })
}

/// Collects the healer's dependencies, with the cloud credentials from the environment.
fn collect_dependencies(
    site: &ClusterSite,
    kube: KubeClient,
    operation: &OperationArgs,
    scope: HealerScope,
    notifier: &Arc<Notifier>,
    settings: &HealSettings,
    context: &CommandContext,
) -> Result<HealerDependencies, CliFailure> {
    let mut meta = RunMeta::new("heal", &context.command_line, Vec::new());
    meta.user = run_record::user(context);
    let tokens = settings.clouds.iter().filter_map(|(name, cloud)| {
        let names = match cloud["kind"].as_str()? {
            "digitalocean" => &TOKEN_VARS,
            "magnum" => &PASSWORD_VARS,
            _ => return None,
        };
        Some((
            name.clone(),
            Secret::new(read_first_variable(names, context)?),
        ))
    });
    Ok(HealerDependencies {
        site: site.clone(),
        kube,
        launch: make_launcher(operation, context)?,
        notifier: Arc::clone(notifier),
        holder: LockHolder::from_run(&meta),
        tokens: tokens.collect(),
        own: scope.only_node,
        plan_only: scope.plan_only,
    })
}

/// Returns a function that runs a playbook or an operation as a child process. The process is
/// killed when the step that started it ends.
fn make_launcher(
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<Arc<SpawnCommand>, CliFailure> {
    let commands = self_exec::commands(operation, context)?;
    Ok(Arc::new(move |words: Vec<String>| {
        let mut command = commands(&words);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        Box::pin(async move {
            let output = command.output().await.map_err(|error| error.to_string())?;
            if output.status.success() {
                return Ok(());
            }

            let printed = [output.stdout, output.stderr].concat();
            let printed = String::from_utf8_lossy(&printed);
            let lines: Vec<&str> = printed
                .lines()
                .filter(|line| !line.trim().is_empty())
                .collect();
            // Keep the cause, which is the line above "Next steps:", and all that follows. Without that
            // heading, keep the last four lines.
            let next_steps = lines.iter().rposition(|line| *line == "Next steps:");
            let from = next_steps.map_or(lines.len().saturating_sub(4), |at| at.saturating_sub(1));
            let last = lines[from..].join("; ");
            Err(format!("kopsrun {}: {}: {last}", words[0], output.status))
        })
    }))
}

fn plan(
    settings: HealSettings,
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let (settings, evaluation) = evaluate_once(settings, operation, context)?;
    let has_step = |decision: &&NodeDecision| matches!(decision.next_action, NextAction::Do { .. });
    match context.format {
        OutputFormat::Json => context.print_json(&to_json(&settings, &evaluation))?,
        OutputFormat::Text => context.print(&format_table(&settings, &evaluation))?,
    }
    let any = evaluation
        .decisions
        .iter()
        .any(|decision| has_step(&decision));
    Ok(if any { ExitKind::Failed.code() } else { 0 })
}

/// Evaluates all nodes once in plan mode, which changes nothing.
fn evaluate_once(
    mut settings: HealSettings,
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<(HealSettings, Evaluation), CliFailure> {
    settings.mode = HealMode::Plan;
    let site = operation.site_or_none(context)?;
    block_on(context, async {
        let mut started =
            start_once(settings.clone(), &site, operation, None, true, context).await?;
        let evaluation = started.healer.reconcile_until_decided().await;
        started.end().await;
        let unreadable_nodes = || {
            CliFailure::new(
                ExitKind::Failed,
                "cannot read the nodes from the API server",
            )
        };
        Ok((settings, evaluation.ok_or_else(unreadable_nodes)?))
    })
}

/// Describes the node's next remediation step, or returns `None` if there is none.
fn describe_step(settings: &HealSettings, decision: &NodeDecision) -> Option<String> {
    match &decision.next_action {
        NextAction::Do { record, act } => Some(describe(settings, record, *act)),
        _ => None,
    }
}

fn format_table(settings: &HealSettings, evaluation: &Evaluation) -> String {
    let mut table = TextTable::new(["NODE", "RULE", "HEALTH", "STEP", "BLOCKED BY"]);
    for decision in &evaluation.decisions {
        let blocked = decision.blocked.first();
        table.row([
            decision.node.clone(),
            settings.rules[decision.rule].name.clone(),
            decision.verdict.to_string(),
            describe_step(settings, decision).unwrap_or_else(|| "-".to_owned()),
            blocked.map_or_else(String::new, |b| format!("{}: {}", b.guard, b.why)),
        ]);
    }
    let storm_note = if evaluation.storm {
        "\nToo many nodes are unhealthy: no remediation starts until enough have recovered.\n"
    } else {
        ""
    };
    format!("{}{storm_note}", table.text())
}

fn to_json(settings: &HealSettings, evaluation: &Evaluation) -> Value {
    let nodes = evaluation.decisions.iter().map(|decision| {
        let verdict = match &decision.verdict {
            Diagnosis::Well => "well",
            Diagnosis::Suspect(_) => "suspect",
            Diagnosis::Sick { .. } => "sick",
            Diagnosis::Unknown(_) => "unknown",
            Diagnosis::Gone => "gone",
        };
        json!({
            "node": decision.node,
            "rule": settings.rules[decision.rule].name,
            "verdict": verdict,
            "why": decision.verdict.to_string(),
            "step": describe_step(settings, decision),
            "blocked": decision.blocked,
        })
    });
    json!({ "storm": evaluation.storm, "nodes": nodes.collect::<Vec<_>>() })
}

/// Shows the health of one node, and what blocks its remediation.
pub(super) fn explain(
    node: &str,
    config: &Path,
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let (settings, evaluation) = evaluate_once(read(config, context)?, operation, context)?;
    let mut decisions = evaluation.decisions.iter();
    let Some(decision) = decisions.find(|decision| decision.node == node) else {
        let known: Vec<&str> = evaluation
            .decisions
            .iter()
            .map(|d| d.node.as_str())
            .collect();
        let failure = format!("no rule matches a node named {node}");
        return Err(CliFailure::new(ExitKind::Input, failure)
            .hint(format!("the rules match these nodes: {}", known.join(", "))));
    };

    if context.format == OutputFormat::Json {
        let one = Evaluation {
            decisions: vec![decision.clone()],
            storm: evaluation.storm,
        };
        context.print_json(&to_json(&settings, &one)["nodes"][0])?;
        return Ok(0);
    }

    let rule = &settings.rules[decision.rule];
    let mut text = format!("{node}: {}\n", decision.verdict);
    text.push_str(&format!("rule      {}\n", rule.name));
    match (&decision.next_action, describe_step(&settings, decision)) {
        (NextAction::Do { .. }, Some(step)) if decision.blocked.is_empty() => {
            text.push_str(&format!("next      {step}\n"));
        }
        (_, Some(step)) => {
            text.push_str(&format!("next      {step}, currently blocked by:\n"));
            for blocked in &decision.blocked {
                text.push_str(&format!(
                    "  {:<7} {}\n",
                    blocked.guard.to_string(),
                    blocked.why
                ));
            }
        }
        _ if decision.verdict == Diagnosis::Well => text.push_str("next      nothing\n"),
        _ => {
            let by_hand = super::status::advise_replacement(node, context);
            text.push_str(&format!("next      no automatic step is left; {by_hand}\n"));
        }
    }
    // The evaluation has overwritten `settings.mode`, so the configured mode is read again.
    if settings.mode == HealMode::Plan && read(config, context)?.mode == HealMode::Plan {
        text.push_str("mode      plan: nothing is healed until you set `mode: act`\n");
    }

    context.print(&text)?;
    Ok(0)
}
