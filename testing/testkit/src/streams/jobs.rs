//! The producers and consumers of a job queue, which is a Redis stream with one consumer group in the Value Store.

use std::cell::RefCell;

use futures_util::future::{join, join_all};
use insidb_oracle::jobs::{Call, Entry, Id, Ledger};
use serde_json::Value;

use super::{
    Clients, Cluster, push,
    session::{Session, each},
};
use crate::Random;

const PRODUCERS: usize = 2;
const CONSUMERS: usize = 3;
/// A few entries of this length outgrow the key's row.
const JOB_BYTES: usize = 100;

/// Runs the clients as a new tenant until the last fault has ended, and then reads the group and the stream.
pub async fn run(cluster: &impl Cluster, root_key: &str, random: Random) -> Ledger {
    let (clients, ledger) = (Clients::with_tenants(cluster, root_key, 1, random).await, RefCell::default());
    let exists = |reply: &Value| (reply == "OK" || reply.as_str()?.starts_with("BUSYGROUP")).then_some(());
    Session::new(&clients).insist("XGROUP CREATE jobs workers 0 MKSTREAM", exists).await;
    join(
        join_all((0..PRODUCERS).map(|_| clients.produce(&ledger))),
        join_all((0..CONSUMERS).map(|consumer| clients.consume(consumer, &ledger))),
    )
    .await;
    let mut ledger = ledger.into_inner();
    clients.read_queue(&mut ledger).await;
    Ledger { violations: clients.finish(root_key).await.violations, ..ledger }
}

impl<C: Cluster> Clients<'_, C> {
    /// Adds jobs in bursts, so that the consumers find a backlog at times, and block at others.
    async fn produce(&self, ledger: &RefCell<Ledger>) {
        let mut session = Session::new(self);
        while !self.cluster.is_calm() {
            for _ in 0..self.between(1, 5) {
                let job = push(&mut ledger.borrow_mut().adds, Call::Unknown);
                let add = session.call(&format!("XADD jobs * job {job:0JOB_BYTES$}"), id).await;
                ledger.borrow_mut().adds[job] = add;
            }
            self.pause(10, 900).await;
        }
    }

    /// Takes jobs, and leaves a fifth of them pending for a later claim.
    async fn consume(&self, consumer: usize, ledger: &RefCell<Ledger>) {
        let mut session = Session::new(self);
        while !self.cluster.is_calm() {
            let taken = if self.between(0, 4) == 0 {
                let request = format!("XAUTOCLAIM jobs workers {consumer} {} 0 COUNT 4", self.pick(&[0, 200]));
                let claim = session.call(&request, |reply| each(&reply[1], entry)).await;
                ledger.borrow_mut().claims.push(claim.clone());
                claim
            } else {
                let (count, block) = (self.pick(&[1, 2]), self.pick(&["", " BLOCK 400"]));
                let request = format!("XREADGROUP GROUP workers {consumer} COUNT {count}{block} STREAMS jobs >");
                let entries = |reply: &Value| if reply.is_null() { Some(vec![]) } else { each(&reply[0][1], entry) };
                let read = session.call(&request, entries).await;
                ledger.borrow_mut().reads.push((count, read.clone()));
                read
            };
            self.pause(1, 300).await;
            for (id, _) in taken.reply().into_iter().flatten().filter(|_| self.between(0, 4) > 0) {
                let request = format!("XACK jobs workers {}-{}", id.0, id.1);
                let ack = session.call(&request, |reply| Some(reply.as_u64()? > 0)).await;
                ledger.borrow_mut().acks.push((*id, ack));
            }
        }
    }

    /// Commands of unknown outcome may still arrive. So this reads the group in one transaction, and the stream after it.
    async fn read_queue(&self, ledger: &mut Ledger) {
        let group = |replies: &Value| {
            let last = replies[0][0].as_array()?.iter().skip_while(|field| *field != "last-delivered-id").nth(1)?;
            Some((id(last)?, each(&replies[1], |pending| id(&pending[0]))?))
        };
        let mut session = Session::new(self);
        (ledger.last_delivered, ledger.pending) =
            session.insist("MULTI;XINFO GROUPS jobs;XPENDING jobs workers - + 1000000;EXEC", group).await;
        // One consumer's pending entries come from an index.
        let owned = |list: &Value| each(list, |pending| Some((id(&pending[0])?, pending[1].as_str()?.to_owned())));
        for consumer in (0..CONSUMERS).map(|number| number.to_string()) {
            let request =
                format!("MULTI;XPENDING jobs workers - + 1000000;XPENDING jobs workers - + 1000000 {consumer};EXEC");
            let (mut all, own): (Vec<_>, Vec<_>) =
                session.insist(&request, |replies| owned(&replies[0]).zip(owned(&replies[1]))).await;
            all.retain(|(_, owner)| *owner == consumer);
            if all != own {
                self.violation(format!("consumer {consumer} has {own:?} instead of {all:?}"));
            }
        }
        loop {
            let ((ms, sequence), _) = ledger.entries.last().copied().unwrap_or_default();
            let request = format!("XRANGE jobs ({ms}-{sequence} + COUNT 500");
            let page: Vec<_> = session.insist(&request, |reply| each(reply, entry)).await;
            if page.is_empty() {
                return;
            }
            ledger.entries.extend(page);
        }
    }
}

fn id(reply: &Value) -> Option<Id> {
    let (ms, sequence) = reply.as_str()?.split_once('-')?;
    Some((ms.parse().ok()?, sequence.parse().ok()?))
}

fn entry(reply: &Value) -> Option<Entry> {
    Some((id(&reply[0])?, reply[1][1].as_str()?.parse().ok()?))
}
