//! Parses start scripts and `docker run` commands. Nothing is executed, so a value that a script
//! computes stays unknown, and shows up as a difference from the running process.

use super::config::{self, ComponentConfig, assignments, collect_variables, logical_lines};
use super::recognise::FileCollector;
use std::collections::BTreeMap;

/// Options of `docker run` that take no value.
const SWITCHES: [&str; 12] = [
    "--rm",
    "-d",
    "--detach",
    "-i",
    "--interactive",
    "-t",
    "--tty",
    "-it",
    "--init",
    "--privileged",
    "--read-only",
    "--oom-kill-disable",
];

/// Programs that run the command which follows their own options.
const LAUNCHERS: [&str; 5] = ["nice", "ionice", "taskset", "chrt", "nohup"];

/// Returns the words of the command that starts `program` or a container, or `None` if there is
/// none. Adds to `variables` what the script sets or sources before that command.
pub(super) fn follow_script(
    script: &str,
    arguments: &[String],
    variables: &mut BTreeMap<String, String>,
    program: &str,
    files: &mut FileCollector<'_>,
) -> Option<Vec<String>> {
    for line in logical_lines(script)
        .lines()
        .flat_map(split_commands)
        .take(1000)
    {
        let mut words = config::expand_command(line, variables)?;
        match &words[..] {
            [command, path] if command == "." || command == "source" => {
                variables.extend(collect_variables(assignments(
                    &files.use_file(path).unwrap_or_default(),
                )));
                continue;
            }
            [pair] if pair.contains('=') => {
                variables.extend(collect_variables(words));
                continue;
            }
            [command, ..] if command == "export" => {
                variables.extend(collect_variables(words));
                continue;
            }
            _ => {}
        }

        let is_prefix =
            |word: &&String| word.contains('=') || ["exec", "env"].contains(&word.as_str());
        let count = words.iter().take_while(is_prefix).count();
        let command_variables = collect_variables(words.drain(..count));
        let first = words.first().and_then(|word| word.rsplit('/').next());
        let starts_program = first.is_some_and(|name| name == program || LAUNCHERS.contains(&name))
            && config::find_program(&words, program).is_some();
        if starts_program || is_docker_run(&words) {
            variables.extend(command_variables);
            let is_redirection = |word: &String| {
                word.trim_start_matches(['1', '2', '&'])
                    .starts_with(['>', '<', '|'])
            };
            words.truncate(words.iter().position(is_redirection).unwrap_or(words.len()));
            if line.contains("$@") {
                words.extend_from_slice(arguments);
            }
            return Some(words);
        }
    }
    None
}

/// Returns the commands of `ExecStart=/bin/sh -c "…"`, or `None` if the unit has another form.
pub(super) fn find_inline_script(unit: &str) -> Option<String> {
    let words = config::split_words(config::unit_values(unit, "ExecStart").last()?);
    let [shell, option, commands, ..] = &words[..] else {
        return None;
    };
    let is_shell = shell.ends_with("sh") && option.starts_with('-') && option.ends_with('c');
    is_shell.then(|| commands.replace("$$", "$"))
}

/// Splits a line at `;` and `&&`, unless one of them is inside quotes.
fn split_commands(line: &str) -> Vec<&str> {
    let commands: Vec<_> = line.split(';').flat_map(|part| part.split("&&")).collect();
    let is_whole =
        |command: &&str| command.trim().is_empty() || !config::split_words(command).is_empty();
    if commands.iter().all(is_whole) {
        commands
    } else {
        vec![line]
    }
}

fn is_docker_run(words: &[String]) -> bool {
    matches!(words, [docker, run, ..] if run == "run" && docker.rsplit('/').next() == Some("docker"))
}

/// Parses a `docker run` command. Returns `None` if the words are another command, or incomplete.
pub(super) fn parse_docker_run(
    words: &[String],
    variables: &BTreeMap<String, String>,
    program: &str,
    files: &mut FileCollector<'_>,
) -> Option<ComponentConfig> {
    if !is_docker_run(words) {
        return None;
    }

    let mut rest = words.iter().skip(2);
    let mut config = ComponentConfig {
        directory: "/".to_owned(),
        ..ComponentConfig::default()
    };
    let mut mounts = Vec::new();
    let mut command = Vec::new();

    let image = loop {
        let word = rest.next()?;
        if !word.starts_with('-') {
            break word;
        }
        if SWITCHES.contains(&word.as_str()) {
            continue;
        }

        let (option, value) = match word.split_once('=') {
            Some(pair) => pair,
            None => (word.as_str(), rest.next()?.as_str()),
        };
        match option {
            "--name" => config.container = Some(value.to_owned()),
            "--entrypoint" => command.push(value.to_owned()),
            "--env-file" => {
                let text = files.use_file(value).unwrap_or_default();
                config
                    .environment
                    .extend(collect_variables(assignments(&text)));
            }
            "-e" | "--env" => {
                let inherited = variables.get(value).map(|own| format!("{value}={own}"));
                config.environment.extend(collect_variables([
                    inherited.unwrap_or_else(|| value.to_owned())
                ]));
            }
            "-v" | "--volume" => {
                let mut parts = value.split(':');
                let outside = parts.next()?;
                let inside = parts.next().unwrap_or(value);
                // A named volume has no host path that kopsrun may use.
                let is_path = outside.starts_with('/') && value.contains(':');
                mounts.push((inside.to_owned(), is_path.then(|| outside.to_owned())));
            }
            _ => {}
        }
    };

    command.extend(rest.cloned());
    let repository = image.rsplit('/').next()?.split([':', '@']).next();
    let has_own_command = command.first().is_none_or(|word| word.starts_with('-'));
    let of_image = (repository == Some(program) && has_own_command).then(|| program.to_owned());
    Some(ComponentConfig {
        program: config::find_program(&command, program).or(of_image),
        flags: config::parse_flags(&command),
        image: Some(image.clone()),
        mounts: Some(mounts),
        ..config
    })
}
