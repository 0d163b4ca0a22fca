//! Unions, intersections and differences of sets and sorted sets.

use std::collections::{BTreeMap, btree_map::Entry};

use resp::reply::Sink;
use state::collection::{Kind, Member, Score};

use crate::{
    arguments::{Args, choice, double, integer, is},
    collection::Collection,
    error::{Abort, Done, Error},
    members::{Shape, reply_members},
    transaction::Transaction,
};

/// The bytes that a member of a result takes beside its name, rounded up.
const MEMBER_OVERHEAD_BYTES: usize = 16;

/// A command that combines collections.
pub struct Op<'a> {
    operation: Operation,
    /// The type of the result. A sorted set may have sets among its inputs.
    kind: Kind,
    inputs: Args<'a>,
    /// The key that gets the result, and the command's name, which announces that. Otherwise the result is the reply.
    target: Option<(&'a [u8], &'static str)>,
    /// Redis reports invalid options only if the inputs have the right types.
    scoring: Result<Scoring, Error>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Union,
    Intersection,
    Difference,
}

#[derive(Clone)]
struct Scoring {
    /// The factors of the inputs' scores. Empty if all are 1.
    weights: Vec<f64>,
    aggregate: Aggregate,
}

/// Combines the scores that a member has in two inputs.
type Aggregate = fn(f64, f64) -> f64;

/// A set or a sorted set, and the factor of its scores.
struct Input<'a> {
    collection: Collection<'a>,
    weight: f64,
}

impl Input<'_> {
    /// The weighted score of a member with this value. A set's members have the score 1.
    fn score(&self, value: &[u8]) -> f64 {
        let score = if self.collection.kind() == Kind::Set { 1.0 } else { Score::of_value(value).number() };
        zero_if_nan(score * self.weight)
    }
}

/// `SUNION`, `SINTER` and `SDIFF`.
pub(crate) fn of_sets(args: Args<'_>, operation: Operation) -> Result<Op<'_>, Error> {
    Ok(Op { operation, kind: Kind::Set, inputs: &args[1..], target: None, scoring: Scoring::parse(&[], 0) })
}

/// `SUNIONSTORE`, `SINTERSTORE` and `SDIFFSTORE`.
pub(crate) fn store_sets<'a>(args: Args<'a>, operation: Operation, name: &'static str) -> Result<Op<'a>, Error> {
    Ok(Op { target: Some((args[1], name)), ..of_sets(&args[1..], operation)? })
}

/// `ZUNIONSTORE` and `ZINTERSTORE`.
pub(crate) fn store_sorted_sets<'a>(args: Args<'a>, operation: Operation, name: &'static str) -> Result<Op<'a>, Error> {
    let count = usize::try_from(integer(args[2])?).ok().filter(|count| *count > 0);
    let count = count.ok_or_else(|| Error::invalid(format!("at least 1 input key is needed for '{name}' command")))?;
    let (inputs, options) = args[3..].split_at_checked(count).ok_or(Error::SYNTAX)?;
    Ok(Op {
        operation,
        kind: Kind::SortedSet,
        inputs,
        target: Some((args[1], name)),
        scoring: Scoring::parse(options, count),
    })
}

impl Scoring {
    fn parse(mut options: Args<'_>, inputs: usize) -> Result<Self, Error> {
        let mut scoring = Self { weights: Vec::new(), aggregate: sum };
        while let [option, rest @ ..] = options {
            options = match rest {
                _ if is(option, "WEIGHTS") && rest.len() >= inputs => {
                    let weights = rest[..inputs].iter().map(|weight| double(weight)).collect::<Option<_>>();
                    scoring.weights = weights.ok_or(Error::text("weight value is not a float"))?;
                    &rest[inputs..]
                }
                [name, rest @ ..] if is(option, "AGGREGATE") => {
                    let named = [("SUM", sum as Aggregate), ("MIN", f64::min), ("MAX", f64::max)];
                    scoring.aggregate = choice(name, named).ok_or(Error::SYNTAX)?;
                    rest
                }
                _ => return Err(Error::SYNTAX),
            };
        }
        Ok(scoring)
    }
}

impl Op<'_> {
    pub(crate) fn run(&self, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let mut inputs = Vec::with_capacity(self.inputs.len());
        for key in self.inputs {
            let collection = tx.any_collection(&tx.key(key)?, Kind::Set)?;
            if ![Kind::Set, self.kind].contains(&collection.kind()) {
                return Err(Error::WRONG_TYPE.into());
            }
            inputs.push(Input { collection, weight: 1.0 });
        }
        let Scoring { weights, aggregate } = self.scoring.clone()?;
        inputs.iter_mut().zip(weights).for_each(|(input, weight)| input.weight = weight);
        let result = combine(tx, self.operation, inputs, aggregate)?;
        match self.target {
            Some(target) => store(tx, target, self.kind, result).map(|length| reply.count(length)),
            None => {
                let members = result.into_keys().map(|name| Ok(Member { name: name.into(), value: Vec::new().into() }));
                reply_members(Kind::Set, members, Shape::Set, tx, reply)
            }
        }
    }
}

/// The members of the result, with their scores. An intersection reads only its smallest input as a whole, and a
/// difference only its first.
fn combine(
    tx: &Transaction<'_>,
    operation: Operation,
    mut inputs: Vec<Input<'_>>,
    aggregate: Aggregate,
) -> Result<BTreeMap<Vec<u8>, f64>, Abort> {
    if operation != Operation::Difference {
        // Redis adds the scores in this order too, which matters for rounding.
        inputs.sort_by_key(|input| input.collection.len());
    }
    let (walked, others) = inputs.split_at(if operation == Operation::Union { inputs.len() } else { 1 });
    let (mut result, mut bytes) = (BTreeMap::new(), 0);
    for input in walked {
        'members: for member in input.collection.all() {
            let Member { name, value } = member?;
            let mut score = input.score(&value);
            for other in others {
                match (other.collection.get(&name)?, operation) {
                    (Some(value), Operation::Intersection) => score = aggregate(score, other.score(&value)),
                    (None, Operation::Difference) => {}
                    _ => continue 'members,
                }
            }
            match result.entry(name.into_owned()) {
                Entry::Occupied(mut found) => *found.get_mut() = aggregate(*found.get(), score),
                Entry::Vacant(entry) => {
                    bytes += MEMBER_OVERHEAD_BYTES + entry.key().len();
                    entry.insert(score);
                }
            }
            if bytes > tx.reply_bytes_max() {
                return Err(Error::text(
                    "the result would be over 16 MiB: page through the inputs with SSCAN or ZSCAN",
                )
                .into());
            }
        }
    }
    Ok(result)
}

fn store(
    tx: &mut Transaction<'_>,
    (key, event): (&[u8], &'static str),
    kind: Kind,
    result: BTreeMap<Vec<u8>, f64>,
) -> Result<usize, Abort> {
    let (key, length, mut stored) = (tx.key(key)?, result.len(), tx.new_collection(kind)?);
    stored.work.expect_changes(length as u64)?;
    for (name, score) in result {
        let score = Score::new(score).value();
        stored.set(&name, if kind == Kind::Set { &[] } else { &score })?;
    }
    tx.replace(&key, stored, None, event)?;
    Ok(length)
}

fn sum(one: f64, other: f64) -> f64 {
    zero_if_nan(one + other)
}

fn zero_if_nan(number: f64) -> f64 {
    if number.is_nan() { 0.0 } else { number }
}
