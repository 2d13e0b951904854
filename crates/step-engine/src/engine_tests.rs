use super::*;
use kopsrun_journal::{RecordedRun, RunMeta, open};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};

/// The state that the fake steps change: the goals that are reached, and a log of the calls.
#[derive(Default)]
struct TestWorld {
    facts: BTreeSet<&'static str>,
    ran: Vec<String>,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum InjectedFault {
    #[default]
    None,
    /// Fails without an effect.
    Before,
    /// Fails although it had its effect.
    After,
    /// Reports success, but has no effect.
    Lies,
    /// Its check reports that it must not run.
    Blocked,
    /// Works, and can't be undone.
    Undo,
}

struct FakeStep {
    id: &'static str,
    world: Arc<Mutex<TestWorld>>,
    last: bool,
    fault: InjectedFault,
}

impl FakeStep {
    fn world(&self) -> std::sync::MutexGuard<'_, TestWorld> {
        self.world.lock().expect("not poisoned")
    }
}

impl OperationStep for FakeStep {
    fn id(&self) -> &'static str {
        self.id
    }

    fn title(&self) -> String {
        format!("Step {}", self.id)
    }

    fn sentence(&self) -> String {
        format!("does {}", self.id)
    }

    fn point_of_no_return(&self) -> bool {
        self.last
    }

    fn check(&self) -> LocalBoxFuture<'_, Result<StepCheck, OperationError>> {
        let check = if self.world().facts.contains(self.id) {
            StepCheck::Done("it is so".into())
        } else if self.fault == InjectedFault::Blocked {
            StepCheck::Blocked(OperationError::new("no"))
        } else {
            StepCheck::Needed
        };
        Box::pin(async move { Ok(check) })
    }

    fn run(&self) -> LocalBoxFuture<'_, Result<(), OperationError>> {
        let mut world = self.world();
        world.ran.push(self.id.to_owned());
        if !matches!(self.fault, InjectedFault::Before | InjectedFault::Lies) {
            world.facts.insert(self.id);
        }
        let result = match self.fault {
            InjectedFault::Before | InjectedFault::After => {
                Err(OperationError::new("it broke").hint("mend it"))
            }
            _ => Ok(()),
        };
        Box::pin(async move { result })
    }

    fn undo(&self) -> Option<LocalBoxFuture<'_, Result<String, OperationError>>> {
        let result = match self.fault {
            InjectedFault::Undo => Err(OperationError::new("it stays")),
            _ => {
                let mut world = self.world();
                world.ran.push(format!("undo {}", self.id));
                world.facts.remove(self.id);
                Ok(String::new())
            }
        };
        Some(Box::pin(async move { result }))
    }
}

const IDS: [&str; 4] = ["a", "b", "c", "d"];

/// Returns four steps, of which `c` is the point of no return.
fn steps(world: &Arc<Mutex<TestWorld>>, fault: impl Fn(&str) -> InjectedFault) -> Vec<SharedStep> {
    IDS.iter()
        .map(|id| {
            std::sync::Arc::new(FakeStep {
                id,
                world: Arc::clone(world),
                last: *id == "c",
                fault: fault(id),
            }) as SharedStep
        })
        .collect()
}

async fn play(root: &Path, steps: &[SharedStep]) -> StepsEnd {
    let run =
        RecordedRun::create(root, RunMeta::new("test", &[], Vec::new()), None).expect("a run");
    let ended = super::run(
        steps,
        &run,
        &HintCompleter::default(),
        &CancellationToken::new(),
    )
    .await
    .expect("recorded");
    let id = run.id().to_owned();
    drop(run);
    open(root, &id).expect("the record is legal");
    ended
}

fn ran(world: &Arc<Mutex<TestWorld>>) -> Vec<String> {
    world.lock().expect("not poisoned").ran.clone()
}

#[tokio::test(start_paused = true)]
async fn a_second_run_finds_everything_done() {
    let root = tempfile::tempdir().expect("a directory");
    let world = Arc::default();
    for _ in 0..2 {
        let ended = play(root.path(), &steps(&world, |_| InjectedFault::None)).await;
        assert_eq!(ended.end, RunEnd::Done);
        assert_eq!(ran(&world), IDS);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_before_the_point_of_no_return_unwinds() {
    for fault in [
        InjectedFault::Before,
        InjectedFault::Lies,
        InjectedFault::Blocked,
    ] {
        let root = tempfile::tempdir().expect("a directory");
        let world = Arc::default();
        let ended = play(
            root.path(),
            &steps(&world, |id| {
                if id == "b" {
                    fault
                } else {
                    InjectedFault::None
                }
            }),
        )
        .await;

        assert_eq!(ended.end, RunEnd::Unwound);
        assert!(world.lock().expect("not poisoned").facts.is_empty());
        let undone: Vec<String> = ran(&world)
            .into_iter()
            .filter(|r| r.starts_with("undo"))
            .collect();
        assert_eq!(undone, ["undo b", "undo a"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_counts_although_the_check_passes_afterwards() {
    let ends = [
        RunEnd::Unwound,
        RunEnd::Unwound,
        RunEnd::Stuck,
        RunEnd::Stuck,
    ];
    for (id, end) in IDS.into_iter().zip(ends) {
        let root = tempfile::tempdir().expect("a directory");
        let world = Arc::default();
        let ended = play(
            root.path(),
            &steps(&world, |i| {
                if i == id {
                    InjectedFault::After
                } else {
                    InjectedFault::None
                }
            }),
        )
        .await;

        assert_eq!(ended.end, end, "{id}");
        let (step, failure) = ended.failure.expect("a failure");
        assert_eq!((step.as_str(), failure.message.as_str()), (id, "it broke"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_that_tolerates_a_lost_answer_believes_its_check() {
    async fn check(step: &SharedStep) -> Result<StepCheck, OperationError> {
        step.check().await
    }
    async fn run(step: &SharedStep) -> Result<(), OperationError> {
        step.run().await
    }

    for (fault, end) in [
        (InjectedFault::After, RunEnd::Done),
        (InjectedFault::Before, RunEnd::Unwound),
    ] {
        let root = tempfile::tempdir().expect("a directory");
        let inner = steps(&Arc::default(), |_| fault).remove(0);
        let step = step::StepDefinition::new("a", check, run)
            .tolerate_lost_answer()
            .bind_context(&Arc::new(inner));
        assert_eq!(play(root.path(), &[step]).await.end, end);
    }
}

#[tokio::test(start_paused = true)]
async fn after_the_point_of_no_return_it_is_stuck_and_keeps_what_is_before() {
    let root = tempfile::tempdir().expect("a directory");
    let world = Arc::default();
    let broken = steps(&world, |id| {
        if id == "d" {
            InjectedFault::Before
        } else {
            InjectedFault::None
        }
    });

    let ended = play(root.path(), &broken).await;
    assert_eq!(ended.end, RunEnd::Stuck);
    let (step, failure) = ended.failure.expect("a failure");
    assert_eq!(
        (step.as_str(), failure.hints),
        ("d", vec![OperatorHint::from("mend it")])
    );
    assert_eq!(ran(&world), ["a", "b", "c", "d", "undo d"]);

    // After the cause is fixed, the same command continues from the failed step.
    let ended = play(root.path(), &steps(&world, |_| InjectedFault::None)).await;
    assert_eq!(ended.end, RunEnd::Done);
}

#[tokio::test(start_paused = true)]
async fn a_point_of_no_return_without_effect_was_not_passed() {
    let root = tempfile::tempdir().expect("a directory");
    let world = Arc::default();
    let broken = steps(&world, |id| {
        if id == "c" {
            InjectedFault::Before
        } else {
            InjectedFault::None
        }
    });

    let ended = play(root.path(), &broken).await;
    assert_eq!(ended.end, RunEnd::Unwound);
    assert!(world.lock().expect("not poisoned").facts.is_empty());
}

#[tokio::test(start_paused = true)]
async fn what_cannot_be_undone_is_named_after_what_failed() {
    let root = tempfile::tempdir().expect("a directory");
    let world = Arc::default();
    let broken = steps(&world, |id| match id {
        "a" => InjectedFault::Undo,
        "b" => InjectedFault::Before,
        _ => InjectedFault::None,
    });

    let ended = play(root.path(), &broken).await;
    assert_eq!(ended.end, RunEnd::Stuck);
    let (step, failure) = ended.failure.expect("a failure");
    assert_eq!((step.as_str(), failure.message.as_str()), ("b", "it broke"));
    assert_eq!(
        failure.hints,
        ["mend it", "'Step a' can't be undone: it stays"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_stop_between_steps_takes_the_same_path() {
    let root = tempfile::tempdir().expect("a directory");
    let world: Arc<Mutex<TestWorld>> = Arc::default();
    let run = RecordedRun::create(root.path(), RunMeta::new("test", &[], Vec::new()), None)
        .expect("a run");
    let stop = CancellationToken::new();
    stop.cancel();

    let ended = super::run(
        &steps(&world, |_| InjectedFault::None),
        &run,
        &HintCompleter::default(),
        &stop,
    )
    .await
    .expect("recorded");
    assert_eq!(ended.end, RunEnd::Interrupted);
    assert!(ran(&world).is_empty());
}

/// In k0sctl, a member that fails to leave causes only a warning, and its node is wiped anyway.
/// `kubeadm reset` does the same.
#[tokio::test(start_paused = true)]
async fn k0sctl_and_kubeadm_wipe_the_node_of_a_member_that_did_not_leave() {
    let root = tempfile::tempdir().expect("a directory");
    let world = Arc::default();
    // Step `a` stands for leaving the cluster; `b` and the later steps for wiping the disk.
    let broken = steps(&world, |id| {
        if id == "a" {
            InjectedFault::Before
        } else {
            InjectedFault::None
        }
    });

    let ended = play(root.path(), &broken).await;
    assert_eq!(ended.failure.expect("a failure").0, "a");
    let cleared = ran(&world).into_iter().any(|step| !step.ends_with('a'));
    assert!(!cleared, "nothing is cleared after it");
}

/// RKE reports a failed removal as a success if the cluster still answers.
#[tokio::test(start_paused = true)]
async fn rke_reports_a_failed_removal_as_done() {
    for fault in [InjectedFault::Before, InjectedFault::Lies] {
        let root = tempfile::tempdir().expect("a directory");
        let world = Arc::default();
        let ended = play(
            root.path(),
            &steps(&world, |id| {
                if id == "c" {
                    fault
                } else {
                    InjectedFault::None
                }
            }),
        )
        .await;

        assert_ne!(ended.end, RunEnd::Done);
        assert_eq!(ended.failure.expect("a failure").0, "c");
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_without_an_effect_fails_by_its_title() {
    let root = tempfile::tempdir().expect("a directory");
    let world = Arc::default();

    let ended = play(root.path(), &steps(&world, |_| InjectedFault::Lies)).await;

    let why = ended.failure.expect("a failure").1.message;
    assert!(
        why.contains("'Step a' ran without an error, but the check afterwards shows"),
        "{why}"
    );
}
