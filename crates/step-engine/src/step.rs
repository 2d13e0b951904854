//! Defines a step in one place: its names, and the functions that check, run and undo it.

use super::{OperationError, OperationStep, SharedStep, StepCheck};
use futures::future::LocalBoxFuture;
use kopsrun_journal::PlannedStep;
use std::sync::{Arc, OnceLock};

/// An `async fn(&C) -> Result<T, OperationError>`. `C` is what all steps of an operation share.
pub trait StepFunction<'a, C, T>: Send + Sync {
    fn call(&self, context: &'a C) -> LocalBoxFuture<'a, Result<T, OperationError>>;
}

impl<'a, C: 'a, T, F, R> StepFunction<'a, C, T> for F
where
    F: Fn(&'a C) -> R + Send + Sync,
    R: Future<Output = Result<T, OperationError>> + 'a,
{
    fn call(&self, context: &'a C) -> LocalBoxFuture<'a, Result<T, OperationError>> {
        Box::pin(self(context))
    }
}

type BoxedFunction<C, T> = Box<dyn for<'a> StepFunction<'a, C, T>>;

enum StepWork<C> {
    /// The live cluster shows whether the step is done. Holds `check` and `run`.
    Checked(BoxedFunction<C, StepCheck>, BoxedFunction<C, ()>),
    /// Nothing shows whether the step is done. Holds `run`, and its result once it has run in this
    /// process.
    Once(BoxedFunction<C, String>, OnceLock<String>),
}

/// The definition of a step. See [`OperationStep`] for the contract of its functions.
pub struct StepDefinition<C> {
    pub planned: PlannedStep,
    functions: StepWork<C>,
    undo: Option<BoxedFunction<C, String>>,
    has_undo: fn(&C) -> bool,
    pub tolerates_lost_answer: bool,
}

impl<C: Send + Sync + 'static> StepDefinition<C> {
    pub fn new(
        id: &str,
        check: impl for<'a> StepFunction<'a, C, StepCheck> + 'static,
        run: impl for<'a> StepFunction<'a, C, ()> + 'static,
    ) -> Self {
        Self::with_work(id, StepWork::Checked(Box::new(check), Box::new(run)))
    }

    /// Defines a step that leaves no trace to check, so every run of the operation repeats it.
    /// `run` returns the text that is shown as its result.
    pub fn once(id: &str, run: impl for<'a> StepFunction<'a, C, String> + 'static) -> Self {
        Self::with_work(id, StepWork::Once(Box::new(run), OnceLock::new()))
    }

    fn with_work(id: &str, functions: StepWork<C>) -> Self {
        let planned = PlannedStep {
            id: id.to_owned(),
            title: String::new(),
            sentence: String::new(),
            done: false,
            point_of_no_return: false,
            tolerance: None,
            hosts: Vec::new(),
        };
        Self {
            planned,
            functions,
            undo: None,
            has_undo: |_| true,
            tolerates_lost_answer: false,
        }
    }

    pub fn title(mut self, title: impl Into<String>) -> Self {
        self.planned.title = title.into();
        self
    }

    /// Sets the description of the step that the plan shows.
    pub fn sentence(mut self, sentence: impl Into<String>) -> Self {
        self.planned.sentence = sentence.into();
        self
    }

    /// Names the hosts that this step of a rollout takes out of service.
    pub fn hosts(mut self, hosts: Vec<String>) -> Self {
        self.planned.hosts = hosts;
        self
    }

    pub fn undo(mut self, undo: impl for<'a> StepFunction<'a, C, String> + 'static) -> Self {
        self.undo = Some(Box::new(undo));
        self
    }

    /// Undoes the step only if `is_half_way` returns true. Use it for a series of similar steps, in
    /// which the finished ones must stay done.
    pub fn undo_only_if(mut self, is_half_way: fn(&C) -> bool) -> Self {
        self.has_undo = is_half_way;
        self
    }

    /// Ignores an error of `run` if `check` then reports the step as done. Use it only if `check`
    /// sees the whole result of `run`.
    pub fn tolerate_lost_answer(mut self) -> Self {
        self.tolerates_lost_answer = true;
        self
    }

    pub fn point_of_no_return(mut self) -> Self {
        self.planned.point_of_no_return = true;
        self
    }

    /// Binds the definition to its context, which gives a step that the engine can run.
    pub fn bind_context(self, context: &Arc<C>) -> SharedStep {
        Arc::new(BoundStep(self, Arc::clone(context)))
    }
}

struct BoundStep<C>(StepDefinition<C>, Arc<C>);

impl<C: Send + Sync> OperationStep for BoundStep<C> {
    fn id(&self) -> &str {
        &self.0.planned.id
    }

    fn title(&self) -> String {
        self.0.planned.title.clone()
    }

    fn sentence(&self) -> String {
        self.0.planned.sentence.clone()
    }

    fn point_of_no_return(&self) -> bool {
        self.0.planned.point_of_no_return
    }

    fn hosts(&self) -> Vec<String> {
        self.0.planned.hosts.clone()
    }

    fn check(&self) -> LocalBoxFuture<'_, Result<StepCheck, OperationError>> {
        match &self.0.functions {
            StepWork::Checked(check, _) => check.call(&self.1),
            StepWork::Once(_, result) => Box::pin(async {
                Ok(result
                    .get()
                    .cloned()
                    .map_or(StepCheck::Needed, StepCheck::Done))
            }),
        }
    }

    fn run(&self) -> LocalBoxFuture<'_, Result<(), OperationError>> {
        match &self.0.functions {
            StepWork::Checked(check, run) => Box::pin(async {
                let ran = run.call(&self.1).await;
                if let Err(why) = &ran
                    && self.0.tolerates_lost_answer
                    && let Ok(StepCheck::Done(_)) = check.call(&self.1).await
                {
                    tracing::debug!("the step is done in spite of: {why}");
                    return Ok(());
                }
                ran
            }),
            StepWork::Once(run, result) => Box::pin(async {
                let text = run.call(&self.1).await?;
                result.get_or_init(|| text);
                Ok(())
            }),
        }
    }

    fn undo(&self) -> Option<LocalBoxFuture<'_, Result<String, OperationError>>> {
        let undo = self.0.undo.as_ref()?;
        if !(self.0.has_undo)(&self.1) {
            return None;
        }
        Some(undo.call(&self.1))
    }
}

/// Returns the same step as a point of no return, without its undo.
pub(super) fn make_final(step: SharedStep) -> SharedStep {
    async fn check(step: &SharedStep) -> Result<StepCheck, OperationError> {
        step.check().await
    }

    async fn run(step: &SharedStep) -> Result<(), OperationError> {
        step.run().await
    }

    StepDefinition::new(step.id(), check, run)
        .title(step.title())
        .sentence(step.sentence())
        .point_of_no_return()
        .bind_context(&Arc::new(step))
}

/// Makes `later` run during `step`. It keeps its place in the plan, where its result is reported.
/// Both must be [`StepDefinition::once`] steps without an undo.
pub fn run_side_by_side(step: &mut SharedStep, later: &mut SharedStep) {
    struct StepPair {
        first: SharedStep,
        later: SharedStep,
        later_result: OnceLock<Result<(), OperationError>>,
    }

    async fn read_result(step: &SharedStep) -> Result<String, OperationError> {
        Ok(match step.check().await? {
            StepCheck::Done(how) => how,
            StepCheck::Needed | StepCheck::Blocked(_) => String::new(),
        })
    }

    async fn run_both(pair: &StepPair) -> Result<String, OperationError> {
        // Let both finish, so that each cleans up.
        let (first, later) = tokio::join!(pair.first.run(), pair.later.run());
        pair.later_result.get_or_init(|| later);
        first?;
        read_result(&pair.first).await
    }

    async fn report_later(pair: &StepPair) -> Result<String, OperationError> {
        let result = pair.later_result.get().cloned();
        result.expect("a step runs only after the steps before it")?;
        read_result(&pair.later).await
    }

    let pair = Arc::new(StepPair {
        first: Arc::clone(step),
        later: Arc::clone(later),
        later_result: OnceLock::new(),
    });
    *step = StepDefinition::once(step.id(), run_both)
        .title(step.title())
        .sentence(step.sentence())
        .bind_context(&pair);
    *later = StepDefinition::once(later.id(), report_later)
        .title(later.title())
        .sentence(later.sentence())
        .bind_context(&pair);
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::Barrier;

    #[tokio::test]
    async fn steps_side_by_side_keep_their_own_results() {
        async fn stage(both: &Barrier) -> Result<String, OperationError> {
            both.wait().await;
            Ok("staged".to_owned())
        }
        async fn try_start(both: &Barrier) -> Result<String, OperationError> {
            both.wait().await;
            Err(OperationError::new("unknown flag"))
        }

        let both = Arc::new(Barrier::new(2));
        let mut first = StepDefinition::once("stage", stage).bind_context(&both);
        let mut later = StepDefinition::once("trial", try_start).bind_context(&both);
        run_side_by_side(&mut first, &mut later);

        assert_eq!(first.run().await, Ok(()));
        assert_eq!(
            first.check().await,
            Ok(StepCheck::Done("staged".to_owned()))
        );
        assert_eq!(later.run().await, Err(OperationError::new("unknown flag")));
    }
}
