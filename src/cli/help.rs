//! The layout of the help: commands in groups, and a short `-h` in addition to the full `--help`.

use clap::Command;

/// The groups of commands, in the order in which the help lists them.
const GROUPS: [(&str, &str); 7] = [
    ("Start", "init apply doctor status access"),
    (
        "Nodes",
        "add-node replace-node remove-node node upgrade patch bundle",
    ),
    ("Data", "backup restore recover rebuild etcd certs secrets"),
    (
        "Playbooks",
        "play exec lint inventory facts vault doc config",
    ),
    ("Daemons", "serve heal"),
    ("History", "runs resume"),
    ("More", "explain util version"),
];

/// The headings of options that many commands share, each with the commands whose `-h` still shows
/// those options.
const SHARED_HEADINGS: [(&str, &[&str]); 10] = [
    ("Drain", &["node"]),
    ("Gates and hooks", &[]),
    ("Pace", &[]),
    ("Connection", &[]),
    ("Privilege escalation", &[]),
    ("Sharding", &[]),
    ("Step files", &[]),
    ("Output and records", &[]),
    ("Vault", &["vault"]),
    ("Backup sets", &["rebuild"]),
];

/// Options under a shared heading that the `-h` of some commands shows, because their main job needs
/// them.
const PROMOTED_OPTIONS: [(&str, &[&str]); 2] = [
    (
        "accept-new-host-key",
        &["replace-node", "add-node", "recover"],
    ),
    ("store", &["backup", "restore"]),
];

const EXAMPLES_IN_SHORT_HELP: usize = 3;
/// The width of an example. clap would break a longer line without a backslash.
const EXAMPLE_COLUMNS: usize = 78;

pub(super) fn arrange(root: Command) -> Command {
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{}\n{header}Options:{header:#}\n{{options}}{{after-help}}",
        format_groups(&root),
        header = root.get_styles().get_header(),
    );
    root.help_template(template).mut_subcommands(|command| {
        let verb = command.get_name().to_owned();
        shorten(command, &verb, "kopsrun")
    })
}

/// Lists the commands under their group headings. clap supports only one heading for subcommands.
fn format_groups(root: &Command) -> String {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();

    let mut lines = Vec::new();
    for (group, names) in GROUPS {
        let commands = names
            .split(' ')
            .filter_map(|name| root.find_subcommand(name));
        for (index, command) in commands.enumerate() {
            // A build without the daemons has no heading for them.
            if index == 0 {
                lines.push(format!("\n{header}{group}:{header:#}\n"));
            }
            let name = command.get_name();
            let summary = command.get_about().cloned().unwrap_or_default();
            lines.push(format!("  {literal}{name:12}{literal:#}  {summary}\n"));
        }
    }
    lines.concat()
}

/// Shortens `-h`: the shared options, the explanations and all but the first examples are shown
/// only by `--help`.
fn shorten(command: Command, verb: &str, parent: &str) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let text = command.get_after_help().map(ToString::to_string);
    let examples = wrap_examples(&first_examples(text.as_deref().unwrap_or_default()));
    let command = match text {
        Some(text) => command.after_long_help(wrap_examples(&text).trim_end().to_owned()),
        // Without a long text, clap would show the short text in `--help` too.
        None => command.after_long_help(""),
    };

    command
        .after_help(format!("{examples}All options and details: {path} --help"))
        .mut_args(|option| {
            let mut shared = SHARED_HEADINGS.iter();
            let shared = shared.find(|(heading, _)| option.get_help_heading() == Some(*heading));
            let is_promoted = PROMOTED_OPTIONS
                .iter()
                .any(|(name, verbs)| option.get_long() == Some(*name) && verbs.contains(&verb));
            match shared {
                _ if is_promoted => option.help_heading(None),
                Some((_, verbs)) if !verbs.contains(&verb) => option.hide_short_help(true),
                _ => option,
            }
        })
        .mut_subcommands(|subcommand| shorten(subcommand, verb, &path))
}

/// Breaks the long commands in `text` so that a shell still reads each as one. The comment of such
/// a command moves to the line above it.
fn wrap_examples(text: &str) -> String {
    let mut lines = Vec::new();
    for line in text.lines() {
        if !line.starts_with("  kopsrun ") || line.chars().count() <= EXAMPLE_COLUMNS {
            lines.push(line.to_owned());
            continue;
        }

        let (command, comment) = line.split_once("  # ").unwrap_or((line, ""));
        if !comment.is_empty() {
            lines.push(format!("  # {comment}"));
        }
        // A line ends only before an option, so that values stay beside their names.
        let mut parts = command.trim_end().split(" -");
        let mut current = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            if current.len() + " -".len() + part.len() + " \\".len() > EXAMPLE_COLUMNS {
                lines.push(format!("{current} \\"));
                "   ".clone_into(&mut current);
            }
            current.extend([" -", part]);
        }
        lines.push(current);
    }
    lines.iter().flat_map(|line| [line, "\n"]).collect()
}

fn first_examples(text: &str) -> String {
    let lines = text.lines().skip_while(|line| !line.starts_with("Example"));
    let mut examples = String::new();
    let mut count = 0;
    for line in lines.take_while(|line| !line.is_empty()) {
        let is_continuation = !line.starts_with("  ") || line.starts_with("   ");
        count += usize::from(!is_continuation);
        if count <= EXAMPLES_IN_SHORT_HELP {
            examples.extend([line, "\n"]);
        }
    }

    if !examples.is_empty() {
        examples.push('\n');
    }
    examples
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::grammar::tests::list_commands;

    #[test]
    fn each_command_is_in_one_group() {
        let root = crate::cli::grammar();
        let visible = root
            .get_subcommands()
            .filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(Command::get_name).collect();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|group| group.1.split(' ')).collect();
        visible.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, visible);
    }

    #[test]
    fn summaries_are_short_imperatives() {
        const VERBS: &str = "Add Back Check Clear Compact Compare Convert Copy Cordon Create Decrypt Defragment Delete Dismiss Edit \
            Encrypt Explain Export Extract Forward Gather Generate Heal Import Inspect Install List Mark Monitor Open Pause Power Print \
            Promote Re-encrypt Rebuild Recover Remove Renew Replace Replay Restore Resume Run Save Schedule Serve Set Show Start Take \
            Transfer Trust Upgrade Verify Write Cancel Change Manage Watch";

        let mut wrong = Vec::new();
        for (name, command) in list_commands() {
            let summary = command
                .get_about()
                .map(ToString::to_string)
                .unwrap_or_default();
            let first = summary.split([' ', ',']).next();
            let is_imperative = VERBS.split(' ').any(|verb| Some(verb) == first);
            if !is_imperative || summary.chars().count() > 60 || summary.ends_with('.') {
                wrong.push(format!("{name}: {summary}"));
            }
        }

        assert!(
            wrong.is_empty(),
            "see STYLE.md, or add the verb: {wrong:#?}"
        );
    }

    #[test]
    fn short_help_fits_a_screen_and_has_a_few_examples() {
        let mut wrong = Vec::new();
        for (name, mut command) in list_commands() {
            let help = command.render_help().to_string();
            let examples = help.lines().filter(|line| line.starts_with("  kopsrun "));
            let has_examples = help.contains("Example") || command.has_subcommands();
            let lines = help.lines().count();
            if !has_examples || examples.count() > 3 || lines > 40 {
                wrong.push(format!("{name}: {lines} lines"));
            }
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    #[test]
    fn examples_can_be_pasted_from_a_narrow_terminal() {
        let mut wrong = Vec::new();
        for (name, command) in list_commands() {
            let help = command.get_after_long_help().map(ToString::to_string);
            let help = help.unwrap_or_default();
            let examples = help.lines().filter(|line| line.starts_with("  "));
            let long = examples.filter(|line| line.chars().count() > EXAMPLE_COLUMNS);
            wrong.extend(long.map(|line| format!("{name}: {line}")));
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    #[test]
    fn options_stand_below_their_heading() {
        for (name, command) in list_commands() {
            for option in command.get_arguments() {
                let heading = match option.get_long() {
                    Some("inventory" | "limit" | "check" | "yes" | "plan") => None,
                    Some("private-key") => Some("Connection"),
                    Some("runs-dir" | "output") => Some("Output and records"),
                    _ => continue,
                };
                assert_eq!(option.get_help_heading(), heading, "{name} {option}");
            }
        }
    }
}
