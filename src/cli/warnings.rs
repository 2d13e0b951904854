//! Warnings as Ansible shows them: on standard error, each once.

use super::context::CommandContext;
use crate::language::inventory::{Inventory, names};
use crate::language::source_location::Diagnostic;
use crate::language::textwrap;
use std::io::{self, IsTerminal};
use std::sync::PoisonError;

/// Line width in columns if standard error is not a terminal.
pub(crate) const COLUMNS: usize = 79;

/// Prints `[WARNING]: text` once, wrapped to the width of the terminal.
pub(crate) fn show(text: &str, context: &CommandContext) {
    show_of(text, "", context);
}

/// Prints a warning like [`show`], with `more` appended. Only `text` is used to detect a repeat.
pub(crate) fn show_of(text: &str, more: &str, context: &CommandContext) {
    let mut warned = context
        .warned
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    if !warned.insert(text.to_owned()) {
        return;
    }

    let _pause = super::live_output::pause();
    let columns = if io::stderr().is_terminal() {
        columns(context)
    } else {
        COLUMNS
    };
    let wrapped = textwrap::fill(&format!("[WARNING]: {text}{more}"), columns);
    let wrapped = crate::output::result_text::escape_control(&wrapped);
    let line = format!("[WARNING]: {text}{more}");
    let line = crate::output::result_text::escape_control(&line);
    super::log_file::append("WARNING", &line, context);

    if context.color && io::stderr().is_terminal() {
        eprintln!("\x1b[1;35m{wrapped}\x1b[0m");
    } else {
        eprintln!("{wrapped}");
    }
}

fn columns(context: &CommandContext) -> usize {
    let set = context
        .variable("COLUMNS")
        .and_then(|text| text.parse().ok());
    let asked = || rustix::termios::tcgetwinsize(io::stderr()).ok();
    set.or_else(|| asked().map(|size| usize::from(size.ws_col).saturating_sub(1)))
        .filter(|columns| *columns > 0)
        .unwrap_or(COLUMNS)
}

/// Prints a fault in a user's file as a warning, once, with its location and its source line.
pub(crate) fn show_fault(fault: &Diagnostic, context: &CommandContext) {
    if fault.place.is_none() {
        return show(&fault.message, context);
    }

    let new = context
        .warned
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .insert(format!("{:?}{}", fault.place, fault.message));
    if new {
        eprint!(
            "{}",
            crate::output::snippet::draw_warning(fault, context.color)
        );
    }
}

/// Prints the warnings about the files of `group_vars/` and `host_vars/` that were read so far.
pub(crate) fn show_of_var_files(inventory: &Inventory, context: &CommandContext) {
    for warning in inventory.take_file_warnings() {
        show_fault(&warning, context);
    }
}

/// Prints one warning for all groups that templates can't write as `groups.NAME`, as Ansible does.
pub(crate) fn show_of_group_names(inventory: &Inventory, context: &CommandContext) {
    let setting = context.config.given_value("TRANSFORM_INVALID_GROUP_CHARS");
    let mut groups = inventory.groups();
    groups.retain(|group| !names::is_valid_group(group));
    if groups.is_empty() || setting.as_deref() == Some("ignore") {
        return;
    }

    let details = match context.verbosity {
        0..4 => ", use -vvvv to see details".to_owned(),
        _ => format!(": {}", groups.join(", ")),
    };
    let text = "Invalid characters were found in group names but not replaced";
    show_of(text, &details, context);
}
