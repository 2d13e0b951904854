//! Playbooks, roles and tasks: from files to a typed tree in which every word knows its place.
//!
//! Static imports are expanded while reading; everything that isn't supported is refused by name; modules and their
//! arguments are checked. Reading goes on after a fault, so that all of them are told at once.

mod args;
mod argument_spec;
mod collections;
mod defaults;
mod external_modules;
mod import;
pub mod inline_args;
mod keyword_values;
mod keywords;
mod load;
mod model;
mod modules;
mod play;
mod plugins;
mod reading_rules;
mod requirements;
mod role;
mod schema;
pub mod synchronize;
mod task;
mod templates;
#[cfg(test)]
pub mod testing;
#[cfg(test)]
mod tests;

pub use external_modules::{ArgumentStyle, ExternalModule, ModuleSearch};
pub use import::{find_tasks, missing_file};
pub use keywords::{KeywordType, keyword_type, word_of};
pub use load::{IncludedContent, Playbook, PlaybookLoader, PlaybookSettings, RoleCall};
pub use model::{
    Block, InheritanceFrame, InheritedKeyword, Keywords, LoadedRole, Play, PlayStrategy, Role,
    Task, TaskArgs, TaskListItem, TaskLoop, VariableLayers,
};
pub use modules::{
    documented_specs, is_action, module_of, near_modules, path_arguments, refusal_reason,
    short_name, wrong_arguments,
};
pub use reading_rules::{ReadingRules, VersionMismatchPolicy};
pub use schema::schema;
pub use templates::MARKERS;
