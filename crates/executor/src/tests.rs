//! Tests of the executor's parts on stores in memory, with a clock that the test moves.

use std::{sync::Arc, time::Duration};

use commands::{Abort, Arguments, Database, Load, Part, QueueName, Step, Waiter, testing::Node};
use futures_util::FutureExt;
use resp::reply::Version;
use service::{
    admission::callers::KnownCaller,
    ledger::{Pool, Resource},
};
use state::{
    collection::Kind,
    command::{Atomic, Condition, Mode, Once, Write},
    ids::{ApiKeyHash, RequestId, ScopeId, Store},
    kv::Key,
    link::{After, Link},
};
use timing::{REQUEST_TIME_MAX, WAITER_GRACE};
use tokio::time::{Instant, advance};

use crate::{
    batch::{Batch, Ran},
    commit::Commit,
    error::{Error, is_failed_condition},
    job::{Job, Origin, Purpose, Submitter},
    queues::{self, Queues},
    request::{Failure, Plain, Progress, Request, Response},
    submit::{Attempt, Next, Patience, Policy, Safeguard, Time},
    wait_queues::{WaitQueueId, WaitQueues},
};

const STORE: Store = Store::Values;
const MESSAGE: Purpose = Purpose::Message;

fn caller(number: u8) -> Arc<KnownCaller> {
    Arc::new(KnownCaller::root(ApiKeyHash([number; 32]), &service::stats::Stats::new(Duration::ZERO, 0)))
}

/// A job of commands that are separated by `;`. Those that are joined by `&` are one `EXEC`.
fn job_of(caller: Arc<KnownCaller>, commands: &str) -> (Job, Submitter) {
    let part =
        |text: &str| Part::Command(Arguments::new(&text.split_whitespace().map(str::as_bytes).collect::<Vec<_>>()));
    let step = |text: &str| match text.contains('&') {
        true => Step::Exec { parts: text.split('&').map(part).collect(), watched: Vec::new() },
        false => Step::Single(part(text)),
    };
    let request =
        Request::new(commands.split(';').map(step).collect(), Database::home(STORE), Version::Resp2, Load::Light);
    Job::new(request, caller, Instant::now() + REQUEST_TIME_MAX, Origin::Connection, Arc::default())
}

fn batch_of(jobs: &[&str]) -> Batch {
    let jobs = jobs.iter().map(|commands| job_of(caller(1), commands).0).collect();
    Batch { steps_max: 100, ..Batch::new(STORE, caller(1), jobs) }
}

fn run(node: &Node, batch: &mut Batch) -> Ran {
    batch.views.clear();
    let mut need = Abort::NeedsView(STORE);
    loop {
        node.provide(&mut batch.views, &need);
        match batch.begin().and_then(|ran| go_on(node, batch, ran)) {
            Ok(ran) => return ran,
            Err(next) => need = next,
        }
    }
}

fn go_on(node: &Node, batch: &Batch, mut ran: Ran) -> Result<Ran, Abort> {
    batch.run((node, &Pool::new(Resource::AnswerBytes, 1 << 20, 0), &|_| Ok(())), &mut ran).map(|_| ran)
}

/// Each response as its replies, followed by its failure.
fn said(responses: &[Response]) -> Vec<String> {
    let said = |response: &Response| {
        let failure = response.failure.map(|failure| format!("{failure:?}")).unwrap_or_default();
        String::from_utf8_lossy(&response.replies).replace("\r\n", " ") + &failure
    };
    responses.iter().map(|response| said(response).trim_end().to_owned()).collect()
}

/// Runs and commits one batch.
fn commit(node: &Node, jobs: &[&str]) -> Vec<String> {
    commit_batch(node, &mut batch_of(jobs))
}

fn commit_batch(node: &Node, batch: &mut Batch) -> Vec<String> {
    let Ran { mut writes, responses, .. } = run(node, batch);
    if let Some((writes, mode, _)) = writes.take_commit() {
        node.write(STORE, writes, mode).result.unwrap();
    }
    said(&responses)
}

#[tokio::test(start_paused = true)]
async fn each_step_sees_the_writes_before_it_and_fails_alone() {
    let node = Node::new(1);
    let responses = commit(&node, &["INCR n; LPUSH n x; INCR n", "GET n"]);
    assert_eq!(responses, [":1 -WRONGTYPE Operation against a key holding the wrong kind of value :2", "$1 2"]);
    assert_eq!(commit(&node, &["GET n"]), ["$1 2"]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_commits_only_if_what_it_has_read_is_unchanged() {
    let node = Node::new(1);
    let mut ran = run(&node, &mut batch_of(&["SET a 1", "GET b"]));
    assert_eq!(ran.writers, [0]);
    commit(&node, &["SET b 1"]);
    let (writes, mode, _) = ran.writes.take_commit().unwrap();
    let rejection = node.write(STORE, writes, mode).result.unwrap_err().rejection;
    assert!(is_failed_condition(&service::Error::Refused { rejection, store: STORE, revision: None }));
    assert!(run(&node, &mut batch_of(&["GET a", "GET b"])).writes.take_commit().is_none(), "reads need no commit");
}

#[tokio::test(start_paused = true)]
async fn a_step_that_cannot_join_ends_its_job_or_the_batch() {
    let node = Node::new(1);
    assert_eq!(commit(&node, &["SET a 1; DBSIZE", "GET a"]), ["+OK"], "a listing must be the first writer");
    assert_eq!(commit(&node, &["COPY a b DB 1"]), ["OtherStore"]);
    let many: String = (0..1_001).map(|number| format!(" k{number}")).collect();
    assert_eq!(commit(&node, &[&format!("DEL a & DEL{many}"), "GET a"]), ["NeedsTime", "$1 1"]);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_too_late_to_commit_does_not_run() {
    let (node, mut batch) = (Node::new(1), batch_of(&["SET a 1"]));
    advance(REQUEST_TIME_MAX).await;
    let mut ran = run(&node, &mut batch);
    assert_eq!(said(&ran.responses), ["Overloaded"]);
    assert!(ran.writes.take_commit().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_script_that_begins_late_has_its_whole_time_only_if_its_client_waits_longer() {
    let (node, mut batch) = (Node::new(1), batch_of(&["PING", "PING"]));
    let args: [&[u8]; 3] = [b"EVAL", b"for i = 1, 5000 do redis.call('GET', 'a') end return 1", b"0"];
    let commands::Op::Eval(eval) = commands::Command::parse(&args).unwrap().op else { panic!() };
    let source = eval.script.new_source(eval.script.digest().unwrap()).unwrap();
    let steps: Arc<[Step]> =
        [Step::Single(Part::Script(eval.invocation(source, &mut commands::Arena::default())))].into();
    batch.jobs.iter_mut().for_each(|job| job.request.steps = steps.clone());
    batch.jobs[1].request.commit_time = REQUEST_TIME_MAX;
    advance(REQUEST_TIME_MAX - timing::COMMIT_RESERVE / 2).await;
    let replies = said(&run(&node, &mut batch).responses);
    assert!(replies[0].contains("took too long") && replies[1] == ":1", "{replies:?}");
}

#[tokio::test(start_paused = true)]
async fn a_pop_leaves_elements_to_blocked_clients_for_a_while() {
    let mut node = Node::new(1);
    node.has_waiters = true;
    assert_eq!(commit(&node, &["RPUSH k a & LPOP k"]), ["*2 :1 $1 a"], "a transaction may take what it has pushed");
    assert_eq!(
        commit(&node, &["RPUSH k a; LPOP k", "LMOVE k to LEFT LEFT", "LLEN k"]),
        [":1 Overloaded", "Overloaded", ":1"]
    );
    assert_eq!(commit(&node, &["ZADD z 1 a; ZPOPMIN z"]), [":1 Overloaded"]);
    let mut late = batch_of(&["LPOP k"]);
    advance(REQUEST_TIME_MAX / 2).await;
    assert_eq!(said(&run(&node, &mut late).responses), ["$1 a"]);
}

/// A batch of attempts at one request. Each has its position, and the commands from there on.
fn attempts(fingerprint: u8, attempts: &[(u32, &str)]) -> Batch {
    let mut batch = batch_of(&Vec::from_iter(attempts.iter().map(|(_, commands)| *commands)));
    for (job, &(position, _)) in batch.jobs.iter_mut().zip(attempts) {
        let once = Once { request: RequestId([1; 16]), fingerprint: [fingerprint; 16] };
        job.request.progress = Some(Progress { once, position, records_reads: true });
    }
    batch
}

#[tokio::test(start_paused = true)]
async fn a_repeat_gets_the_recorded_replies_and_goes_on_after_them() {
    let (node, whole) = (Node::new(1), (0, "INCR n; GET n; INCR n"));
    let mut first = Batch { steps_max: 2, ..attempts(1, &[whole]) };
    assert_eq!(commit_batch(&node, &mut first), [":1 $1 1"]);
    assert_eq!(commit_batch(&node, &mut attempts(1, &[whole])), [":1 $1 1"]);
    assert_eq!(commit_batch(&node, &mut attempts(1, &[(2, "INCR n"); 2])), [":2"], "the twin waits for the commit");
    assert_eq!(commit_batch(&node, &mut attempts(1, &[(2, "INCR n")])), [":2"]);
    assert_eq!(commit_batch(&node, &mut attempts(2, &[(0, "DEL n")])), ["RequestReused"]);
}

#[tokio::test(start_paused = true)]
async fn a_pop_that_finds_nothing_is_logged_only_to_stop_an_attempt_that_is_still_on_its_way() {
    let node = Node::new(1);
    let first_attempt = || {
        let mut batch = attempts(1, &[(0, "LPOP k")]);
        batch.jobs[0].request.progress.as_mut().unwrap().records_reads = false;
        batch
    };
    assert!(run(&node, &mut first_attempt()).writes.take_commit().is_none());
    assert_eq!(commit_batch(&node, &mut attempts(1, &[(0, "LPOP k")])), ["$-1"]);
    commit_batch(&node, &mut batch_of(&["RPUSH k a"]));
    assert_eq!(commit_batch(&node, &mut first_attempt()), ["$-1"]);
}

#[tokio::test(start_paused = true)]
async fn only_one_of_two_concurrent_attempts_commits() {
    let node = Node::new(1);
    // The attempts read no key, so only their receipts conflict.
    let [first, second] = [(); 2].map(|()| run(&node, &mut attempts(1, &[(0, "PUBLISH news a")])).writes);
    let results =
        [first, second].map(|mut writes| writes.take_commit().map(|it| node.write(STORE, it.0, it.1)).unwrap().result);
    let [Ok(_), Err(refusal)] = results else { panic!("{results:?}") };
    assert!(is_failed_condition(&service::Error::Refused {
        rejection: refusal.rejection,
        store: STORE,
        revision: None
    }));
}

#[tokio::test(start_paused = true)]
async fn a_lone_job_has_its_whole_time_once_its_worker_has_a_thread() {
    let ((mut job, mut submitter), began) = (job_of(caller(1), "SET a 1"), Instant::now());
    submitter.allow_delay();
    let response = tokio::spawn(async move { submitter.response(|at| at).await });
    tokio::time::sleep(2 * REQUEST_TIME_MAX).await;
    job.end_delay();
    assert!(!job.is_withdrawn() && job.deadline == began + 3 * REQUEST_TIME_MAX);
    assert!(response.await.unwrap().is_none());
    assert_eq!(Instant::now(), job.deadline + timing::WAY_BACK);
}

#[tokio::test(start_paused = true)]
async fn a_job_is_either_claimed_or_withdrawn() {
    let (job, submitter) = job_of(caller(1), "SET a 1");
    assert!(submitter.response(|at| at).await.is_none());
    assert!(!job.claim(), "its client was told that nothing was done");

    let (job, submitter) = job_of(caller(1), "SET a 1");
    assert!(job.claim());
    assert_eq!(submitter.response(|at| at).await.unwrap().failure, Some(Failure::OutcomeUnknown));
}

/// The jobs that a worker gets next.
fn take(queues: &Queues, bound: (usize, Purpose), in_flight_max: usize) -> Vec<Job> {
    match queues.take((ScopeId::ROOT, STORE), bound, in_flight_max).0 {
        queues::Next::Forward(jobs) | queues::Next::Blind(jobs) | queues::Next::Run(jobs, _) => jobs,
        queues::Next::Wait | queues::Next::End => Vec::new(),
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_has_one_worker_and_batches_of_one_api_key() {
    let (queues, id) = (Queues::default(), (ScopeId::ROOT, STORE));
    let push = |number| queues.push([job_of(caller(number), "GET a").0]);
    assert_eq!([push(1), push(2), push(1)], [Some(id), None, None]);
    let take = || take(&queues, (10, Purpose::Batch), 1).iter().map(|job| job.caller.hash.0[0]).collect::<Vec<_>>();
    assert_eq!([take(), take(), take()], [vec![1, 1], vec![2], vec![]]);
    assert_eq!(push(1), Some(id), "the worker has ended");
}

#[tokio::test(start_paused = true)]
async fn jobs_wait_while_too_many_messages_are_on_their_way() {
    let (queues, id) = (Queues::default(), (ScopeId::ROOT, STORE));
    queues.push((0..6).map(|_| job_of(caller(1), "GET a").0));
    assert_eq!((0..5).map(|_| take(&queues, (1, MESSAGE), 4).len()).collect::<Vec<_>>(), [1, 1, 1, 1, 0]);
    assert!(queues.await_end(id).now_or_never().is_none());
    queues.end(id, MESSAGE);
    assert!(queues.await_end(id).now_or_never().is_some());
    assert_eq!(take(&queues, (10, MESSAGE), 4).len(), 2);
}

/// A job with one plain write, as HTTP sends it.
fn plain_job(caller: Arc<KnownCaller>) -> Job {
    let delete = Write::Delete { key: Key::new("a", 1).unwrap(), condition: Condition::Always };
    let request = Request::plain(STORE, Plain::new([delete].into(), Mode::Plain));
    Job::new(request, caller, Instant::now() + REQUEST_TIME_MAX, Origin::Connection, Arc::default()).0
}

#[tokio::test(start_paused = true)]
async fn blind_jobs_of_all_api_keys_share_a_batch_and_plain_ones_share_none_with_a_transaction() {
    let job = |kind: char| match kind {
        'p' => plain_job(caller(1)),
        _ => {
            let mut job = job_of(caller(if kind == 'o' { 2 } else { 1 }), "SET a 1").0;
            job.request.is_blind = kind != 't';
            job
        }
    };
    // Plain, blind, blind of another API key, and a transaction.
    for (kinds, purpose, expected) in [
        ("pbot", Purpose::Batch, vec![3, 1]),
        ("tpbo", Purpose::Batch, vec![2, 2]),
        ("btp", Purpose::Batch, vec![2, 1]),
        ("bob", MESSAGE, vec![2, 1]),
    ] {
        let queues = Queues::default();
        queues.push(kinds.chars().map(job));
        let sizes = std::iter::repeat_with(|| take(&queues, (10, purpose), 4).len());
        assert_eq!(Vec::from_iter(sizes.take_while(|size| *size > 0)), expected, "{kinds}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_mailbox_serves_again_only_once_its_job_has_let_go_of_it() {
    let (mut context, (job, submitter)) = (crate::Context::new(Instant::now()), job_of(caller(1), "SET a 1"));
    context.used_mailbox = Some(submitter.mailbox.clone());
    context.recycle(Response::default());
    assert!(context.next_mailbox.is_none());
    assert!(job.claim());
    job.respond(Response { replies: b"+OK".to_vec(), ..Response::default() });
    let response = submitter.response(|at| at).await.unwrap();
    context.used_mailbox = Some(submitter.mailbox);
    context.recycle(response);
    let next = context.next_mailbox.unwrap();
    assert!(next.take().is_none() && next.closed().now_or_never().is_none() && next.withdraw());
}

#[tokio::test(start_paused = true)]
async fn without_a_tip_only_blind_batches_overlap() {
    let (queues, id) = (Queues::default(), (ScopeId::ROOT, STORE));
    let take = || take(&queues, (1, Purpose::Batch), 2).len();
    queues.push([plain_job(caller(1)), plain_job(caller(1)), plain_job(caller(1)), job_of(caller(1), "LPOP a").0]);
    assert_eq!((take(), queues.hand_over(id, None), take(), queues.hand_over(id, None), take()), (1, true, 1, true, 0));
    queues.end(id, Purpose::Batch);
    assert_eq!((take(), queues.hand_over(id, None), take()), (1, true, 0));
    queues.end(id, Purpose::Batch);
    assert_eq!(take(), 0);
    queues.end(id, Purpose::Batch);
    assert_eq!((take(), take(), queues.count()), (1, 0, 0));
}

fn wait_queue(queues: &WaitQueues, key: &[u8]) -> WaitQueueId {
    queues.id(QueueName {
        scope: ScopeId::ROOT,
        store: STORE,
        space: Default::default(),
        kind: Kind::List,
        key,
        group: &[],
    })
}

#[tokio::test(start_paused = true)]
async fn waiters_are_served_in_order_unless_they_do_not_come() {
    let queues = WaitQueues::default();
    let id = wait_queue(&queues, b"k");
    let [first, second] = [0; 2].map(|_| Waiter { ticket: queues.ticket(0, 1), wait_ms: 10_000, has_waited: true });
    assert!(!queues.is_next(id, second, 0) && !queues.is_next(id, first, 0));
    assert!(!queues.is_next(id, second, 1) && queues.is_next(id, second, 2));
    advance(WAITER_GRACE).await;
    assert!(queues.is_next(id, second, 1), "the first has missed its chance");
    assert!(queues.is_next(id, first, 1) && !queues.is_next(id, second, 1), "its ticket gives it its position again");

    queues.leave([id], first.ticket);
    assert!(queues.has_waiters(id, 1));
    advance(WAITER_GRACE).await;
    assert!(!queues.has_waiters(id, 1));
}

#[tokio::test(start_paused = true)]
async fn only_the_first_sleeper_follows_a_key_and_wakes_the_next() {
    let queues = WaitQueues::default();
    let (shared, both) =
        ([wait_queue(&queues, b"shared")], [wait_queue(&queues, b"shared"), wait_queue(&queues, b"own")]);
    let first = queues.sleep(&shared, queues.ticket(0, 1));
    let second = queues.sleep(&shared, queues.ticket(0, 1));
    let third = queues.sleep(&both, queues.ticket(0, 1));
    assert_eq!([first.firsts(), second.firsts(), third.firsts()], [vec![0], vec![], vec![1]]);
    drop(first);
    assert!(second.promoted().now_or_never().is_some() && third.promoted().now_or_never().is_none());
    assert_eq!(second.firsts(), [0]);
}

/// Fails attempts with these errors, and then with the last one for ever. Returns the final error, and when it came.
async fn attempts_until_the_end(
    patience: Patience,
    safeguard: Safeguard,
    errors: &[fn() -> service::Error],
) -> (String, u128) {
    let began = Instant::now();
    let mut attempt =
        Attempt::first(Policy { store: STORE, time: Time::Usual, patience }, &mut crate::Context::new(began));
    attempt.safeguard = safeguard;
    for error in errors.iter().chain(errors[errors.len() - 1..].iter().cycle()) {
        match attempt.after(error().into()) {
            Next::Sleep => advance(timing::RETRY_PAUSE).await,
            Next::Wait { pause, .. } => advance(pause).await,
            Next::End(error) => return (format!("{error:?}"), began.elapsed().as_millis()),
        }
    }
    unreachable!()
}

#[tokio::test(start_paused = true)]
async fn the_class_of_an_error_and_the_patience_decide_on_further_attempts() {
    use Safeguard::{IdempotencyKey as Receipt, None as Nothing, OnlyReads};
    use service::Error::{DiskFull, NoLeader, OutcomeUnknown, Overloaded};
    let tenant = Patience::Tenant(Duration::from_secs(20));
    let pop = || Patience::Pop(Some(Instant::now() + Duration::from_secs(1)));
    let ends = async |patience, safeguard, errors: &[fn() -> service::Error], error: &str, ms| {
        assert_eq!(attempts_until_the_end(patience, safeguard, errors).await, (format!("Service({error})"), ms));
    };
    ends(Patience::None, Nothing, &[|| NoLeader, || Overloaded], "NoLeader", 745).await;
    ends(Patience::None, Receipt, &[|| OutcomeUnknown], "OutcomeUnknown", 0).await;
    ends(tenant, Nothing, &[|| DiskFull], "DiskFull", 0).await;
    ends(tenant, Nothing, &[|| NoLeader], "NoLeader", 19_950).await;
    ends(tenant, Nothing, &[|| NoLeader, || OutcomeUnknown], "OutcomeUnknown", 50).await;
    ends(tenant, Receipt, &[|| OutcomeUnknown, || NoLeader], "OutcomeUnknown", 19_950).await;
    ends(tenant, Receipt, &[|| OutcomeUnknown, || DiskFull], "OutcomeUnknown", 50).await;
    ends(pop(), OnlyReads, &[|| OutcomeUnknown], "NoLeader", 950).await;
    ends(pop(), Receipt, &[|| OutcomeUnknown, || NoLeader], "OutcomeUnknown", 4_950).await;
}

#[test]
fn only_a_failure_of_the_first_step_of_a_delete_says_that_nothing_was_done() {
    let no_leader = |has_begun| Error::from(service::Error::NoLeader).of_delete(has_begun).to_text();
    assert!(no_leader(false).starts_with("MASTERDOWN"));
    assert_eq!(
        no_leader(true),
        "ERR outcome unknown: keys may have been deleted (MASTERDOWN no leader is known); send the command again"
    );
}

/// The commit of `first`, and a batch that has run ahead of it.
fn ahead(node: &Node, first: &str, next: Vec<Job>) -> Result<(Commit, Ran), Abort> {
    let mut batch = batch_of(&[first]);
    let mut ran = run(node, &mut batch);
    let after = After::View(ran.revision);
    let commit = linked(&mut ran, 1, after);
    Ok((commit, go_on(node, &Batch { jobs: next, ..batch }, Ran::new(ran.writes, 0))?))
}

fn linked(ran: &mut Ran, token: u64, after: After) -> Commit {
    let (writes, _, intent) = ran.writes.take_commit().unwrap_or_else(crate::commit::empty);
    let required_until_ms = matches!(after, After::Link(_)).then_some(ran.writes.take_reads().1);
    let link = Some(Box::new(Link { token, after, required_until_ms }));
    (writes, Mode::Atomic(Atomic { link, ..Atomic::default() }), intent)
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_ran_ahead_commits_only_directly_after_the_one_before_it() {
    // The order in the log of the first commit, of the next, and of other commands; and whether the next is applied.
    for (order, expected) in [
        ("first, GET n, next", true),
        ("first, SET other 1, next", false),
        ("SET other 1, first, next", false),
        ("next, first", false),
        // These leave the scope and both keys at the revisions that the first commit would have given them.
        ("SET n 5; RPUSH list x, next", false),
        ("first, next, next", false),
    ] {
        let node = Node::new(1);
        commit(&node, &["SET seed 1"]);
        let (first, mut ran) =
            ahead(&node, "INCR n; RPUSH list a b", batch_of(&["INCR n", "LPOP list"]).jobs).ok().unwrap();
        assert_eq!(said(&ran.responses), [":2", "$1 a"]);
        let (next, mut is_applied) = (linked(&mut ran, 2, After::Link(1)), false);
        for command in order.split(", ") {
            match command {
                "first" => drop(node.write(STORE, first.0.clone(), first.1.clone())),
                "next" => is_applied = node.write(STORE, next.0.clone(), next.1.clone()).result.is_ok(),
                other => drop(commit(&node, &[other])),
            }
        }
        assert_eq!(is_applied, expected, "{order}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_ran_ahead_is_refused_if_a_key_that_it_read_has_expired_since() {
    for (ticks, expected) in [(0, true), (60, false)] {
        let node = Node::new(1);
        node.tick();
        commit(&node, &["SET seed 1"]);
        let (first, mut ran) = ahead(&node, "SET a 1 PX 50", batch_of(&["GET a"]).jobs).ok().unwrap();
        node.write(STORE, first.0, first.1).result.unwrap();
        (0..ticks).for_each(|_| node.tick());
        let next = linked(&mut ran, 2, After::Link(1));
        assert_eq!(node.write(STORE, next.0, next.1).result.is_ok(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_listing_does_not_run_ahead() {
    for listing in ["DBSIZE", "KEYS *"] {
        assert!(matches!(ahead(&Node::new(1), "SET a 1", batch_of(&[listing]).jobs), Err(Abort::NeedsOwnBatch)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_gathers_while_commands_arrive_and_they_are_few() {
    let looks = async |counts: &[usize]| {
        let looks = std::cell::Cell::new(0);
        crate::worker::gather(|| counts[looks.replace(looks.get() + 1)], 64).await;
        looks.get()
    };
    assert_eq!(looks(&[1]).await, 1, "a lone command");
    assert_eq!(looks(&[20, 45, 50, 50]).await, 4, "the connections have fallen silent");
    assert_eq!(looks(&[20, 64]).await, 2, "a full batch");
}
