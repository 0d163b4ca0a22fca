//! A point on the earth, and its geohash as Redis stores it: 26 bits of each coordinate, interleaved.

use resp::reply::{Sink, Version};
use state::collection::Score;

use crate::{
    arguments::{Args, double},
    error::Error,
};

pub(super) const BITS: u32 = 26;
/// The largest longitude and latitude: the bounds of the Web Mercator projection.
pub(super) const LIMITS: [f64; 2] = [180.0, 85.051_128_78];
/// The radius of the sphere on which Redis measures.
pub(super) const EARTH_RADIUS_M: f64 = 6_372_797.560_856;

/// A longitude and a latitude, in degrees.
#[derive(Clone, Copy)]
pub(super) struct Point(pub(super) [f64; 2]);

impl Point {
    /// Parses the first two arguments.
    pub(super) fn parse(args: Args<'_>) -> Result<Self, Error> {
        let (longitude, latitude) = double(args[0]).zip(double(args[1])).ok_or(Error::NOT_A_FLOAT)?;
        if longitude.abs() > LIMITS[0] || latitude.abs() > LIMITS[1] {
            return Err(Error::invalid(format!("invalid longitude,latitude pair {longitude:.6},{latitude:.6}")));
        }
        Ok(Self([longitude, latitude]))
    }

    /// The middle of the smallest cell with this geohash.
    pub(super) fn of_score(score: Score) -> Self {
        let hash = score.number() as u64;
        Self([0, 1].map(|axis| {
            let (index, limit) =
                ((0..32).fold(0, |index, bit| index | (hash >> (2 * bit + 1 - axis) & 1) << bit), LIMITS[axis]);
            let edge = |index: u64| index as f64 / f64::from(1 << BITS) * (2.0 * limit) - limit;
            edge(index).midpoint(edge(index + 1)).clamp(-limit, limit)
        }))
    }

    pub(super) fn score(self) -> f64 {
        geohash(self.cell(BITS, LIMITS)) as f64
    }

    /// The column and the row of its cell, in a grid with so many bits for each. Both go on beyond the limits.
    pub(super) fn cell(self, bits: u32, limits: [f64; 2]) -> [i64; 2] {
        [0, 1].map(|axis| ((self.0[axis] + limits[axis]) / (2.0 * limits[axis]) * f64::from(1 << bits)).floor() as i64)
    }

    /// The standard geohash, whose latitudes reach the poles. Its last digit is beyond the stored precision.
    pub(super) fn text(self) -> [u8; 11] {
        let hash = geohash(self.cell(BITS, [180.0, 90.0])) >> 2 << 5;
        std::array::from_fn(|at| b"0123456789bcdefghjkmnpqrstuvwxyz"[(hash >> (50 - 5 * at) & 31) as usize])
    }

    /// The distance along a great circle, by the haversine formula.
    pub(super) fn distance_m(self, other: Self) -> f64 {
        let ([x1, y1], [x2, y2]) = (self.0.map(f64::to_radians), other.0.map(f64::to_radians));
        if x1 == x2 {
            return EARTH_RADIUS_M * (y2 - y1).abs();
        }
        let [across, along] = [x2 - x1, y2 - y1].map(|angle| (angle / 2.0).sin());
        2.0 * EARTH_RADIUS_M * (along * along + y1.cos() * y2.cos() * across * across).sqrt().min(1.0).asin()
    }

    /// Writes both coordinates with 17 decimal places.
    pub(super) fn write(self, reply: &mut dyn Sink) {
        reply.array(2);
        for degrees in self.0 {
            let text = format!("{degrees:.17}");
            match reply.version() {
                Version::Resp2 => reply.bytes(text.trim_end_matches('0').trim_end_matches('.').as_bytes()),
                Version::Resp3 => reply.double(text.parse().unwrap_or(degrees)),
            }
        }
    }
}

/// Interleaves the bits of a column and a row.
pub(super) fn geohash([column, row]: [i64; 2]) -> u64 {
    (0..=BITS).fold(0, |hash, bit| hash | ((column >> bit & 1) << 1 | row >> bit & 1) << (2 * bit)).cast_unsigned()
}
