//! `kopsrun vault encrypt-string`: encrypts values that can be pasted into YAML.

use super::{WriteArgs, choose, error, files, secrets, vault_failure};
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::language::vault::VaultSecret;
use clap::Args;
use std::io::{self, Read};
use zeroize::Zeroizing;

/// The indentation that Ansible gives to a ciphertext.
const INDENT: &str = "          ";

#[derive(Debug, Args)]
pub(super) struct EncryptString {
    /// Values to encrypt
    ///
    /// Other users of the controller can see them in the process list. Prefer --prompt or standard input (`-`).
    #[arg(value_name = "STRING")]
    strings: Vec<String>,
    /// Ask for the value
    #[arg(short = 'p', long)]
    prompt: bool,
    /// Show what is typed at the prompt
    #[arg(long = "show-input")]
    show_input: bool,
    /// Variable name (repeat it, once for each value)
    #[arg(short = 'n', long = "name", value_name = "NAME")]
    names: Vec<String>,
    /// Variable name for the value from standard input
    #[arg(long = "stdin-name", value_name = "NAME")]
    stdin_name: Option<String>,
    #[command(flatten)]
    writing: WriteArgs,
}

/// A value to encrypt, with its variable name.
struct NamedValue {
    name: Option<String>,
    plain: Zeroizing<Vec<u8>>,
    /// The source of the value, for the comment that is printed if there are several values.
    from: &'static str,
}

pub(super) fn run(args: &EncryptString, context: &CommandContext) -> Result<(), CliFailure> {
    if args.prompt && args.strings.iter().any(|text| text == "-") {
        let message = "The --prompt option is not supported if also reading input from stdin";
        return Err(CliFailure::new(ExitKind::Usage, message));
    }

    let ring = secrets::for_encryption(&args.writing.secrets, context)?;
    let (key, id) = choose(
        &ring,
        args.writing.encrypting.encrypt_vault_id.as_deref(),
        context,
    )?;
    let values = collect_values(args, context)?;
    let several = values.len() > 1;

    let mut text = String::new();
    for (index, value) in values.iter().enumerate() {
        if several {
            let number = index + 1;
            let from = value.from;
            eprintln!(
                "{}",
                match &value.name {
                    Some(name) => format!(
                        "# The encrypted version of variable (\"{name}\", the string #{number} from {from})."
                    ),
                    None =>
                        format!("# The encrypted version of the string #{number} from {from}.)"),
                }
            );
        }
        text.push_str(&encrypt_as_yaml(value, key, id.as_deref())?);
    }

    match &args.writing.output_file {
        Some(path) => files::write_output(path, None, text.as_bytes(), context),
        None => context.print(&text),
    }
}

fn encrypt_as_yaml(
    value: &NamedValue,
    key: &VaultSecret,
    id: Option<&str>,
) -> Result<String, CliFailure> {
    let sealed = key.seal(&value.plain, id).map_err(vault_failure)?.to_text();
    let mut text = match &value.name {
        Some(name) => format!("{name}: !vault |\n"),
        None => "!vault |\n".to_owned(),
    };
    for line in sealed.lines() {
        text.push_str(INDENT);
        text.push_str(line);
        text.push('\n');
    }
    Ok(text)
}

/// Collects the values in the order of ansible-vault: from the prompt or from standard input, then
/// from the arguments.
fn collect_values(
    args: &EncryptString,
    context: &CommandContext,
) -> Result<Vec<NamedValue>, CliFailure> {
    let mut values = Vec::new();
    let dash = args.strings.iter().any(|text| text == "-");
    if args.prompt {
        let name = args.names.first().cloned();
        values.push(prompt_for_value(name, args.show_input, context)?);
    } else if args.strings.is_empty() || dash || args.stdin_name.is_some() {
        let mut plain = Zeroizing::new(Vec::new());
        if context.terminal {
            eprintln!(
                "Reading plaintext input from stdin. (ctrl-d to end input, twice if your content does not already have a newline)"
            );
        }
        io::stdin()
            .read_to_end(&mut plain)
            .map_err(|failed| error(format!("standard input can't be read: {failed}")))?;
        if plain.is_empty() {
            return Err(error("stdin was empty, not encrypting".to_owned()));
        }
        values.push(NamedValue {
            name: args.stdin_name.clone(),
            plain,
            from: "stdin",
        });
    }

    let typed = args.strings.iter().filter(|text| *text != "-");
    let names = args
        .names
        .iter()
        .skip(usize::from(args.prompt))
        .cloned()
        .map(Some);
    for (text, name) in typed.zip(names.chain(std::iter::repeat(None))) {
        if text.is_empty() {
            return Err(error(
                "The plaintext provided from the command line args was empty, not encrypting"
                    .to_owned(),
            ));
        }
        values.push(NamedValue {
            name,
            plain: Zeroizing::new(text.as_bytes().to_vec()),
            from: "the command line args",
        });
    }
    Ok(values)
}

fn ask_line(question: &str) -> Result<String, CliFailure> {
    crate::cli::prompt::ask_line(question)
        .map_err(|failed| error(format!("the answer can't be read: {failed}")))
}

fn prompt_for_value(
    name: Option<String>,
    show: bool,
    context: &CommandContext,
) -> Result<NamedValue, CliFailure> {
    let question = |text: &str| -> Result<Zeroizing<String>, CliFailure> {
        if !show {
            let secret = context.ask_secret(text)?;
            return Ok(Zeroizing::new(secret.expose().clone()));
        }
        ask_line(&format!("{text}: ")).map(Zeroizing::new)
    };

    let plain = question("String to encrypt")?;
    if plain.is_empty() {
        return Err(error(
            "The plaintext provided from the prompt was empty, not encrypting".to_owned(),
        ));
    }

    let name = match name {
        Some(name) => Some(name),
        None => {
            let answer = ask_line("Variable name (enter for no name): ")?;
            Some(answer.trim().to_owned()).filter(|name| !name.is_empty())
        }
    };
    Ok(NamedValue {
        name,
        plain: Zeroizing::new(plain.as_bytes().to_vec()),
        from: "the interactive stdin",
    })
}
