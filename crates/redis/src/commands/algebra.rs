//! Unions, intersections and differences of sets and sorted sets.

use std::collections::{BTreeMap, btree_map::Entry};

use state::collection::{Kind, Member, Score};

use super::{Args, Call, is, members::Shape, sorted_sets::number};
use crate::{collection::Collection, errors::Error, integer, views::Abort};

/// The bytes that a member of a result takes beside its name, rounded up.
const MEMBER_OVERHEAD_BYTES: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Intersection,
    Difference,
}

impl Operation {
    /// The operation that the second letter of a command's name stands for.
    fn of(args: Args<'_>) -> Self {
        match args[0][1].to_ascii_lowercase() {
            b'u' => Self::Union,
            b'i' => Self::Intersection,
            _ => Self::Difference,
        }
    }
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
pub(super) fn of_sets(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let inputs = open_sets(call, &args[1..])?;
    let result = combine(call, Operation::of(args), inputs, sum)?;
    let members = result.into_keys().map(|name| Ok(Member { name: name.into(), value: Vec::new().into() }));
    call.reply_members(Kind::Set, members, Shape::Set)
}

/// `SUNIONSTORE`, `SINTERSTORE` and `SDIFFSTORE`.
pub(super) fn store_sets(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let inputs = open_sets(call, &args[2..])?;
    let result = combine(call, Operation::of(args), inputs, sum)?;
    store(call, args[1], Kind::Set, result)
}

/// `ZUNIONSTORE` and `ZINTERSTORE`.
pub(super) fn store_sorted_sets(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let count = usize::try_from(integer::argument(args[2])?).ok().filter(|count| *count > 0).ok_or_else(|| {
        let name = String::from_utf8_lossy(args[0]).to_lowercase();
        Error::invalid(format!("at least 1 input key is needed for '{name}' command"))
    })?;
    let (keys, mut options) = args[3..].split_at_checked(count).ok_or(Error::SYNTAX)?;
    let (mut inputs, mut aggregate) = (Vec::with_capacity(count), sum as Aggregate);
    for key in keys {
        let collection = call.transaction.any_collection(&call.key(key)?, Kind::Set)?;
        if !matches!(collection.kind(), Kind::Set | Kind::SortedSet) {
            return Err(Error::WRONG_TYPE.into());
        }
        inputs.push(Input { collection, weight: 1.0 });
    }
    while let [option, rest @ ..] = options {
        options = match rest {
            _ if is(option, "WEIGHTS") && rest.len() >= count => {
                for (input, weight) in inputs.iter_mut().zip(rest) {
                    input.weight = number(weight).ok_or(Error::text("weight value is not a float"))?;
                }
                &rest[count..]
            }
            [name, rest @ ..] if is(option, "AGGREGATE") => {
                let named = [("SUM", sum as Aggregate), ("MIN", f64::min), ("MAX", f64::max)];
                aggregate = named.into_iter().find(|(known, _)| is(name, known)).ok_or(Error::SYNTAX)?.1;
                rest
            }
            _ => return Err(Error::SYNTAX.into()),
        };
    }
    let result = combine(call, Operation::of(args), inputs, aggregate)?;
    store(call, args[1], Kind::SortedSet, result)
}

fn open_sets<'a>(call: &mut Call<'a>, keys: Args<'_>) -> Result<Vec<Input<'a>>, Abort> {
    keys.iter().map(|key| Ok(Input { collection: call.open(key, Kind::Set)?.1, weight: 1.0 })).collect()
}

/// The members of the result, with their scores. An intersection reads only its smallest input as a whole, and a
/// difference only its first.
fn combine(
    call: &Call<'_>,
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
                Entry::Vacant(place) => {
                    bytes += MEMBER_OVERHEAD_BYTES + place.key().len();
                    place.insert(score);
                }
            }
            if bytes > call.reply_bytes_max() {
                return Err(Error::text(
                    "the result would be over 16 MiB: page through the inputs with SSCAN or ZSCAN",
                )
                .into());
            }
        }
    }
    Ok(result)
}

fn store(call: &mut Call<'_>, key: &[u8], kind: Kind, result: BTreeMap<Vec<u8>, f64>) -> Result<(), Abort> {
    let (key, length, mut stored) = (call.key(key)?, result.len(), call.transaction.new_collection(kind)?);
    stored.expect_changes(length as u64)?;
    for (name, score) in result {
        let score = Score::new(score).value();
        stored.set(&name, if kind == Kind::Set { &[] } else { &score })?;
    }
    call.transaction.replace(&key, stored, None)?;
    call.integer(length)
}

fn sum(one: f64, other: f64) -> f64 {
    zero_if_nan(one + other)
}

fn zero_if_nan(number: f64) -> f64 {
    if number.is_nan() { 0.0 } else { number }
}
