//! The area of a search, and the ranges of scores that cover it.

use std::ops::Range;

use super::point::{BITS, EARTH_RADIUS_M, LIMITS, Point, geohash};

/// The offsets of a cell and its neighbours. An unsorted reply has this order in Redis, and clients' tests expect it.
const NEIGHBOURS: [[i64; 2]; 9] = [[0, 0], [0, 1], [0, -1], [1, 0], [-1, 0], [1, 1], [-1, 1], [1, -1], [-1, -1]];

/// An area around a centre. Lengths are in metres.
pub(super) enum Area {
    Circle {
        radius: f64,
    },
    /// Half of its width and of its height.
    Box([f64; 2]),
    /// Its edges are straight in longitude and latitude.
    Polygon(Vec<Point>),
}

impl Area {
    /// The point's distance from the centre, if it is inside.
    pub(super) fn distance_m(&self, centre: Point, point @ Point([x, y]): Point) -> Option<f64> {
        let (distance, corner) = (centre.distance_m(point), Point([centre.0[0], y]));
        let is_inside = match self {
            Self::Circle { radius } => distance <= *radius,
            Self::Box([across, along]) => corner.distance_m(point) <= *across && corner.distance_m(centre) <= *along,
            Self::Polygon(vertices) => {
                // A ray from an inner point crosses an odd number of edges.
                let crosses = |&(&Point([x1, y1]), &Point([x2, y2])): &(&Point, &Point)| {
                    (y1 > y) != (y2 > y) && x < (x2 - x1) * (y - y1) / (y2 - y1) + x1
                };
                vertices.iter().cycle().skip(1).zip(vertices).filter(crosses).count() % 2 == 1
            }
        };
        is_inside.then_some(distance)
    }

    /// The work of one [`Area::distance_m`], in bytes.
    pub(super) fn cost_bytes(&self) -> usize {
        if let Self::Polygon(vertices) = self { vertices.len() } else { 0 }
    }

    /// The geohashes of up to nine cells that together contain the area.
    pub(super) fn cover(&self, centre: Point) -> Vec<Range<u64>> {
        let (corners, radius) = self.bounds(centre);
        let is_near = |bits, corner: &Point| {
            (0..2).all(|axis| corner.cell(bits, LIMITS)[axis].abs_diff(centre.cell(bits, LIMITS)[axis]) <= 1)
        };
        let bits = (1..=finest_bits(radius, centre))
            .rfind(|bits| corners.iter().all(|corner| is_near(*bits, corner)))
            .unwrap_or(1);
        let ([middle, low, high], mut ranges) =
            ([centre, corners[0], corners[1]].map(|it| it.cell(bits, LIMITS)), Vec::new());
        for offset in NEIGHBOURS {
            let cell = [0, 1].map(|axis| middle[axis] + offset[axis]);
            let (hash, shift) = (geohash(cell.map(|index| index.rem_euclid(1 << bits))), 2 * (BITS - bits));
            let range = hash << shift..(hash + 1) << shift;
            if (0..2).all(|axis| (low[axis]..=high[axis]).contains(&cell[axis])) && !ranges.contains(&range) {
                ranges.push(range);
            }
        }
        // A coordinate that equals its upper limit has one more bit.
        let is_at_edge = low[0] < 0 || high.iter().any(|index| *index >= 1 << bits);
        ranges.extend(is_at_edge.then_some(1 << (2 * BITS)..4 << (2 * BITS)));
        ranges
    }

    /// The south-west and north-east corners of a box around the area, and the radius of a circle around it.
    fn bounds(&self, centre @ Point([x, y]): Point) -> ([Point; 2], f64) {
        let ([across, along], radius) = match self {
            Self::Circle { radius } => ([*radius; 2], *radius),
            Self::Box(halves) => (*halves, halves[0].hypot(halves[1])),
            Self::Polygon(vertices) => {
                let corner = |pick: fn(f64, f64) -> f64| {
                    Point([0, 1].map(|axis| vertices.iter().map(|it| it.0[axis]).fold(centre.0[axis], pick)))
                };
                let corners = [corner(f64::min), corner(f64::max)];
                return (corners, centre.distance_m(corners[0]).max(centre.distance_m(corners[1])));
            }
        };
        let height = (along / EARTH_RADIUS_M).to_degrees().min(180.0);
        // Meridians are closest on the side of the pole.
        let narrowing = (y.abs() + height).min(LIMITS[1]).to_radians().cos();
        let width = 2.0 * (across / EARTH_RADIUS_M / 2.0 / narrowing).min(1.0).asin().to_degrees();
        ([Point([x - width, y - height]), Point([x + width, y + height])], radius)
    }
}

/// The finest grid that is tried. Its cells are at least twice as wide as the radius at the equator, and wider near the poles.
fn finest_bits(radius: f64, Point([_, latitude]): Point) -> u32 {
    const HALF_EQUATOR_M: f64 = 20_037_726.37;
    let coarser = 1 + u8::from(latitude.abs() > 66.0) + u8::from(latitude.abs() > 80.0);
    ((HALF_EQUATOR_M / radius.abs()).log2().ceil() - f64::from(coarser)).clamp(1.0, BITS.into()) as u32
}

/// The point of the sphere above the mean of the vertices.
pub(super) fn centroid(vertices: &[Point]) -> Point {
    let in_space = vertices
        .iter()
        .map(|it| it.0.map(f64::to_radians))
        .map(|[x, y]| [y.cos() * x.cos(), y.cos() * x.sin(), y.sin()]);
    let [x, y, z] = in_space.fold([0.0; 3], |sum, vertex| [0, 1, 2].map(|axis| sum[axis] + vertex[axis]));
    Point([y.atan2(x), z.atan2(x.hypot(y))].map(f64::to_degrees))
}
