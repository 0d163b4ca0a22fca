#![allow(clippy::unwrap_used)]

use uuid::Uuid;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

fn scope(number: u128) -> ScopeId {
    ScopeId(Uuid::from_u128(number))
}

fn request(stats: &Stats, number: u128, requests: u64) {
    stats.meter(scope(number)).count_requests(requests, Duration::from_micros(100), 10, 20);
}

fn requests_by_minute(stats: &Stats, minutes: u32, now: Duration) -> Vec<u64> {
    let report = stats.report(&Selection { minutes, scopes: Some(vec![scope(1)]) }, now);
    report.scopes[&scope(1)].iter().map(Counts::requests).collect()
}

#[test]
fn requests_fall_into_the_minutes_of_the_wall_clock() {
    let (began, second) = (Duration::from_secs(1_000), Duration::from_secs(1));
    let stats = Stats::new(began, 50_000);
    request(&stats, 1, 3);
    assert_eq!(requests_by_minute(&stats, 3, began + 9 * second), [0, 0, 3]);
    stats.tick(began + 10 * second);
    request(&stats, 1, 4);
    // A late tick leaves the requests in the minute that was running.
    let now = began + 15 * second + 2 * MINUTE;
    assert_eq!(requests_by_minute(&stats, 5, now), [0, 3, 4, 0, 0]);
    let total = |minutes| stats.report(&Selection { minutes, scopes: None }, now);
    assert_eq!((total(3).seconds, total(3).scopes[&scope(1)][0].requests()), (125, 4));
    assert_eq!((total(60).seconds, total(60).scopes[&scope(1)][0].requests()), (135, 7));
    assert!(total(2).scopes.is_empty());
}

#[test]
fn history_is_bounded_and_an_idle_scope_is_dropped() {
    let stats = Stats::new(Duration::ZERO, 0);
    request(&stats, 2, 1);
    for minute in 1..200 {
        stats.tick(minute * MINUTE);
        request(&stats, 1, minute.into());
        assert!(stats.history.lock().scopes[&scope(1)].copies.len() <= 61);
        assert_eq!(stats.history.lock().scopes.contains_key(&scope(2)), minute < 60, "{minute}");
    }
    assert_eq!(requests_by_minute(&stats, 60, 199 * MINUTE), Vec::from_iter(140..200));
}

#[test]
fn percentiles_are_the_ends_of_their_buckets() {
    let meter = Meter::default();
    assert_eq!(meter.counts().describe().latency_p50_us, None);
    for (requests, us) in [(50, 64), (49, 1_025), (1, 3_600_000_000)] {
        meter.count_requests(requests, Duration::from_micros(us), 0, 0);
    }
    let described = meter.counts().describe();
    assert_eq!((described.requests, described.latency_p50_us, described.latency_p99_us), (100, Some(64), Some(2_048)));
}

#[test]
fn nodes_add_up_except_for_evictions() {
    let report = |requests, evictions| {
        let stats = Stats::new(Duration::ZERO, 0);
        request(&stats, 1, requests);
        stats.meter(scope(1)).count_evictions(evictions);
        stats.report(&Selection { minutes: 1, scopes: None }, Duration::ZERO)
    };
    let mut sum = report(2, 7);
    sum.merge(report(3, 6));
    let described = sum.scopes[&scope(1)][0].describe();
    assert_eq!((described.requests, described.bytes_in, described.evictions), (5, 20, 7));
}

#[test]
fn each_kind_of_refusal_is_the_first_once_in_a_minute() {
    let meter = Meter::default();
    for _ in 0..2 {
        assert!(Refusal::ALL.into_iter().all(|refusal| meter.count_refusal(refusal) && !meter.count_refusal(refusal)));
        meter.end_minute();
    }
    assert!(Refusal::ALL.iter().all(|refusal| meter.counts().describe().refusals[refusal.name()] == 4));
}

/// Prints the memory of 10,000 tenants that are busy in every minute and use every counter.
#[test]
#[ignore = "a measurement"]
#[allow(clippy::print_stdout)]
fn measure_memory() {
    let resident_mib = || {
        let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
        (statm.split(' ').nth(1).unwrap().parse::<usize>().unwrap() * rustix::param::page_size()) >> 20
    };
    let (before, stats) = (resident_mib(), Stats::new(Duration::ZERO, 0));
    for minute in 1..=120 {
        for meter in (0..10_000).map(|number| stats.meter(scope(number))) {
            (0..18).for_each(|bucket| meter.count_requests(100, Duration::from_micros(64 << bucket), 10_000, 10_000));
            meter.count_lookups(1_000, 1_000);
            meter.count_evictions(100);
            for refusal in Refusal::ALL {
                meter.count_refusal(refusal);
            }
        }
        stats.tick(minute * MINUTE);
    }
    println!("10,000 tenants after two hours: {} MiB", resident_mib() - before);
}

#[test]
fn a_scope_with_one_costly_request_is_among_the_busiest() {
    let stats = Stats::new(Duration::ZERO, 0);
    request(&stats, 1, 200);
    request(&stats, 2, 1);
    stats.meter(scope(2)).share.charge(Duration::from_secs(1));
    assert_eq!(stats.busiest_meters(1)[0].0, scope(2));
}

#[test]
fn the_cause_of_a_wait_reaches_other_nodes() {
    let stats = Stats::new(Duration::ZERO, 0);
    stats.meter(scope(1)).count_wait(fair::Wait::Memory, 7);
    let sent = stats.report(&Selection { minutes: 2, scopes: None }, MINUTE).encode();
    assert_eq!(
        Report::decode(&sent).unwrap().scopes[&scope(1)][0].describe().waits_us,
        Some([("memory".to_owned(), 7)].into())
    );
}
