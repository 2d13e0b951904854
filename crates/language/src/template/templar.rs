//! Renders values in the light of variables.

use super::eval::{TemplateInterpreter, recursion_limit};
use super::lookups::FOLDER;
use super::render_cache::{MemoLevel, NameSet};
use super::setting_scope::SettingScope;
use super::syntax::ast::TemplateName;
use super::syntax::{self, SyntaxOptions, may_be_template};
use super::{TemplateError, TemplateSettings, VariableScope, check, globals};
use crate::source_location::{Diagnostic, SourceLocation};
use crate::value::{MissingValue, OperatorText, TextOrigin, Value, read};
use crate::vault::SealedValue;
use host::suggestions::nearest;
use indexmap::IndexMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

pub use super::render_cache::RenderedSlot;

/// Renders templates over the variables of one scope. Cheap to clone; clones share what was rendered already.
#[derive(Clone)]
pub struct Templar {
    pub(super) scope: Arc<dyn VariableScope>,
    settings: Arc<TemplateSettings>,
    level: Arc<MemoLevel>,
    used: Option<Arc<Mutex<UsedNames>>>,
    /// Something undefined is an error, whatever `error_on_undefined_vars` says.
    strict_undefined: bool,
}

/// What was used while things were rendered.
#[derive(Default)]
struct UsedNames {
    names: NameSet,
    changing: bool,
    volatile: bool,
}

/// What happens while something is rendered: variables that are being rendered, and what they were made from.
#[derive(Default)]
pub struct RenderTrail {
    rendering: Vec<TemplateName>,
    names: NameSet,
    /// Something was used that is different each time: random numbers, the clock, a command.
    pub changing: bool,
    /// It was the clock or random numbers.
    volatile: bool,
}

impl RenderTrail {
    /// Notes whether the clock or random numbers were used.
    pub fn note_volatile(&mut self, used: bool) {
        self.changing |= used;
        self.volatile |= used;
    }
}

impl Templar {
    pub fn new(scope: Arc<dyn VariableScope>, settings: Arc<TemplateSettings>) -> Self {
        Self {
            scope,
            settings,
            level: Arc::default(),
            used: None,
            strict_undefined: false,
        }
    }

    /// The same, with a memory of its own of what is used; so have all that are made from it.
    #[must_use]
    pub fn with_usage_tracking(&self) -> Self {
        Self {
            used: Some(Arc::default()),
            ..self.clone()
        }
    }

    /// Whether something that was rendered since [`Templar::with_usage_tracking`] may have used this variable.
    pub fn has_used(&self, name: &str) -> bool {
        self.used
            .as_ref()
            .is_none_or(|used| lock(used).names.may_have(name))
    }

    /// Whether something was used that is different each time: random numbers, the clock, a command.
    pub fn is_changing(&self) -> bool {
        self.used.as_ref().is_none_or(|used| lock(used).changing)
    }

    /// Whether the clock or random numbers are known to have been used. Plugins and commands don't count.
    pub fn is_volatile(&self) -> bool {
        self.used.as_ref().is_some_and(|used| lock(used).volatile)
    }

    /// The same variables, below some that win over them: the item of a loop, variables of a task.
    #[must_use]
    pub fn with_locals(&self, locals: IndexMap<String, Value>) -> Self {
        Self {
            level: Arc::new(MemoLevel::with_locals(&self.level, locals)),
            ..self.clone()
        }
    }

    /// As [`Self::with_locals`], for facts that a host has just sent: settings don't see them.
    #[must_use]
    pub fn with_facts(&self, facts: IndexMap<String, Value>) -> Self {
        Self {
            level: Arc::new(MemoLevel::with_facts(&self.level, facts)),
            ..self.clone()
        }
    }

    /// The variables as settings of connections and privileges see them: no fact takes the place of an operator's variable.
    #[must_use]
    pub fn for_settings(&self) -> Self {
        let scope = SettingScope {
            scope: Arc::clone(&self.scope),
            level: Arc::clone(&self.level),
        };
        Self {
            scope: Arc::new(scope),
            level: Arc::default(),
            ..self.clone()
        }
    }

    /// For loops and `debug: var=`, where Ansible ignores `error_on_undefined_vars = false`. It still holds inside variables.
    #[must_use]
    pub fn with_strict_undefined(&self) -> Self {
        Self {
            strict_undefined: true,
            ..self.clone()
        }
    }

    /// Whether a template that failed with this error stays as it was written.
    pub(super) fn keeps_template(&self, error: &TemplateError, trail: &RenderTrail) -> bool {
        let is_strict = self.strict_undefined && trail.rendering.is_empty();
        self.settings.keeps_undefined && error.is_undefined() && !is_strict
    }

    pub fn settings(&self) -> &Arc<TemplateSettings> {
        &self.settings
    }

    /// Renders all text in a value. Text that came from elsewhere stays as it is. A tuple becomes a list.
    ///
    /// # Errors
    /// Where a template can't be parsed, uses something undefined, or fails.
    pub fn render(&self, value: &Value) -> Result<Value, TemplateError> {
        self.public(|trail| {
            Ok(self
                .render_value(value, trail)?
                .unwrap_or_else(|| value.clone()))
        })
    }

    /// Renders a text of the operator, to a value of the type that Ansible gives it.
    pub fn render_text(&self, text: &str) -> Result<Value, TemplateError> {
        self.public(|trail| {
            Ok(self
                .text(text, trail)?
                .unwrap_or_else(|| Value::from_operator(text, TextOrigin::Template)))
        })
    }

    /// Renders the text of a file: always to text. A first line `#jinja2: …` sets how blocks are trimmed.
    pub fn render_file(&self, text: &str) -> Result<String, TemplateError> {
        self.render_file_as(text, SyntaxOptions::file())
    }

    /// The same with other marks; the first line of the file still wins.
    pub fn render_file_as(
        &self,
        text: &str,
        mut options: SyntaxOptions,
    ) -> Result<String, TemplateError> {
        self.public(|trail| {
            let lines_taken = u32::from(text.starts_with("#jinja2:"));
            let body = options.header(text)?;
            let mut run = || {
                let template = syntax::template(body, &options)?;
                TemplateInterpreter::new(self, trail, &template, false).run()
            };
            let printed = run();
            if printed
                .as_ref()
                .is_err_and(|error| self.keeps_template(error, trail))
            {
                return Ok(body.to_owned());
            }
            let printed = printed.map_err(|mut error| {
                if let Some((line, _)) = &mut error.span {
                    *line += lines_taken;
                }
                error
            })?;
            Ok(with_newlines(body, printed.to_text()))
        })
    }

    /// The value of a bare expression, as it is: numbers stay numbers. Undefined is a value here.
    pub fn expr(&self, expression: &str) -> Result<Value, TemplateError> {
        self.public(|trail| {
            let template = syntax::expression(expression)?;
            TemplateInterpreter::new(self, trail, &template, true).value()
        })
    }

    /// The same for a value. None: it is data, or no text.
    pub fn evaluate(&self, expression: &Value) -> Option<Result<Value, TemplateError>> {
        match expression {
            Value::Str(text) if text.trusted => Some(self.expr(&text.text)),
            _ => None,
        }
    }

    /// A variable, rendered; None when there is none of the name.
    pub fn variable(&self, name: &str) -> Result<Option<Value>, TemplateError> {
        self.public(|trail| match self.resolve(&name.into(), trail)? {
            Some(RenderedSlot {
                value: Value::Undefined(missing),
                ..
            }) => Err(crate::value::ValueError::undefined(&missing).into()),
            found => Ok(found.map(|slot| slot.value)),
        })
    }

    /// A variable that says how a host is reached or who works on it, rendered. Facts are none, whatever their names are.
    pub fn setting(&self, name: &str) -> Result<Option<Value>, TemplateError> {
        let local = self.level.own_local(name).cloned();
        let Some(raw) = local.or_else(|| self.scope.setting(name)) else {
            return Ok(None);
        };
        self.for_settings().render(&raw).map(Some)
    }

    /// What a lookup finds, as the items of a loop `with_…`: tuples become lists there. `folder`: where `first_found`
    /// looks for files, by what the task does with them.
    pub fn lookup(
        &self,
        name: &str,
        terms: Vec<Value>,
        folder: &str,
    ) -> Result<Vec<Value>, TemplateError> {
        self.public(|trail| {
            let template = syntax::expression("none")?;
            let mut interp = TemplateInterpreter::new(self, trail, &template, true);
            let mut args = super::eval::CallArgs::from_positional(terms);
            if name.ends_with("first_found") {
                args.named.push((FOLDER.into(), Value::from(folder)));
            }
            let found = super::lookups::loop_items(&mut interp, name, &mut args)?;
            let found = found.into_iter().map(|item| match item {
                Value::Tuple(items) => Value::list(items.to_vec()),
                other => other,
            });
            Ok(found.collect())
        })
    }

    /// All names that variables have, each once, those of the weakest level first.
    pub fn names(&self) -> Vec<String> {
        let mut names: indexmap::IndexSet<String> = self.scope.names().into_iter().collect();
        names.extend(self.level.names().into_iter().rev());
        names.into_iter().collect()
    }

    /// What is wrong with a text that may hold templates, as far as it can be told without variables: syntax, and
    /// filters, tests and lookups that don't exist.
    pub fn check(text: &str) -> Vec<Diagnostic> {
        let Some(parsed) = syntax::inline_template(text).transpose() else {
            return Vec::new();
        };
        with_inner_position(check::template(parsed.map(|(template, _)| template)))
    }

    /// The same for a bare expression, as in conditions.
    pub fn check_expression(text: &str) -> Vec<Diagnostic> {
        if may_be_template(text) {
            return Self::check(text);
        }
        // An empty condition holds.
        if text.is_empty() {
            return Vec::new();
        }
        with_inner_position(check::template(syntax::expression(text)))
    }

    /// The same for the text of a template's file; places are those in the file.
    pub fn check_file(path: &Path, text: &str) -> Vec<Diagnostic> {
        let mut options = SyntaxOptions::file();
        let found = match options.header(text) {
            Ok(body) => {
                let header = u32::from(body.len() < text.len());
                let found = check::template(syntax::template(body, &options));
                let moved = found.into_iter().map(|mut error| {
                    error.span = error.span.map(|(line, column)| (line + header, column));
                    error
                });
                moved.collect()
            }
            Err(error) => vec![error],
        };
        let file: Arc<Path> = Arc::from(path);
        let at = |error: TemplateError| {
            let place = error.span.map_or_else(
                || SourceLocation::file(path),
                |(line, column)| SourceLocation::new(&file, line, column.max(1)),
            );
            let mut fault = Diagnostic::from(error);
            fault.place = Some(place);
            fault
        };
        found.into_iter().map(at).collect()
    }

    /// True for the value of `omit`.
    pub fn is_omit(value: &Value) -> bool {
        globals::is_omit(value)
    }

    /// Runs from outside: with a trail of its own, and errors that say what may have been meant.
    pub(super) fn public<T>(
        &self,
        run: impl FnOnce(&mut RenderTrail) -> Result<T, TemplateError>,
    ) -> Result<T, TemplateError> {
        let _guard = recursion_limit::enter();
        let mut trail = RenderTrail::default();
        let result = run(&mut trail);
        if let Some(used) = &self.used {
            let mut used = lock(used);
            used.names.join(trail.names);
            used.changing |= trail.changing;
            used.volatile |= trail.volatile;
        }
        result.map_err(|error| self.explain(error))
    }

    /// Adds the nearest names that are defined to an error about one that isn't.
    fn explain(&self, mut error: TemplateError) -> TemplateError {
        let Some(name) = error.name.as_deref().filter(|_| error.hints.is_empty()) else {
            return error;
        };
        let (base, last) = match name.rsplit_once('.') {
            Some((base, last)) => (Some(base), last),
            None => (None, name),
        };
        let known: Vec<String> = match base {
            None => {
                let mut names = self.level.names();
                names.extend(self.scope.names());
                names
            }
            // A key in it may have come from a host.
            Some(base) if !syntax::is_plain_path(base) => Vec::new(),
            Some(base) => {
                let keys = syntax::expression(base).ok().and_then(|template| {
                    let value = TemplateInterpreter::new(
                        self,
                        &mut RenderTrail::default(),
                        &template,
                        true,
                    )
                    .value();
                    value.ok()?.entries()
                });
                let keys = keys.unwrap_or_default();
                keys.keys().map(|key| key.0.to_text()).collect()
            }
        };
        let near = nearest(last, known.iter().map(String::as_str), 3);
        let shown = |name: &str| match base {
            Some(base) => format!("`{base}.{name}`"),
            None => format!("`{name}`"),
        };
        if near.is_empty() {
            if let Some(base) = base.filter(|_| !known.is_empty()) {
                let mut keys = known;
                keys.truncate(8);
                error
                    .hints
                    .push(format!("`{base}` has: {}.", keys.join(", ")));
            } else if base.is_none() {
                error.hints.push(format!(
                    "No variable has a similar name. Define it (`vars:`, the inventory, `-e {last}=…`), or give it a \
                     default: `{last} | default('…')`."
                ));
            }
            return error;
        }
        let near: Vec<String> = near.into_iter().map(shown).collect();
        error.hints.push(format!(
            "Defined, with a similar name: {}.",
            near.join(", ")
        ));
        error
    }

    /// Renders a value as a part of something that is being rendered; None when there is nothing to render in it, so that it can be shared.
    pub(super) fn render_value(
        &self,
        value: &Value,
        trail: &mut RenderTrail,
    ) -> Result<Option<Value>, TemplateError> {
        match value {
            Value::Str(text) if text.trusted => self.text(&text.text, trail),
            Value::Object(_) => self.decrypt_value(value),
            Value::List(items) => {
                let items = read(items).clone();
                self.render_items(&items, trail)
            }
            Value::Tuple(items) => Ok(Some(
                self.render_items(items, trail)?
                    .unwrap_or_else(|| Value::list(items.to_vec())),
            )),
            Value::Dict(entries) => {
                if !read(entries).values().any(needs_rendering) {
                    return Ok(None);
                }
                let mut rendered = read(entries).clone();
                for value in rendered.values_mut() {
                    if let Some(new) = self.render_value(value, trail)? {
                        *value = new;
                    }
                }
                Ok(Some(Value::dict(rendered)))
            }
            _ => Ok(None),
        }
    }

    /// What an encrypted value holds; None for every other object.
    fn decrypt_value(&self, value: &Value) -> Result<Option<Value>, TemplateError> {
        let Some(sealed) = SealedValue::from_value(value) else {
            return Ok(None);
        };
        let opened = sealed.open(&self.settings.vault).map_err(|error| {
            let message = format!("{error} ({})", sealed.place);
            let shown = TemplateError::new(message);
            match error.hint() {
                Some(hint) => shown.hint(hint),
                None => shown,
            }
        })?;
        Ok(Some(opened))
    }

    fn render_items(
        &self,
        items: &[Value],
        trail: &mut RenderTrail,
    ) -> Result<Option<Value>, TemplateError> {
        if !items.iter().any(needs_rendering) {
            return Ok(None);
        }
        let mut rendered = Vec::with_capacity(items.len());
        for item in items {
            rendered.push(
                self.render_value(item, trail)?
                    .unwrap_or_else(|| item.clone()),
            );
        }
        Ok(Some(Value::list(rendered)))
    }

    /// Renders a text; None when it holds no template.
    pub(super) fn text(
        &self,
        text: &str,
        trail: &mut RenderTrail,
    ) -> Result<Option<Value>, TemplateError> {
        let Some((template, text)) = syntax::inline_template(text)? else {
            return Ok(None);
        };
        if let Some(name) = &template.single
            && let Some(slot) = self.resolve(name, trail)?
            && (slot.keeps_type
                || (self.settings.native
                    && !self.settings.is_219()
                    && !slot.value.is_undefined()
                    && slot.value.as_str().is_none()))
        {
            return Ok(Some(
                match (&slot.value, &self.settings.null_representation) {
                    (Value::None, Some(null)) if slot.keeps_type => null.clone(),
                    _ => slot.value,
                },
            ));
        }
        match TemplateInterpreter::new(self, trail, &template, true).run() {
            Ok(printed) => Ok(Some(as_long(text, printed))),
            Err(error) if self.keeps_template(&error, trail) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// A variable as it was written.
    pub fn raw_variable(&self, name: &str) -> Option<Value> {
        self.level
            .local(name)
            .cloned()
            .or_else(|| self.scope.get(name))
    }

    /// A variable by name, rendered once for all who ask. Undefined when its own template uses something undefined.
    pub fn resolve(
        &self,
        name: &TemplateName,
        trail: &mut RenderTrail,
    ) -> Result<Option<RenderedSlot>, TemplateError> {
        trail.names.add(name);
        if let Some(slot) = self.level.find(name) {
            trail.names.join(slot.names);
            return Ok(Some(slot));
        }
        let Some(raw) = self.raw_variable(name) else {
            return Ok(None);
        };
        if let Some(from) = trail.rendering.iter().position(|known| known == name) {
            let mut chain: Vec<&str> = trail.rendering[from..].iter().map(|n| &**n).collect();
            chain.push(name);
            return Err(TemplateError::new(format!(
                "recursive loop detected in template string: {}",
                chain.join(" -> ")
            ))
            .hint("A variable can't refer to itself. Rename one of them."));
        }
        let outer_names = std::mem::take(&mut trail.names);
        let outer_changing = std::mem::replace(&mut trail.changing, false);
        trail.names.add(name);
        trail.rendering.push(Arc::clone(name));
        let rendered = recursion_limit::with_stack_guard(|| self.fill(name, &raw, trail));
        trail.rendering.pop();
        let names = std::mem::replace(&mut trail.names, outer_names);
        let changing = std::mem::replace(&mut trail.changing, outer_changing);
        trail.names.join(names);
        trail.changing |= changing;
        let slot = RenderedSlot { names, ..rendered? };
        if !changing {
            self.level.remember(name, slot.clone());
        }
        Ok(Some(slot))
    }

    fn fill(
        &self,
        name: &TemplateName,
        raw: &Value,
        trail: &mut RenderTrail,
    ) -> Result<RenderedSlot, TemplateError> {
        let rendered = if !self.settings.is_219() {
            self.render_value(raw, trail)
        } else if &**name == "vars" {
            Ok(Some(super::core_219::guard_vars(raw)))
        } else {
            super::core_219::render_entries(self, raw, trail)
        };
        let value = match rendered {
            Ok(rendered) => rendered.unwrap_or_else(|| raw.clone()),
            Err(error) if error.name.is_some() => Value::Undefined(Arc::new(MissingValue {
                name: error.name.clone().unwrap_or_default(),
                hint: Some(self.undefined_reason(name, &error)),
                ..MissingValue::default()
            })),
            Err(mut error) => {
                let own = || Box::new((name.to_string(), self.scope.place(name)));
                let inside = error.inside.get_or_insert_with(own);
                if inside.0.is_empty() {
                    inside.0 = name.to_string();
                }
                return Err(error);
            }
        };
        Ok(RenderedSlot {
            untrusted: !matches!(value, Value::Object(_)) && value.holds_untrusted(),
            keeps_type: matches!(
                raw,
                Value::Bool(_) | Value::Int(_) | Value::BigInt(_) | Value::Float(_) | Value::None
            ),
            value,
            names: NameSet::default(),
        })
    }

    /// Why a variable is undefined: what its own template misses.
    fn undefined_reason(&self, name: &str, error: &TemplateError) -> String {
        let at = match self.scope.place(name) {
            Some(place) => format!(", written at {place}"),
            None => String::new(),
        };
        if error.message.contains(" (needed by '") {
            let message = error.message.trim_end_matches(')');
            format!("{message}, by '{name}'{at})")
        } else {
            format!("{} (needed by '{name}'{at})", error.message)
        }
    }
}

fn lock(used: &Mutex<UsedNames>) -> std::sync::MutexGuard<'_, UsedNames> {
    used.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Errors of a template that stands in a value: the place is the value's, so the message says where inside.
fn with_inner_position(found: Vec<TemplateError>) -> Vec<Diagnostic> {
    let located = found.into_iter().map(|mut error| {
        if let Some((line, column)) = error.span {
            error.message = format!(
                "{} (line {line}, column {column} of the template)",
                error.message
            );
        }
        Diagnostic::from(error)
    });
    located.collect()
}

/// True when there may be a template in it.
pub(super) fn needs_rendering(value: &Value) -> bool {
    match value {
        Value::Str(text) => text.trusted && may_be_template(&text.text),
        Value::List(items) => read(items).iter().any(needs_rendering),
        Value::Dict(entries) => read(entries).values().any(needs_rendering),
        Value::Tuple(_) => true,
        Value::Object(_) => SealedValue::from_value(value).is_some(),
        _ => false,
    }
}

/// Rendered text with the newlines that end its template; other values as they are.
pub fn as_long(template: &str, rendered: Value) -> Value {
    match rendered {
        Value::Str(text) if template.ends_with('\n') => {
            let longer = with_newlines(template, text.text.to_string());
            Value::Str(OperatorText::new(longer, text.trusted))
        }
        other => other,
    }
}

/// A template's last newline is cut; what was rendered ends with as many as the template does.
fn with_newlines(template: &str, mut rendered: String) -> String {
    let count = |text: &str| text.len() - text.trim_end_matches('\n').len();
    let missing = count(template).saturating_sub(count(&rendered));
    rendered.extend(std::iter::repeat_n('\n', missing));
    rendered
}
