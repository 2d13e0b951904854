//! The arguments of `synchronize`: which options of rsync they mean, and which of them mean nothing here.

use host::modules::synchronize::{FilterRule, SyncOptions};
use host::{ArgKind, ArgRule as Between, ArgSpec, ModuleSpec, ReturnSpec};
use serde_json::{Map, Value};

/// The module as playbooks write it.
pub(super) const SPEC: ModuleSpec = ModuleSpec::new(
    "synchronize",
    "Synchronises a directory to the host (or, with mode pull, from the host) as rsync does. It uses the play's connection, so neither side needs rsync.",
    ARGS,
)
.rules(&[Between::OneOf(&["src"]), Between::OneOf(&["dest"])])
.unsupported_args(LEFT_OUT)
.with_return_values(&[
    ReturnSpec::new("msg, stdout_lines", "What changed, itemized as rsync does with --out-format='%i %n%L'."),
    ReturnSpec::new("rc", "0, or rsync's exit code for the failure if it has one."),
]);

const ARGS: &[ArgSpec] = &[
    ArgSpec::new("src", ArgKind::Path, "Source path. With a trailing slash, only the directory's contents are copied.").required(),
    ArgSpec::new("dest", ArgKind::Path, "Destination path.").required(),
    ArgSpec::new("mode", ArgKind::Str, "push: src is on the controller or on the host that the task is delegated to, dest on the host. pull: the other way round.")
        .choices(&["push", "pull"])
        .default("push"),
    ArgSpec::new("archive", ArgKind::Bool, "Turn on recursive, links, perms, times, owner and group, unless they are set explicitly.").default("yes"),
    ArgSpec::new("recursive", ArgKind::Bool, "Recurse into directories."),
    ArgSpec::new("links", ArgKind::Bool, "Copy symlinks as symlinks."),
    ArgSpec::new("perms", ArgKind::Bool, "Preserve permissions."),
    ArgSpec::new("times", ArgKind::Bool, "Preserve modification times. Without them, every run sends every file again."),
    ArgSpec::new("owner", ArgKind::Bool, "Preserve owners, by name. Needs root at the destination."),
    ArgSpec::new("group", ArgKind::Bool, "Preserve groups, by name."),
    ArgSpec::new("dirs", ArgKind::Bool, "Copy directories without their contents.").default("no"),
    ArgSpec::new("copy_links", ArgKind::Bool, "Copy the targets of symlinks instead of the symlinks.").default("no"),
    ArgSpec::new("checksum", ArgKind::Bool, "Compare content, not size and time.").default("no"),
    ArgSpec::new("existing_only", ArgKind::Bool, "Update existing files only, and create no new ones.").default("no"),
    ArgSpec::new("delete", ArgKind::Bool, "Delete files in dest that are not in src, except excluded ones.").default("no"),
    ArgSpec::new("delay_updates", ArgKind::Bool, "Move all files into place together, at the end of the transfer.").default("yes"),
    ArgSpec::new("rsync_opts", ArgKind::List, "More rsync options: --exclude, --include, --exclude-from, --include-from, --filter ('- x', '+ x'), --delete and its variants, --delete-excluded, --force, --chmod, --chown, --existing, --ignore-existing, --update, --size-only, --ignore-times, --checksum, --numeric-ids, --omit-dir-times, --copy-links, and --no-… for the options that archive implies. Transfer options (--compress, --partial, --whole-file, --no-motd…) have no effect; others are refused."),
    ArgSpec::new("compress", ArgKind::Bool, "No effect: data is compressed automatically where that helps.").default("yes"),
    ArgSpec::new("partial", ArgKind::Bool, "No effect: files are transferred completely or not at all.").default("no"),
    ArgSpec::new("rsync_timeout", ArgKind::Int, "No effect: the connection has its own timeout.").default("0"),
    ArgSpec::new("set_remote_user", ArgKind::Bool, "No effect: the play's connection is used.").default("yes"),
    ArgSpec::new("use_ssh_args", ArgKind::Bool, "No effect: the play's connection is used.").default("no"),
    ArgSpec::new("ssh_connection_multiplexing", ArgKind::Bool, "No effect: the play's connection is used.").default("no"),
    ArgSpec::new("verify_host", ArgKind::Bool, "No effect: host keys are always verified.").default("no"),
];

const LEFT_OUT: &[(&str, &str)] = &[
    (
        "dest_port",
        "the play's own connection is used; its port is `ansible_port`.",
    ),
    (
        "private_key",
        "the play's own connection is used; its key is `ansible_ssh_private_key_file`.",
    ),
    (
        "rsync_path",
        "rsync is not used; for privilege escalation, set `become: true` on the task.",
    ),
    (
        "link_dest",
        "kopsrun does not create hard links to an older tree.",
    ),
];

/// What the arguments of a task mean, or what of them is refused. `read` gives the text of a file of the controller.
pub fn options(
    args: &Map<String, Value>,
    read: &dyn Fn(&str) -> Result<String, String>,
) -> Result<SyncOptions, String> {
    let flag = |name: &str| args.get(name).and_then(Value::as_bool);
    let archive = flag("archive").unwrap_or(true);
    let of_archive = |name: &str| flag(name).unwrap_or(archive);
    let mut options = SyncOptions {
        recursive: of_archive("recursive"),
        links: of_archive("links"),
        perms: of_archive("perms"),
        times: of_archive("times"),
        owner: of_archive("owner"),
        group: of_archive("group"),
        devices: archive,
        dirs: flag("dirs") == Some(true),
        copy_links: flag("copy_links") == Some(true),
        checksum: flag("checksum") == Some(true),
        existing: flag("existing_only") == Some(true),
        delete: flag("delete") == Some(true),
        at_once: flag("delay_updates") == Some(false),
        ..SyncOptions::default()
    };
    let words: Vec<&str> = match args.get("rsync_opts") {
        Some(Value::Array(items)) => items.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    };
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        option(&mut options, word, &mut words, read)?;
    }
    if options.delete && !options.recursive && !options.dirs {
        return Err("--delete does not work without --recursive (-r) or --dirs (-d).".to_owned());
    }
    Ok(options)
}

/// One option, long or short.
fn option<'a>(
    options: &mut SyncOptions,
    word: &'a str,
    more: &mut dyn Iterator<Item = &'a str>,
    read: &dyn Fn(&str) -> Result<String, String>,
) -> Result<(), String> {
    if let Some(long) = word.strip_prefix("--") {
        let (name, given) = match long.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (long, None),
        };
        if WITH_VALUE.contains(&name) {
            let value = given
                .or_else(|| more.next())
                .ok_or_else(|| format!("rsync_opts: --{name} needs a value"))?;
            return with_value(options, name, value, read);
        }
        if given.is_none() && (switch(options, name) || WITHOUT_EFFECT.contains(&name)) {
            return Ok(());
        }
        return Err(unsupported_option(word));
    }
    let letters = word.strip_prefix('-').filter(|letters| !letters.is_empty());
    for letter in letters.ok_or_else(|| unsupported_option(word))?.chars() {
        let name = SHORT
            .iter()
            .find(|(short, _)| *short == letter)
            .map(|(_, name)| *name);
        let name = name.ok_or_else(|| unsupported_option(&format!("-{letter}")))?;
        if !switch(options, name) && !WITHOUT_EFFECT.contains(&name) {
            return Err(unsupported_option(&format!("-{letter}")));
        }
    }
    Ok(())
}

fn unsupported_option(word: &str) -> String {
    format!("rsync_opts: {word} isn't supported (`kopsrun doc synchronize` lists those that are)")
}

const WITH_VALUE: &[&str] = &[
    "exclude",
    "include",
    "exclude-from",
    "include-from",
    "filter",
    "chmod",
    "chown",
    "timeout",
    "contimeout",
    "bwlimit",
    "compress-level",
    "out-format",
    "info",
];

/// About the transfer, about which there is nothing to say here.
const WITHOUT_EFFECT: &[&str] = &[
    "compress",
    "no-compress",
    "partial",
    "no-partial",
    "whole-file",
    "no-whole-file",
    "no-motd",
    "quiet",
    "verbose",
    "human-readable",
    "progress",
    "stats",
    "itemize-changes",
    "delay-updates",
    "no-delay-updates",
    "protect-args",
    "secluded-args",
    "blocking-io",
    "no-inc-recursive",
    "no-i-r",
    "8-bit-output",
    "inc-recursive",
];

const SHORT: &[(char, &str)] = &[
    ('a', "archive"),
    ('r', "recursive"),
    ('l', "links"),
    ('p', "perms"),
    ('t', "times"),
    ('o', "owner"),
    ('g', "group"),
    ('D', "devices"),
    ('d', "dirs"),
    ('L', "copy-links"),
    ('c', "checksum"),
    ('u', "update"),
    ('I', "ignore-times"),
    ('O', "omit-dir-times"),
    ('z', "compress"),
    ('W', "whole-file"),
    ('q', "quiet"),
    ('v', "verbose"),
    ('h', "human-readable"),
    ('i', "itemize-changes"),
    ('s', "protect-args"),
];

/// Sets what a name stands for; `no-` in front of it takes it back.
fn switch(options: &mut SyncOptions, name: &str) -> bool {
    if name == "archive" {
        for part in [
            "recursive",
            "links",
            "perms",
            "times",
            "owner",
            "group",
            "devices",
        ] {
            switch(options, part);
        }
        return true;
    }
    if name.starts_with("delete")
        && !name.starts_with("delete-excluded")
        && name != "delete-missing-args"
    {
        options.delete = true;
        return true;
    }
    let (plain, on) = match name.strip_prefix("no-") {
        Some(plain) => (plain, false),
        None => (name, true),
    };
    let field = match plain {
        "recursive" | "r" => &mut options.recursive,
        "links" | "l" => &mut options.links,
        "perms" | "p" => &mut options.perms,
        "times" | "t" => &mut options.times,
        "owner" | "o" => &mut options.owner,
        "group" | "g" => &mut options.group,
        "devices" | "D" | "specials" => &mut options.devices,
        "dirs" | "d" => &mut options.dirs,
        "omit-dir-times" | "O" => &mut options.omit_dir_times,
        "numeric-ids" => &mut options.numeric_ids,
        "force" => &mut options.force,
        _ if !on => return false,
        "copy-links" => &mut options.copy_links,
        "checksum" => &mut options.checksum,
        "size-only" => &mut options.size_only,
        "ignore-times" => &mut options.ignore_times,
        "existing" | "ignore-non-existing" => &mut options.existing,
        "ignore-existing" => &mut options.ignore_existing,
        "update" => &mut options.update,
        "delete-excluded" => {
            options.delete = true;
            &mut options.delete_excluded
        }
        _ => return false,
    };
    *field = on;
    true
}

fn with_value(
    options: &mut SyncOptions,
    name: &str,
    value: &str,
    read: &dyn Fn(&str) -> Result<String, String>,
) -> Result<(), String> {
    let include = name.starts_with("include");
    match name {
        "exclude" | "include" => options.rules.push(FilterRule {
            include,
            pattern: value.to_owned(),
        }),
        "exclude-from" | "include-from" => {
            let text = read(value).map_err(|why| format!("rsync_opts: --{name}={value}: {why}"))?;
            options
                .rules
                .extend(FilterRule::parse_lines(&text, Some(include))?);
        }
        "filter" => options
            .rules
            .push(FilterRule::parse(value).map_err(|why| format!("rsync_opts: {why}"))?),
        "chmod" => options
            .chmod
            .extend(value.split(',').map(ToOwned::to_owned)),
        "chown" => {
            // As rsync: --chown means --owner and --group too.
            options.owner |= !value.starts_with(':');
            options.group |= value.contains(':');
            options.chown = Some(value.to_owned());
        }
        _ => {}
    }
    Ok(())
}

/// What is wrong with the arguments as they are written, where nothing of them is a template.
pub(super) fn check(args: &Map<String, Value>) -> Option<String> {
    let opts = args.get("rsync_opts")?;
    let text = opts.to_string();
    if text.contains("{{") || text.contains("{%") {
        return None;
    }
    // Files of rules are read when the task runs.
    let spec_args = host::normalise(&SPEC, args).ok()?;
    options(&spec_args, &|_| Ok(String::new())).err()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn of(args: Value) -> Result<SyncOptions, String> {
        let Value::Object(mut args) = args else {
            panic!("a mapping")
        };
        args.insert("src".to_owned(), "a".into());
        args.insert("dest".to_owned(), "b".into());
        let args = host::normalise(&SPEC, &args).map_err(|error| error.message)?;
        options(&args, &|_| Ok("# why\n*.o\n+ keep\n".to_owned()))
    }

    #[test]
    fn archive_means_what_is_not_said() {
        let plain = of(json!({})).expect("sound");
        assert!(plain.recursive && plain.links && plain.owner && !plain.delete);
        let some = of(json!({"archive": false, "times": true})).expect("sound");
        assert!(!some.recursive && some.times && !some.perms);
        let less = of(json!({"rsync_opts": ["--no-perms", "-O", "--no-o"]})).expect("sound");
        assert!(!less.perms && less.omit_dir_times && !less.owner && less.group);
    }

    #[test]
    fn options_are_taken_or_refused_by_name() {
        let rules =
            of(json!({"rsync_opts": ["--exclude=*.a", "--include", "b", "--exclude-from=f"]}));
        let rules = rules.expect("sound").rules;
        let written: Vec<_> = rules
            .iter()
            .map(|rule| (rule.include, rule.pattern.as_str()))
            .collect();
        assert_eq!(
            written,
            [(false, "*.a"), (true, "b"), (false, "*.o"), (true, "keep")]
        );
        for (word, named) in [
            ("--link-dest=/x", "--link-dest"),
            ("-H", "-H"),
            ("x", "x"),
            ("--fuzzy", "--fuzzy"),
        ] {
            let refused = of(json!({"rsync_opts": [word]})).expect_err("refused");
            assert!(refused.contains(named), "{refused}");
        }
        let port = of(json!({"dest_port": 22})).expect_err("refused");
        assert!(port.contains("ansible_port"), "{port}");
    }
}
