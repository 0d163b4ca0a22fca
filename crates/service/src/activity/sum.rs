//! Adds up the reports of journals, or of nodes.

use std::cmp::{Ordering, Reverse};

use api::activity::{Activity, ITEMS_MAX};

/// A node reports at least this many keys and groups, because their order is known only after the sum.
const CANDIDATES_MIN: usize = 256;

/// The sum of reports, with at most `limit` requests and connections. It keeps all commands, whose number the tables bound.
pub(super) fn sum(reports: impl Iterator<Item = Activity>, limit: usize) -> Activity {
    let (mut sum, mut kept) = (Activity::default(), 0);
    for report in reports {
        sum.slow.extend(report.slow);
        sum.commands.extend(report.commands);
        report.errors.into_iter().for_each(|(code, count)| *sum.errors.entry(code).or_default() += count);
        sum.busiest_keys.extend(report.busiest_keys);
        sum.refusals.extend(report.refusals);
        sum.connections.extend(report.connections);
        sum.connection_groups.extend(report.connection_groups);
        sum.connection_count += report.connection_count;
        sum.nodes_answered += report.nodes_answered;
        if items(&sum) > kept + ITEMS_MAX {
            condense(&mut sum, limit);
            kept = items(&sum);
        }
    }
    condense(&mut sum, limit);
    sum
}

/// The number of items in all lists.
pub(super) fn items(it: &Activity) -> usize {
    let requests = it.slow.len() + it.refusals.len();
    requests + it.commands.len() + it.busiest_keys.len() + it.connections.len() + it.connection_groups.len()
}

fn condense(sum: &mut Activity, limit: usize) {
    merge(
        &mut sum.commands,
        |a, b| a.command.cmp(&b.command),
        |sum, more| {
            (sum.calls, sum.errors) = (sum.calls + more.calls, sum.errors + more.errors);
            (sum.running_us, sum.total_us) =
                (sum.running_us + more.running_us, sum.total_us.saturating_add(more.total_us));
        },
    );
    merge(
        &mut sum.busiest_keys,
        |a, b| (&a.key, &a.store, &a.key_uuid).cmp(&(&b.key, &b.store, &b.key_uuid)),
        |sum, more| sum.requests += more.requests,
    );
    merge(
        &mut sum.connection_groups,
        |a, b| (&a.host, &a.name, &a.library, &a.key_uuid).cmp(&(&b.host, &b.name, &b.library, &b.key_uuid)),
        |sum, more| (sum.connections, sum.idle) = (sum.connections + more.connections, sum.idle + more.idle),
    );
    keep_top(&mut sum.commands, usize::MAX, |command| command.running_us);
    keep_top(&mut sum.busiest_keys, limit.max(CANDIDATES_MIN), |key| key.requests);
    keep_top(&mut sum.connection_groups, limit.max(CANDIDATES_MIN), |group| group.connections);
    keep_top(&mut sum.slow, limit, |slow| slow.id);
    keep_top(&mut sum.refusals, limit, |refused| refused.at_unix_ms);
    keep_top(&mut sum.connections, limit, |connection| connection.age_s);
}

/// Adds up the items that are equal in an order.
fn merge<T>(items: &mut Vec<T>, order: fn(&T, &T) -> Ordering, add: fn(&mut T, &T)) {
    items.sort_by(order);
    items.dedup_by(|next, sum| order(next, sum).is_eq().then(|| add(sum, next)).is_some());
}

fn keep_top<T>(items: &mut Vec<T>, limit: usize, figure: fn(&T) -> u64) {
    items.sort_by_key(|item| Reverse(figure(item)));
    items.truncate(limit);
}
