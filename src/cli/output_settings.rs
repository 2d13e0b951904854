//! The callback settings: they select the callbacks that print a run, and their options.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind as Why};
use super::warnings;
use crate::output::callback::{
    CallbackSettings, JunitSettings, ProfileSortOrder, ProfileTasksSettings, StdoutCallbackKind,
};
use crate::output::results::ResultFormat;

/// The short names of the built-in stdout callbacks.
const KNOWN: &str =
    "default, minimal, oneline, json, yaml, debug, null, skippy, default_without_diff";

/// Callbacks of common collections that show the same information as the default one, differently.
const FOREIGN: &[&str] = &[
    "actionable",
    "counter_enabled",
    "dense",
    "diy",
    "full_skip",
    "selective",
    "stderr",
    "unixy",
];

/// Returns the output settings for plays, from the configuration and the command line.
pub(crate) fn settings(context: &CommandContext) -> Result<CallbackSettings, CliFailure> {
    let config = &context.config;
    let pretty = config.given_value("pretty_results");
    let mut settings = CallbackSettings {
        kind: StdoutCallbackKind::Default,
        format: ResultFormat {
            yaml: config.text("result_format") == "yaml",
            headed: false,
            sections: false,
            pretty: pretty.map(|_| config.flag("pretty_results")),
            verbosity: context.verbosity,
        },
        display_skipped_hosts: config.flag("display_skipped_hosts") && !context.quiet,
        display_ok_hosts: config.flag("display_ok_hosts") && !context.quiet,
        display_failed_stderr: config.flag("display_failed_stderr"),
        show_custom_stats: config.flag("show_custom_stats"),
        show_per_host_start: config.flag("show_per_host_start"),
        check_mode_markers: config.flag("check_mode_markers"),
        show_task_path_on_failure: config.flag("show_task_path_on_failure"),
        display_args: config.flag("DISPLAY_ARGS_TO_STDOUT"),
        without_diff: false,
        timer: false,
        profile: None,
        junit: None,
        advice: context.terminal,
    };

    let python = context.python_callbacks.get();
    match python.and_then(|python| python.stdout.as_ref()) {
        Some(_) => settings.kind = StdoutCallbackKind::Null,
        None => select_stdout_callback(&mut settings, context)?,
    }

    for name in config.list("CALLBACKS_ENABLED") {
        if !python.is_some_and(|python| python.enabled.contains(&name)) {
            add_callback(&mut settings, &name, context);
        }
    }
    Ok(settings)
}

/// Returns whether the callback is built in, so that it needs no Python.
pub(super) fn is_built_in(name: &str) -> bool {
    let name = crate::language::template::filters::short_name(name);
    let mut known = KNOWN.split(", ").chain(["timer", "profile_tasks", "junit"]);
    known.any(|known| known == name)
}

/// Returns the output settings for `exec`, `facts` and run records, which ignore callback settings.
pub(crate) fn for_operations(context: &CommandContext) -> CallbackSettings {
    CallbackSettings {
        kind: if context.one_line {
            StdoutCallbackKind::Oneline
        } else {
            StdoutCallbackKind::Default
        },
        format: ResultFormat {
            verbosity: context.verbosity,
            ..ResultFormat::default()
        },
        advice: context.terminal,
        ..CallbackSettings::default()
    }
}

/// Applies the configured stdout callback to `settings`. Refuses an unknown callback.
fn select_stdout_callback(
    settings: &mut CallbackSettings,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    let name = context.config.text("DEFAULT_STDOUT_CALLBACK");
    let plain = |settings: &mut CallbackSettings, kind| {
        settings.kind = kind;
        settings.format.yaml = false;
        settings.format.pretty = None;
    };

    match name.as_str() {
        "default" | "ansible.builtin.default" => {}
        "minimal" | "ansible.builtin.minimal" => plain(settings, StdoutCallbackKind::Minimal),
        "oneline" | "ansible.builtin.oneline" => plain(settings, StdoutCallbackKind::Oneline),
        "json" | "ansible.posix.json" => settings.kind = StdoutCallbackKind::Json,
        "null" | "community.general.null" => settings.kind = StdoutCallbackKind::Null,
        "yaml" | "community.general.yaml" => settings.format.headed = true,
        "debug" | "ansible.posix.debug" => settings.format.sections = true,
        "skippy" | "ansible.posix.skippy" => settings.display_skipped_hosts = false,
        "default_without_diff" | "community.general.default_without_diff" => {
            settings.without_diff = true;
        }
        other if FOREIGN.contains(&other.rsplit('.').next().unwrap_or(other)) => warnings::show(
            &format!(
                "the callback {other} needs ansible-core and its collection on the controller, using the default callback"
            ),
            context,
        ),
        other => {
            return Err(CliFailure::new(
                Why::Error,
                format!("Invalid callback for stdout specified: {other}"),
            )
            .hint(format!(
                "Python callback plugins need ansible-core on the controller. Built-in callbacks: {KNOWN}."
            )));
        }
    }
    Ok(())
}

/// Enables a callback in addition to the stdout callback. An unknown one is skipped with a warning,
/// as in Ansible.
fn add_callback(settings: &mut CallbackSettings, name: &str, context: &CommandContext) {
    let config = &context.config;
    match name {
        "timer" | "ansible.posix.timer" => settings.timer = true,
        "profile_tasks" | "ansible.posix.profile_tasks" => {
            settings.profile = Some(ProfileTasksSettings {
                limit: config
                    .text("profile_tasks_output_limit")
                    .trim()
                    .parse()
                    .ok(),
                order: match config.text("profile_tasks_sort_order").as_str() {
                    "ascending" => ProfileSortOrder::Ascending,
                    "none" => ProfileSortOrder::None,
                    _ => ProfileSortOrder::Descending,
                },
                summary_only: config.flag("profile_tasks_summary_only"),
                paths: context.verbosity > 1,
            });
        }
        "junit" | "ansible.builtin.junit" => {
            let dir = config.path("junit_output_dir");
            settings.junit = Some(JunitSettings {
                dir: dir.unwrap_or_else(|| context.home.join(".ansible.log")),
                relative_to: config.path("junit_task_relative_path"),
                by_task_class: config.flag("junit_task_class"),
                fail_on_change: config.flag("junit_fail_on_change"),
                fail_on_ignore: config.flag("junit_fail_on_ignore"),
                include_setup_tasks: config.flag("junit_include_setup_tasks_in_report"),
                hide_task_arguments: config.flag("junit_hide_task_arguments"),
                test_case_prefix: config.text("junit_test_case_prefix"),
            });
        }
        other => warnings::show(
            &format!(
                "the callback {other} is ignored: it is not built in, and no ansible-core on the controller has it (built-in callbacks: profile_tasks, timer, junit)"
            ),
            context,
        ),
    }
}
