//! `GEOSEARCH`, `GEOSEARCHSTORE`, and their older forms.

use std::ops::Range;

use resp::reply::Sink;
use state::collection::{Kind::SortedSet, Member, Score};

use super::{
    Op,
    area::{Area, centroid},
    point::Point,
    unit_m, write_distance,
};
use crate::{
    arguments::{Args, double, integer, is},
    collection::Collection,
    error::{Abort, Done, Error},
    options::Options,
    sorted_sets::{Order, spans::Span},
    transaction::Transaction,
};

/// The bytes that a place takes in a result beside its name.
const PLACE_BYTES: usize = 32;

/// The syntax of a search.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// `GEORADIUS key longitude latitude radius unit`, which may have `<STORE | STOREDIST> key`
    Radius { may_store: bool },
    /// The same with a member in place of the coordinates.
    RadiusByMember { may_store: bool },
    /// `GEOSEARCH key <FROMMEMBER member | FROMLONLAT longitude latitude> <BYRADIUS radius unit | BYBOX width height unit>`, or with
    /// `BYPOLYGON count longitude latitude ...` in place of both
    Search,
    /// `GEOSEARCHSTORE destination key ... [STOREDIST]`
    SearchAndStore,
}

/// A parsed search.
pub struct Search<'a> {
    centre: Centre<'a>,
    area: Area,
    unit_m: f64,
    output: Output<'a>,
}

#[derive(Clone, Copy)]
enum Centre<'a> {
    Point(Point),
    Member(&'a [u8]),
}

/// `[ASC | DESC] [COUNT count [ANY]] [WITHDIST] [WITHHASH] [WITHCOORD]`, and the options that store the result.
#[derive(Default)]
struct Output<'a> {
    order: Option<Order>,
    count: Option<usize>,
    /// Whether the first places that are found will do.
    takes_any: bool,
    with_distance: bool,
    with_hash: bool,
    with_point: bool,
    /// The key that gets the result, and its event.
    target: Option<(&'a [u8], &'static str)>,
    stores_distance: bool,
}

/// A member, and its distance in the search's unit.
type Place<'m> = (Member<'m>, f64);

pub(crate) fn search(args: Args<'_>, form: Form) -> Op<'_> {
    Op::Search(args[if form == Form::SearchAndStore { 2 } else { 1 }], Search::parse(args, form).map(Box::new))
}

/// The position of the key that `GEORADIUS` or `GEORADIUSBYMEMBER` stores at.
pub(crate) fn target_position(args: Args<'_>) -> Option<Range<usize>> {
    let (mut at, mut target) = (5, None);
    while at + 1 < args.len() {
        if is(args[at], "STORE") || is(args[at], "STOREDIST") {
            at += 1;
            target = Some(at..at + 1);
        }
        at += 1;
    }
    target
}

fn circle(args: Args<'_>) -> Result<(Area, f64), Error> {
    let radius = double(args[0]).ok_or(Error::text("need numeric radius"))?;
    if radius < 0.0 {
        return Err(Error::text("radius cannot be negative"));
    }
    unit_m(args[1]).map(|unit_m| (Area::Circle { radius: radius * unit_m }, unit_m))
}

fn rectangle(args: Args<'_>) -> Result<(Area, f64), Error> {
    let sides = [
        double(args[0]).ok_or(Error::text("need numeric width"))?,
        double(args[1]).ok_or(Error::text("need numeric height"))?,
    ];
    if sides.iter().any(|side| *side < 0.0) {
        return Err(Error::text("height or width cannot be negative"));
    }
    unit_m(args[2]).map(|unit_m| (Area::Box(sides.map(|side| side * unit_m / 2.0)), unit_m))
}

fn polygon(options: &mut Options<'_>) -> Result<Vec<Point>, Error> {
    let count = integer(options.value()?).map_err(|_| Error::text("invalid number of vertices"))?;
    if !(3..=options.rest.len() as i64 / 2).contains(&count) {
        return Err(Error::text("GEOSEARCH BYPOLYGON must have at least 3 vertices"));
    }
    options.values(2 * count as usize)?.chunks(2).map(Point::parse).collect()
}

impl<'a> Search<'a> {
    fn parse(args: Args<'a>, form: Form) -> Result<Self, Error> {
        let (mut options, mut output) = (Options::new(&args[2..]), Output::default());
        let mut centre = match form {
            Form::Radius { .. } => Some(Centre::Point(Point::parse(options.values(2)?)?)),
            Form::RadiusByMember { .. } => Some(Centre::Member(options.value()?)),
            Form::Search => None,
            Form::SearchAndStore => {
                output.target = Some((args[1], "geosearchstore"));
                options.value().map(|_| None)?
            }
        };
        let mut area = centre.map(|_| circle(options.values(2)?)).transpose()?;
        while options.advance() {
            match options.name() {
                b"FROMMEMBER" if centre.is_none() => centre = Some(Centre::Member(options.value()?)),
                b"FROMLONLAT" if centre.is_none() => centre = Some(Centre::Point(Point::parse(options.values(2)?)?)),
                b"BYRADIUS" if area.is_none() => area = Some(circle(options.values(2)?)?),
                b"BYBOX" if area.is_none() => area = Some(rectangle(options.values(3)?)?),
                b"BYPOLYGON" if area.is_none() && centre.is_none() => {
                    let vertices = polygon(&mut options)?;
                    (centre, area) = (Some(Centre::Point(centroid(&vertices))), Some((Area::Polygon(vertices), 1.0)));
                }
                _ => output.take(&mut options, form)?,
            }
        }
        if output.target.is_some() && output.details() > 0 {
            let store = if form == Form::SearchAndStore { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            return Err(Error::invalid(format!(
                "{store} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )));
        }
        let missing =
            |names| Error::invalid(format!("exactly one of {names} can be specified for {}", args[0].escape_ascii()));
        let centre = centre.ok_or_else(|| missing("FROMMEMBER or FROMLONLAT"))?;
        let (area, unit_m) = area.ok_or_else(|| missing("BYRADIUS, BYBOX and BYPOLYGON"))?;
        match (output.count, output.takes_any) {
            (None, true) => return Err(Error::text("the ANY argument requires COUNT argument")),
            (Some(_), false) => _ = output.order.get_or_insert(Order::Ascending),
            (None, false) | (Some(_), true) => {}
        }
        Ok(Self { centre, area, unit_m, output })
    }

    pub(super) fn run(&self, set: &Collection<'_>, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let places = if set.is_empty() { Vec::new() } else { self.find(set, tx)? };
        let Some((target, event)) = self.output.target else { return self.output.write(&places, tx, reply) };
        let mut stored = tx.new_collection(SortedSet)?;
        for (member, distance) in &places {
            stored.set(
                &member.name,
                &if self.output.stores_distance { Score::new(*distance) } else { member.score() }.value(),
            )?;
        }
        tx.replace(&tx.key(target)?, stored, None, event).map(|()| reply.count(places.len()))
    }

    fn find<'s>(&self, set: &'s Collection<'_>, tx: &Transaction<'_>) -> Result<Vec<Place<'s>>, Abort> {
        let absent = |name| Error::invalid(format!("member {:.128} does not exist", String::from_utf8_lossy(name)));
        let centre = match self.centre {
            Centre::Point(point) => point,
            Centre::Member(name) => Point::of_score(set.score(name)?.ok_or_else(|| absent(name))?),
        };
        let (mut places, mut bytes, count) = (Vec::new(), 0, self.output.count.unwrap_or(usize::MAX));
        'cells: for Range { start, end } in self.area.cover(centre) {
            for member in
                set.span(&Span::Scores(Score::new(start as f64), Score::new((end as f64).next_down())), false)?
            {
                let member = set.work.items(0, self.area.cost_bytes()).and(member)?;
                let Some(distance_m) = self.area.distance_m(centre, Point::of_score(member.score())) else { continue };
                bytes += PLACE_BYTES + member.name.len();
                places.push((member, distance_m / self.unit_m));
                if self.output.takes_any && places.len() == count {
                    break 'cells;
                }
                // The nearest few of a million take no more memory than those.
                if places.len() / 2 >= count {
                    bytes = self.output.select(&mut places, tx);
                }
                if bytes > tx.reply_bytes_max() {
                    return Err(
                        Error::too_large("the result would be over 16 MiB: use COUNT, or a smaller area").into()
                    );
                }
            }
        }
        self.output.select(&mut places, tx);
        Ok(places)
    }
}

impl<'a> Output<'a> {
    fn take(&mut self, options: &mut Options<'a>, form: Form) -> Result<(), Error> {
        match (options.name(), form) {
            (b"ASC", _) => self.order = Some(Order::Ascending),
            (b"DESC", _) => self.order = Some(Order::Descending),
            (b"ANY", _) => self.takes_any = true,
            (b"WITHDIST", _) => self.with_distance = true,
            (b"WITHHASH", _) => self.with_hash = true,
            (b"WITHCOORD", _) => self.with_point = true,
            (b"COUNT", _) => match integer(options.value()?)? {
                count @ 1.. => self.count = Some(count as usize),
                _ => return Err(Error::text("COUNT must be > 0")),
            },
            (b"STOREDIST", Form::SearchAndStore) => self.stores_distance = true,
            (b"STORE" | b"STOREDIST", Form::Radius { may_store: true } | Form::RadiusByMember { may_store: true }) => {
                (self.stores_distance, self.target) =
                    (options.name() == b"STOREDIST", Some((options.value()?, "georadiusstore")));
            }
            _ => return Err(Error::SYNTAX),
        }
        Ok(())
    }

    fn details(&self) -> usize {
        [self.with_distance, self.with_hash, self.with_point].into_iter().map(usize::from).sum()
    }

    /// Orders the places, and keeps those within the count. Returns their bytes.
    fn select(&self, places: &mut Vec<Place<'_>>, tx: &Transaction<'_>) -> usize {
        if let Some(order) = self.order {
            places.sort_by_key(|(_, distance)| {
                tx.context.work.tick();
                Score::new(if order == Order::Ascending { *distance } else { -distance })
            });
        }
        places.truncate(self.count.unwrap_or(usize::MAX));
        places.iter().map(|(member, _)| PLACE_BYTES + member.name.len()).sum()
    }

    fn write(&self, places: &[Place<'_>], tx: &Transaction<'_>, reply: &mut dyn Sink) -> Done {
        reply.array(places.len());
        for (member, distance) in places {
            if self.details() > 0 {
                reply.array(1 + self.details());
            }
            reply.bytes(&member.name);
            if self.with_distance {
                write_distance(*distance, reply);
            }
            if self.with_hash {
                reply.integer(member.score().number() as i64);
            }
            if self.with_point {
                Point::of_score(member.score()).write(reply);
            }
            tx.context.work.item(0)?;
            tx.check_reply(reply)?;
        }
        Ok(())
    }
}
