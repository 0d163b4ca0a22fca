//! Unions, intersections and differences of sets and sorted sets.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashSet, btree_map::Entry},
};

use resp::reply::Sink;
use state::collection::{Kind, Member, Score, cursor};

use crate::{
    arguments::{Args, bounded, choice, double, integer},
    collection::{Collection, INTEGERS_MAX},
    error::{Abort, Done, Error},
    members::{Shape, reply_members},
    options::Options,
    transaction::Transaction,
};

/// The bytes that a member of a result takes beside its name, rounded up.
const MEMBER_OVERHEAD_BYTES: usize = 16;
/// An input of a difference is small if the first has so many times its members.
const SMALL_RATIO: u64 = 4;

/// A command that combines collections.
pub struct Op<'a> {
    operation: Operation,
    /// The type of the result. A sorted set may have sets among its inputs.
    kind: Kind,
    inputs: Args<'a>,
    /// Redis reports invalid options only if the inputs have the right types.
    options: Result<Settings<'a>, Error>,
}

/// What becomes of the result.
#[derive(Clone, Copy)]
enum Output<'a> {
    Reply(Shape),
    /// Only its members are counted, up to this many.
    Count(u64),
    /// The key that gets it, and the command's name, which announces that.
    Store(&'a [u8], &'static str),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Union,
    Intersection,
    Difference,
}

#[derive(Clone)]
struct Settings<'a> {
    output: Output<'a>,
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
        score * self.weight
    }
}

/// `<SUNION | SINTER | SDIFF> key [key ...]`
pub(crate) fn of_sets(args: Args<'_>, operation: Operation) -> Result<Op<'_>, Error> {
    let options = Settings::parse(&[], None, Output::Reply(Shape::Set));
    Ok(Op { operation, kind: Kind::Set, inputs: &args[1..], options })
}

/// `<SUNIONSTORE | SINTERSTORE | SDIFFSTORE> destination key [key ...]`
pub(crate) fn store_sets<'a>(args: Args<'a>, operation: Operation, name: &'static str) -> Result<Op<'a>, Error> {
    Ok(Op { options: Settings::parse(&[], None, Output::Store(args[1], name)), ..of_sets(&args[1..], operation)? })
}

/// `SINTERCARD numkeys key [key ...] [LIMIT limit]`
pub(crate) fn count_sets(args: Args<'_>) -> Result<Op<'_>, Error> {
    let count = bounded(args[1], 1..=i64::MAX, "numkeys should be greater than 0")? as usize;
    let (inputs, options) =
        args[2..].split_at_checked(count).ok_or(Error::text("Number of keys can't be greater than number of args"))?;
    let options = Ok(Settings::parse(options, None, Output::Count(u64::MAX))?);
    Ok(Op { operation: Operation::Intersection, kind: Kind::Set, inputs, options })
}

/// `<ZUNION | ZINTER> numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX>] [WITHSCORES]`
/// and `ZDIFF numkeys key [key ...] [WITHSCORES]`
pub(crate) fn of_sorted_sets<'a>(args: Args<'a>, operation: Operation, name: &str) -> Result<Op<'a>, Error> {
    sorted(&args[1..], operation, name, Output::Reply(Shape::Names))
}

/// `<ZUNIONSTORE | ZINTERSTORE | ZDIFFSTORE> destination numkeys ...`, as [`of_sorted_sets`] without `WITHSCORES`
pub(crate) fn store_sorted_sets<'a>(args: Args<'a>, operation: Operation, name: &'static str) -> Result<Op<'a>, Error> {
    sorted(&args[2..], operation, name, Output::Store(args[1], name))
}

/// `ZINTERCARD numkeys key [key ...] [LIMIT limit]`
pub(crate) fn count_sorted_sets(args: Args<'_>) -> Result<Op<'_>, Error> {
    sorted(&args[1..], Operation::Intersection, "zintercard", Output::Count(u64::MAX))
}

/// `args` begins with the number of inputs.
fn sorted<'a>(args: Args<'a>, operation: Operation, name: &str, output: Output<'a>) -> Result<Op<'a>, Error> {
    let count = usize::try_from(integer(args[0])?).ok().filter(|count| *count > 0);
    let count = count.ok_or_else(|| Error::invalid(format!("at least 1 input key is needed for '{name}' command")))?;
    let (inputs, options) = args[1..].split_at_checked(count).ok_or(Error::SYNTAX)?;
    let weights = (operation != Operation::Difference && !matches!(output, Output::Count(_))).then_some(count);
    Ok(Op { operation, kind: Kind::SortedSet, inputs, options: Settings::parse(options, weights, output) })
}

impl<'a> Settings<'a> {
    /// `weights` is the number of inputs, if their scores are combined.
    fn parse(args: Args<'_>, weights: Option<usize>, output: Output<'a>) -> Result<Self, Error> {
        let (mut settings, mut options) = (Self { output, weights: Vec::new(), aggregate: sum }, Options::new(args));
        while options.advance() {
            match (options.name(), weights, output) {
                (b"WEIGHTS", Some(count), _) => {
                    let weights = options.values(count)?.iter().map(|weight| double(weight)).collect::<Option<_>>();
                    settings.weights = weights.ok_or(Error::text("weight value is not a float"))?;
                }
                (b"AGGREGATE", Some(_), _) => {
                    let named = [("SUM", sum as Aggregate), ("MIN", f64::min), ("MAX", f64::max)];
                    settings.aggregate = choice(options.value()?, named).ok_or(Error::SYNTAX)?;
                }
                (b"WITHSCORES", _, Output::Reply(_)) => settings.output = Output::Reply(Shape::Pairs),
                (b"LIMIT", _, Output::Count(_)) => {
                    let limit = bounded(options.value()?, 0..=i64::MAX, "LIMIT can't be negative")?.cast_unsigned();
                    settings.output = Output::Count(if limit == 0 { u64::MAX } else { limit });
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(settings)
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
        let Settings { output, weights, aggregate } = self.options.clone()?;
        inputs.iter_mut().zip(weights).for_each(|(input, weight)| input.weight = weight);
        let mut subtracted = HashSet::new();
        if self.operation == Operation::Difference {
            subtracted = read_small(&mut inputs, tx.reply_bytes_max())?;
        } else {
            // Redis adds the scores in this order too, which matters for rounding.
            inputs.sort_by_key(|input| input.collection.len());
        }
        let found = candidates(self.operation, &inputs, &subtracted, aggregate);
        match output {
            Output::Count(limit) => {
                reply.count(found.take(limit as usize).try_fold(0_u64, |count, it| it.map(|_| count + 1))?)
            }
            Output::Store(key, event) => {
                // Replicas store many members faster in the order of their rows.
                let is_large = inputs.iter().any(|input| input.collection.len() > 1_000);
                let result = merge(found, aggregate, if is_large { cursor } else { |_| 0 }, tx)?;
                reply.count(store(tx, (key, event), self.kind, result)?);
            }
            Output::Reply(shape) => {
                let mut result =
                    Vec::from_iter(merge(found, aggregate, |_| 0, tx)?.into_iter().inspect(|_| tx.context.work.tick()));
                if self.kind == Kind::SortedSet {
                    result.sort_by_key(|(_, score)| {
                        tx.context.work.tick();
                        Score::new(*score)
                    });
                } else if result.len() <= INTEGERS_MAX {
                    result.sort_by_cached_key(|((_, name), _)| resp::integer::parse(name));
                }
                let value = |score| if shape == Shape::Pairs { Score::new(score).value().to_vec() } else { Vec::new() };
                let members = result
                    .into_iter()
                    .inspect(|_| tx.context.work.tick())
                    .map(|((_, name), score)| Ok(Member { name: name.into(), value: value(score).into() }));
                reply_members(self.kind, members, shape, tx, reply)?;
            }
        }
        Ok(())
    }
}

/// Removes the small inputs of a difference, and returns their names, up to `bytes_max`. Looking each member of the first input up in each of
/// them would take quadratic time.
fn read_small(inputs: &mut Vec<Input<'_>>, bytes_max: usize) -> Result<HashSet<Vec<u8>>, Abort> {
    inputs[1..].sort_by_key(|input| Reverse(input.collection.len()));
    let (mut names, mut bytes) = (HashSet::new(), 0);
    while let [first, .., Input { collection: last, .. }] = &inputs[..]
        && last.len() * SMALL_RATIO <= first.collection.len()
        && bytes + last.bytes() as usize + last.len() as usize * MEMBER_OVERHEAD_BYTES <= bytes_max
    {
        for member in last.all() {
            let name = member?.name.into_owned();
            let name_bytes = MEMBER_OVERHEAD_BYTES + name.len();
            bytes += if names.insert(name) { name_bytes } else { 0 };
        }
        inputs.pop();
    }
    Ok(names)
}

/// The members of the result, with their scores. A union yields a member once for each input that has it. An intersection or a
/// difference reads only its first input as a whole.
fn candidates<'i>(
    operation: Operation,
    inputs: &'i [Input<'i>],
    subtracted: &'i HashSet<Vec<u8>>,
    aggregate: Aggregate,
) -> impl Iterator<Item = Result<(Vec<u8>, f64), Abort>> {
    let (walked, others) = inputs.split_at(if operation == Operation::Union { inputs.len() } else { 1 });
    let examine = move |input: &Input<'_>, Member { name, value }: Member<'_>| {
        if subtracted.contains(&*name) {
            return Ok(None);
        }
        let mut score = zero_if_nan(input.score(&value));
        for other in others {
            match (other.collection.get(&name)?, operation) {
                (Some(value), Operation::Intersection) => score = aggregate(score, other.score(&value)),
                (None, Operation::Difference) => {}
                _ => return Ok(None),
            }
        }
        Ok(Some((name.into_owned(), score)))
    };
    walked.iter().flat_map(move |input| {
        input.collection.all().filter_map(move |member| member.and_then(|it| examine(input, it)).transpose())
    })
}

/// The score of each member, ordered by a number that follows from its name, and then by the name.
type Merged = BTreeMap<(u64, Vec<u8>), f64>;

fn merge(
    found: impl Iterator<Item = Result<(Vec<u8>, f64), Abort>>,
    aggregate: Aggregate,
    order: fn(&[u8]) -> u64,
    tx: &Transaction<'_>,
) -> Result<Merged, Abort> {
    let (mut result, mut bytes) = (BTreeMap::new(), 0);
    for member in found {
        let (name, score) = member?;
        match result.entry((order(&name), name)) {
            Entry::Occupied(mut found) => *found.get_mut() = aggregate(*found.get(), score),
            Entry::Vacant(entry) => {
                bytes += MEMBER_OVERHEAD_BYTES + entry.key().1.len();
                entry.insert(score);
            }
        }
        if bytes > tx.reply_bytes_max() {
            return Err(Error::too_large(
                "the result would be over 16 MiB: page through the inputs with SSCAN or ZSCAN",
            )
            .into());
        }
    }
    Ok(result)
}

fn store(
    tx: &mut Transaction<'_>,
    (key, event): (&[u8], &'static str),
    kind: Kind,
    result: Merged,
) -> Result<usize, Abort> {
    let (key, length, mut stored) = (tx.key(key)?, result.len(), tx.new_collection(kind)?);
    stored.work.expect_changes(length as u64)?;
    for ((_, name), score) in result {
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
