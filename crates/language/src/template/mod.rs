//! Templates as Ansible 2.18 renders them: Jinja2's language over Python's values, lazy variables, trust per text.
//!
//! The classic mode of Ansible decides types: text that renders to a list, a dictionary or a boolean becomes one, a
//! lone `{{ variable }}` keeps a number or a boolean, everything else is text.
//!
//! Trust follows Ansible's rule for unsafe text, and is never laxer: what a template makes is data (never templated
//! again) as soon as one variable that it read holds text from elsewhere, or one piece that it printed is such text.
//! A container that is passed on whole keeps the trust of each of its texts.

mod check;
mod conditions;
mod core_219;
#[cfg(test)]
mod engine_tests;
mod error;
pub mod eval;
pub mod filters;
mod formats;
pub mod globals;
#[cfg(test)]
mod host_variables;
mod lookups;
mod other_host;
mod plugins;
mod render_cache;
mod setting_scope;
mod settings;
pub mod syntax;
mod templar;
mod template_vars;
#[cfg(test)]
mod testing;
mod tests;

pub use error::TemplateError;
pub use lookups::{names as lookup_names, problem as lookup_problem};
pub use settings::{ReplayLookup, RunCommand, TemplateSettings, VariableScope, expand_home};
pub use syntax::SyntaxOptions;
pub use templar::Templar;
pub use template_vars::template_variables;

/// Names of Ansible that are refused, with what to do instead: filters, tests and lookups. docs/language.md shows them.
pub const REFUSED: [(&str, &[(&str, &str)]); 3] = [
    ("filter", filters::REFUSED),
    ("test", tests::REFUSED),
    ("lookup", lookups::REFUSED),
];

/// "1 argument", "2 arguments".
fn count_noun(count: usize, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{plural}")
}
