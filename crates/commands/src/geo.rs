//! The geo commands. A place is a member of a sorted set, whose score is the geohash of its [point]. [`search`] finds those in an [area].

use resp::reply::Sink;
use state::collection::Kind::SortedSet;

use self::{point::Point, search::Search};
use crate::{
    arguments::{Args, choice, is},
    error::{Abort, Done, Error},
    sorted_sets::{self, Add},
    transaction::Transaction,
};

mod area;
mod point;
pub(crate) mod search;

/// A command that reads places.
pub enum Op<'a> {
    /// Two members, and the metres of the reply's unit.
    Distance([&'a [u8]; 2], f64),
    Hashes(Args<'a>),
    Positions(Args<'a>),
    /// The key that is searched. Invalid options are reported after a wrong type, as in Redis.
    Search(&'a [u8], Result<Box<Search<'a>>, Error>),
}

/// `GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]`
pub(crate) fn add(args: Args<'_>) -> Result<sorted_sets::Op<'_>, Error> {
    const OPTIONS: [&str; 3] = ["NX", "XX", "CH"];
    let count = args[2..].iter().take_while(|arg| OPTIONS.iter().any(|name| is(arg, name))).count();
    let (options, places) = args[2..].split_at(count);
    let [if_absent, if_present, counts_changes] = OPTIONS.map(|name| options.iter().any(|option| is(option, name)));
    let ((places @ [_, ..], []), false) = (places.as_chunks::<3>(), if_absent && if_present) else {
        return Err(Error::SYNTAX);
    };
    let pairs =
        places.iter().map(|place| Ok((Point::parse(place)?.score(), place[2]))).collect::<Result<_, Error>>()?;
    Ok(sorted_sets::Op::Add(Add { if_absent, if_present, counts_changes, ..Add::default() }, pairs))
}

/// `GEODIST key member member [M | KM | FT | MI]`
pub(crate) fn distance(args: Args<'_>) -> Result<Op<'_>, Error> {
    let unit_m = match args[4..] {
        [] => 1.0,
        [name] => unit_m(name)?,
        _ => return Err(Error::SYNTAX),
    };
    Ok(Op::Distance([args[2], args[3]], unit_m))
}

/// The metres of a unit.
fn unit_m(name: &[u8]) -> Result<f64, Error> {
    choice(name, [("M", 1.0), ("KM", 1_000.0), ("FT", 0.3048), ("MI", 1_609.34)])
        .ok_or(Error::text("unsupported unit provided. please use M, KM, FT, MI"))
}

fn write_distance(distance: f64, reply: &mut dyn Sink) {
    reply.bytes(format!("{distance:.4}").as_bytes());
}

impl Op<'_> {
    pub(crate) fn run(&self, args: Args<'_>, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let set = tx.open(&tx.key(if let Self::Search(key, _) = self { key } else { args[1] })?, SortedSet)?;
        let point = |name| Ok::<_, Abort>(set.score(name)?.map(Point::of_score));
        match self {
            Self::Distance([one, other], unit_m) => match point(one)?.zip(point(other)?) {
                Some((one, other)) => write_distance(one.distance_m(other) / unit_m, reply),
                None => reply.null(),
            },
            Self::Hashes(names) | Self::Positions(names) => {
                reply.array(names.len());
                for name in *names {
                    match (self, point(name)?) {
                        (Self::Hashes(_), found) => reply.optional(found.map(Point::text).as_ref().map(|it| &it[..])),
                        (_, Some(found)) => found.write(reply),
                        (_, None) => reply.null_array(),
                    }
                    tx.check_reply(reply)?;
                }
            }
            Self::Search(_, search) => search.as_ref().map_err(Clone::clone)?.run(&set, tx, reply)?,
        }
        Ok(())
    }
}
