use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use tokio::{
    sync::Barrier,
    task::{JoinSet, yield_now},
    time::{Instant, sleep},
};

use crate::{Processors, Share, Turn, checkpoint, debts::BURST_NS, may_begin, task, work_for};

const SECOND: Duration = Duration::from_secs(1);

/// Two tenants that have both used a node of two processors.
fn neighbours() -> [Arc<Share>; 2] {
    let processors = Processors::new(2);
    [(); 2].map(|()| {
        let share = Arc::new(processors.share());
        share.charge(Duration::ZERO);
        share
    })
}

async fn time_to_run(share: &Arc<Share>) -> Duration {
    let began = Instant::now();
    task(async { work_for(share, Duration::MAX).await }).await;
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_tenant_waits_for_its_debt_only_while_it_has_a_neighbour() {
    let [busy, quiet] = neighbours();
    busy.charge(Duration::from_nanos(BURST_NS) + 3 * SECOND);
    assert_eq!(time_to_run(&quiet).await, Duration::ZERO);
    assert_eq!(time_to_run(&busy).await, 2 * SECOND);
    assert_eq!(busy.waited(), 2 * SECOND);
    sleep(10 * SECOND).await;
    busy.charge(60 * SECOND);
    assert_eq!(time_to_run(&busy).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_poll_begins_at_the_end_of_the_last_one_unless_its_thread_has_done_something_else() {
    let lag_after = async |between: fn()| {
        task(async {}).await;
        sleep(SECOND).await;
        between();
        task(async { Instant::now() - crate::now() }).await
    };
    assert_eq!(lag_after(|| {}).await, Duration::ZERO, "the thread does not tell when it wakes");
    assert_eq!(lag_after(crate::begin_pass).await, Duration::ZERO);
    assert_eq!(lag_after(|| {}).await, SECOND);
    crate::untimed(sleep(SECOND)).await;
    assert_eq!(task(async { crate::now() }).await, Instant::now());
}

#[tokio::test]
async fn many_ready_tasks_let_a_neighbour_run() {
    let ([busy, quiet], done, mut tasks) = (neighbours(), Arc::new(AtomicUsize::new(0)), JoinSet::new());
    for _ in 0..50 {
        let (busy, done) = (busy.clone(), done.clone());
        tasks.spawn(task(async move {
            work_for(&busy, Duration::MAX).await;
            let began = Instant::now();
            while began.elapsed() < SECOND / 1_000 {}
            done.fetch_add(1, SeqCst);
        }));
    }
    let last = tokio::spawn(task(async move {
        work_for(&quiet, Duration::MAX).await;
        done.load(SeqCst)
    }));
    assert!(last.await.unwrap() < 25);
    tasks.join_all().await;
}

/// This depends on how Tokio implements `block_in_place`. If a poll kept its thread, the test would never end.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn endless_polls_leave_their_thread_and_are_bounded() {
    let (share, begun) = (Arc::<Share>::default(), Arc::new(AtomicUsize::new(0)));
    let (start, stop, mut tasks) = (Arc::new(Barrier::new(20)), Arc::new(AtomicBool::new(false)), JoinSet::new());
    for _ in 0..20 {
        let (share, begun, start, stop) = (share.clone(), begun.clone(), start.clone(), stop.clone());
        tasks.spawn(task(async move {
            work_for(&share, Duration::MAX).await;
            start.wait().await;
            begun.fetch_add(1, SeqCst);
            while !stop.load(SeqCst) {
                checkpoint();
            }
        }));
    }
    let neighbour = tokio::spawn(async move {
        while begun.load(SeqCst) < 8 {
            yield_now().await;
        }
        for _ in 0..100 {
            yield_now().await;
        }
        begun.load(SeqCst)
    });
    let begun = neighbour.await.unwrap();
    stop.store(true, SeqCst);
    tasks.join_all().await;
    assert_eq!(begun, 8);
    assert!(share.used() > Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_lap_tells_the_wait_for_a_share_from_other_waits() {
    let processors = Processors::new(1);
    let (share, other) = (Arc::new(processors.share()), processors.share());
    let (second, now) = (Duration::from_secs(1), tokio::time::Instant::now);
    let laps = task(async {
        work_for(&share, Duration::MAX).await;
        tokio::time::sleep(second).await;
        let free = crate::lap(now());
        other.charge(Duration::ZERO);
        // At three quarters of a processor, this is repaid down to the burst after three seconds.
        share.charge(Duration::from_millis(2_500));
        tokio::time::sleep(second).await;
        crate::restart_lap();
        [free, crate::lap(now())]
    });
    let tenths =
        laps.await.map(|lap| [lap.waiting_ns, lap.running_ns, lap.idle_ns].map(|ns| (ns + 50_000_000) / 100_000_000));
    assert_eq!(tenths, [[0, 0, 10], [20, 0, 0]]);
}

#[tokio::test(start_paused = true)]
async fn a_task_in_deep_debt_runs_in_time_and_is_denied_once_its_overdraft_is_used() {
    let [busy, _quiet] = neighbours();
    busy.charge(9 * SECOND);
    let wait = async || {
        let began = Instant::now();
        work_for(&busy, SECOND / 2).await;
        assert_eq!(began.elapsed(), SECOND / 2);
        [Turn::Overdue, Turn::Brief].map(may_begin)
    };
    assert_eq!(task(wait()).await, [true, true]);
    for (turn, expected) in [(Turn::Overdue, [false, true]), (Turn::Brief, [false, false])] {
        busy.overdraw(turn, BURST_NS, busy.time_ns(Instant::now()));
        assert_eq!(task(wait()).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn tenants_share_the_processors_that_the_node_gets() {
    let processors = Processors::new(64);
    let [busy, quiet] = [(); 2].map(|()| Arc::new(processors.share()));
    let debt = Duration::from_nanos(BURST_NS) + 3 * SECOND;
    for (waited, expected) in [(5 * SECOND, 2 * SECOND), (Duration::ZERO, 3 * SECOND / 63)] {
        (0..20).for_each(|_| processors.observe(SECOND, 2 * SECOND, waited));
        quiet.charge(Duration::ZERO);
        busy.charge(debt);
        assert!(time_to_run(&busy).await.abs_diff(expected) < SECOND / 100);
        sleep(SECOND).await;
    }
}

#[tokio::test]
async fn a_tenant_pays_for_the_work_before_its_login() {
    let share = Arc::<Share>::default();
    task(async {
        let began = platform::thread_processor_time();
        while platform::thread_processor_time() < began + SECOND / 100 {}
        yield_now().await;
        work_for(&share, SECOND).await;
    })
    .await;
    assert!(share.used() >= SECOND / 200, "{:?}", share.used());
}
