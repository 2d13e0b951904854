//! `kopsrun lint`: checks playbooks for mistakes and risks.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::shared_args::{HostArgs, OutputFormat};
use crate::cli::{confine, extra_vars, output_file, playbook_request};
use crate::language::lint::{LintFinding, LintLevel, LintRule, RULES};
use crate::language::source_location::{Diagnostic, SourceLocation};
use crate::language::yaml;
use crate::output::snippet;
use crate::output::table::TextTable;
use crate::runner::{PlaySource, lint};
use crate::step_engine::hint::suggest_command;
use clap::Args;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;

const EXAMPLES: &str = "\
Examples:
  kopsrun lint site.yml
  kopsrun lint site.yml upgrade.yml -x 'name[missing],no-handler'
  kopsrun lint site.yml --sarif lint.sarif  # for GitHub code scanning
  kopsrun lint --rules

Rules have the same names as in ansible-lint. To silence a rule for one task,
add `# noqa: RULE` to one of its lines. To silence it everywhere, add it to
`skip_list` in .ansible-lint.

Exit code 0: no findings, or only notes. Exit code 2: warnings or errors.";

const CONFINED: &str = "lint reads only the repository, and installed roles and collections. Name other directories in ANSIBLE_ROLES_PATH or ANSIBLE_COLLECTIONS_PATH.";

/// Check playbooks for mistakes and risks
///
/// Also checks their roles and included files. Does not connect to any host.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct LintArgs {
    #[arg(required_unless_present = "rules", value_name = "PLAYBOOK")]
    playbooks: Vec<PathBuf>,
    /// List the rules
    #[arg(long)]
    rules: bool,
    /// Skip these rules
    #[arg(
        short = 'x',
        long = "skip-list",
        value_name = "RULES",
        value_delimiter = ','
    )]
    skip: Vec<String>,
    /// Also write the findings to this file as SARIF 2.1.0
    #[arg(long, value_name = "FILE")]
    sarif: Option<PathBuf>,
    /// Set extra variables: k=v, JSON, YAML or @FILE
    ///
    /// They override all other variables. Can be repeated.
    #[arg(short = 'e', long = "extra-vars", value_name = "VARS")]
    extra_vars: Vec<String>,
    #[command(flatten)]
    hosts: HostArgs,
}

pub(super) fn run(args: &LintArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    if args.rules {
        return list(context);
    }
    check_rule_names(&args.skip)?;

    // The operator has named these files, so they may be read from any directory.
    context.unlock(&args.hosts.secrets)?;
    let extra_files = args.extra_vars.iter();
    let extra_files = extra_files.filter_map(|vars| vars.strip_prefix('@'));
    let mut named: Vec<_> = extra_files.map(PathBuf::from).collect();
    for inventory in &args.hosts.inventory {
        named.push(inventory.clone());
        named.extend(["group_vars", "host_vars"].map(|name| inventory.with_file_name(name)));
    }
    let report = args.sarif.as_ref();
    let report = report
        .map(|file| confine::output_path(file, &args.playbooks, context))
        .transpose()?;

    // Confine the linter: the playbooks and the settings beside them may be untrusted.
    let findings = confine::to_reading(&args.playbooks, &named, context, || {
        find_and_print(args, context)
    })?;

    if let Some(file) = report {
        let text = format!("{:#}\n", sarif(&findings, context));
        output_file::keep_other_content(&file, b"sarif-2.1.0", context)?;
        host::files::write(
            &file,
            text.as_bytes(),
            host::files::FileAttributes::default(),
        )
        .map_err(|error| {
            CliFailure::new(ExitKind::Error, format!("{}: {error}", file.display()))
        })?;
    }

    let bad = findings
        .iter()
        .any(|found| found.rule.level > LintLevel::Note);
    Ok(if bad { ExitKind::Failed.code() } else { 0 })
}

fn find_and_print(
    args: &LintArgs,
    context: &CommandContext,
) -> Result<Vec<LintFinding>, CliFailure> {
    let playbooks = args.playbooks.iter().map(|path| context.path(path));
    let source = PlaySource::Playbooks(playbooks.collect());
    // The inventory is optional: it only matters for file names that are built from groups.
    let inventory = if context.named_sources(&args.hosts).is_empty() {
        Arc::default()
    } else {
        context.whole_inventory(&args.hosts)?
    };
    context.add_playbook_dirs(&args.playbooks);
    playbook_request::check_settings(context)?;
    let mut request = playbook_request::build(source, inventory, context);
    request.extra_vars = extra_vars::parse(&args.extra_vars, context)?;

    let mut findings = lint(&request);
    let skip = [args.skip.clone(), configured_skip_list(context)?].concat();
    findings.retain(|finding| !skip.iter().any(|rule| rule == finding.rule.name));
    for finding in &mut findings {
        if finding.message.contains("Permission denied") {
            finding.hints = vec![CONFINED.to_owned()];
        }
    }

    match context.format {
        OutputFormat::Json => context.print_json(&findings.iter().map(document).collect())?,
        OutputFormat::Text => print_findings(&findings, context)?,
    }
    Ok(findings)
}

/// Refuses unknown rule names, because a mistyped name would silence nothing.
fn check_rule_names(skip: &[String]) -> Result<(), CliFailure> {
    let unknown = skip
        .iter()
        .find(|name| RULES.iter().all(|rule| rule.name != **name));
    match unknown {
        None => Ok(()),
        Some(name) => Err(
            CliFailure::new(ExitKind::Usage, format!("there is no rule {name}"))
                .hint(suggest_command("list all rules", "kopsrun lint --rules")),
        ),
    }
}

/// Reads `skip_list` from the settings file of ansible-lint. The list is empty if there is no file.
fn configured_skip_list(context: &CommandContext) -> Result<Vec<String>, CliFailure> {
    let files = [".ansible-lint", ".config/ansible-lint.yml"];
    let mut files = files.iter().map(|name| context.directory.join(name));
    let Some(file) = files.find(|file| file.is_file()) else {
        return Ok(Vec::new());
    };
    let text = std::fs::read_to_string(&file).map_err(|error| {
        CliFailure::new(ExitKind::Error, format!("{}: {error}", file.display()))
    })?;
    let mut ignored_warnings = Vec::new();
    let settings = yaml::parse_one(&text, &Arc::from(file), &mut ignored_warnings)?;
    let rules = settings.get("skip_list").and_then(|list| list.as_seq());
    let rules = rules.into_iter().flatten().filter_map(|rule| rule.as_str());
    Ok(rules.map(str::to_owned).collect())
}

fn list(context: &CommandContext) -> Result<u8, CliFailure> {
    if context.format == OutputFormat::Json {
        context.print_json(&RULES.iter().map(describe_rule).collect())?;
        return Ok(0);
    }
    let mut table = TextTable::new(["RULE", "LEVEL", "WHAT TO DO"]);
    for rule in RULES {
        table.row([rule.name, level(rule), rule.advice].map(str::to_owned));
    }
    context.print(&table.text())?;
    Ok(0)
}

fn print_findings(findings: &[LintFinding], context: &CommandContext) -> Result<(), CliFailure> {
    for finding in findings {
        let fault = Diagnostic {
            message: format!("[{}] {}", finding.rule.name, finding.message),
            place: finding.place.clone().map(|place| relative(place, context)),
            hints: finding.hints.clone(),
            ..Diagnostic::new("")
        };
        context.print(&match finding.rule.level {
            LintLevel::Error => snippet::draw(&fault, context.color),
            LintLevel::Warning | LintLevel::Note => snippet::draw_warning(&fault, context.color),
        })?;
    }

    let count = |level| {
        findings
            .iter()
            .filter(|found| found.rule.level == level)
            .count()
    };
    context.print(&format!(
        "{} errors, {} warnings, {} notes\n",
        count(LintLevel::Error),
        count(LintLevel::Warning),
        count(LintLevel::Note)
    ))
}

/// Makes the location's path relative to the working directory, if it is below that directory.
fn relative(place: SourceLocation, context: &CommandContext) -> SourceLocation {
    match place.file.strip_prefix(&context.directory) {
        Ok(file) => SourceLocation {
            file: file.into(),
            ..place
        },
        Err(_) => place,
    }
}

fn level(rule: &LintRule) -> &'static str {
    match rule.level {
        LintLevel::Note => "note",
        LintLevel::Warning => "warning",
        LintLevel::Error => "error",
    }
}

fn document(finding: &LintFinding) -> Value {
    json!({
        "rule": finding.rule.name,
        "level": level(finding.rule),
        "message": finding.message,
        "file": finding.place.as_ref().map(|place| place.file.display().to_string()),
        "line": finding.place.as_ref().map(|place| place.line),
        "column": finding.place.as_ref().map(|place| place.column),
        "hints": finding.hints,
    })
}

fn describe_rule(rule: &LintRule) -> Value {
    json!({ "rule": rule.name, "level": level(rule), "advice": rule.advice })
}

/// Builds the report in the Static Analysis Results Interchange Format 2.1.0, as GitHub accepts it:
/// <https://docs.oasis-open.org/sarif/sarif/v2.1.0/sarif-v2.1.0.html>.
fn sarif(findings: &[LintFinding], context: &CommandContext) -> Value {
    let rules = RULES.iter().map(|rule| {
        json!({
            "id": rule.name,
            "shortDescription": { "text": rule.name },
            "help": { "text": rule.advice },
            "defaultConfiguration": { "level": level(rule) },
        })
    });

    let results = findings.iter().map(|finding| {
        let place = finding.place.clone().map(|place| relative(place, context));
        let location = place.map(|place| {
            let region =
                json!({ "startLine": place.line.max(1), "startColumn": place.column.max(1) });
            let file = json!({ "uri": place.file.display().to_string() });
            json!({ "physicalLocation": { "artifactLocation": file, "region": region } })
        });
        json!({
            "ruleId": finding.rule.name,
            "level": level(finding.rule),
            "message": { "text": finding.message },
            "locations": location.into_iter().collect::<Vec<_>>(),
        })
    });

    let driver = json!({
        "name": "kopsrun",
        "version": env!("CARGO_PKG_VERSION"),
        "informationUri": env!("CARGO_PKG_REPOSITORY"),
        "rules": rules.collect::<Vec<_>>(),
    });
    json!({
        "$schema": "https://json.schemastore.org/sarif-2.1.0.json",
        "version": "2.1.0",
        "runs": [{ "tool": { "driver": driver }, "results": results.collect::<Vec<_>>() }],
    })
}
