//! 52-bit geohashes, as Redis stores them in sorted sets, and the cells that a search must visit, in Redis'
//! order. The arithmetic follows Redis step by step, because clients compare distances as text.

use std::f64::consts::PI;

pub(crate) const LONGITUDE_MAX: f64 = 180.0;
/// Where the Mercator projection ends.
pub(crate) const LATITUDE_MAX: f64 = 85.051_128_78;
/// Bits of each coordinate.
pub(crate) const STEPS_MAX: u32 = 26;
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
const MERCATOR_MAX_M: f64 = 20_037_726.37;
/// The bits of longitude in a cell, and those of latitude.
const ODD: u64 = 0xaaaa_aaaa_aaaa_aaaa;
const EVEN: u64 = 0x5555_5555_5555_5555;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Point {
    pub longitude: f64,
    pub latitude: f64,
}

impl Point {
    pub(crate) fn is_on_map(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }
}

fn radians(degrees: f64) -> f64 {
    degrees * (PI / 180.0)
}

fn degrees(radians: f64) -> f64 {
    radians / (PI / 180.0)
}

/// Moves bit `i` to position `2 * i`.
fn spread(value: u32) -> u64 {
    let mut wide = u64::from(value);
    for (shift, mask) in [
        (16, 0x0000_ffff_0000_ffff),
        (8, 0x00ff_00ff_00ff_00ff),
        (4, 0x0f0f_0f0f_0f0f_0f0f),
        (2, 0x3333_3333_3333_3333),
        (1, EVEN),
    ] {
        wide = (wide | wide << shift) & mask;
    }
    wide
}

/// Packs the even bits together. The inverse of `spread`.
fn gather(bits: u64) -> u32 {
    let mut wide = bits & EVEN;
    for (shift, mask) in [
        (1, 0x3333_3333_3333_3333),
        (2, 0x0f0f_0f0f_0f0f_0f0f),
        (4, 0x00ff_00ff_00ff_00ff),
        (8, 0x0000_ffff_0000_ffff),
        (16, 0x0000_0000_ffff_ffff),
    ] {
        wide = (wide | wide >> shift) & mask;
    }
    wide as u32
}

/// A geohash cell, with `steps` bits of precision per coordinate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cell {
    pub bits: u64,
    steps: u32,
}

struct Area {
    longitude: (f64, f64),
    latitude: (f64, f64),
}

impl Cell {
    /// The cell that contains a point, for a latitude range of plus or minus `latitude_max`.
    fn at(point: Point, steps: u32, latitude_max: f64) -> Cell {
        let part = |value: f64, max: f64| {
            let part = (value + max) / (max + max);
            (part * f64::from(1u32 << steps)) as u32
        };
        let latitude = spread(part(point.latitude, latitude_max));
        Cell { bits: latitude | spread(part(point.longitude, LONGITUDE_MAX)) << 1, steps }
    }

    fn area(self) -> Area {
        let scale = f64::from(1u32 << self.steps);
        let side = |index: u32, max: f64| {
            let edge = |index: f64| -max + (index / scale) * (max + max);
            (edge(f64::from(index)), edge(f64::from(index) + 1.0))
        };
        Area {
            latitude: side(gather(self.bits), LATITUDE_MAX),
            longitude: side(gather(self.bits >> 1), LONGITUDE_MAX),
        }
    }

    /// The cell offset by `east` columns and `north` rows, wrapping at the edges.
    fn beside(self, east: i32, north: i32) -> Cell {
        let unused = 64 - self.steps * 2;
        let step = |bits: u64, fill: u64, by: i32| match by {
            0 => bits,
            1.. => bits.wrapping_add(fill + 1),
            _ => (bits | fill).wrapping_sub(fill + 1),
        };
        let mut columns = self.bits & ODD;
        let mut rows = self.bits & EVEN;
        if east != 0 {
            columns = step(columns, EVEN >> unused, east) & (ODD >> unused);
        }
        if north != 0 {
            rows = step(rows, ODD >> unused, north) & (EVEN >> unused);
        }
        Cell { bits: columns | rows, steps: self.steps }
    }

    /// The half-open range of scores of points in this cell.
    pub(crate) fn scores(self) -> (f64, f64) {
        let shift = 2 * (STEPS_MAX - self.steps);
        ((self.bits << shift) as f64, ((self.bits + 1) << shift) as f64)
    }
}

/// Encodes a point, which must be within the valid range.
pub(crate) fn encode(point: Point) -> u64 {
    Cell::at(point, STEPS_MAX, LATITUDE_MAX).bits
}

/// Converts a score to an integer as C does on x86, so that any score set by ZADD decodes to a position.
pub(crate) fn bits_of(score: f64) -> u64 {
    const HALF: f64 = 9_223_372_036_854_775_808.0;
    let truncate = |value: f64| if value.abs() < HALF { value as i64 } else { i64::MIN } as u64;
    if score < HALF { truncate(score) } else { truncate(score - HALF) ^ 1 << 63 }
}

/// Decodes a score to the center of its cell.
pub(crate) fn decode(score: f64) -> Point {
    let area = Cell { bits: bits_of(score), steps: STEPS_MAX }.area();
    let middle = |(from, to): (f64, f64), max: f64| ((from + to) / 2.0).clamp(-max, max);
    Point { longitude: middle(area.longitude, LONGITUDE_MAX), latitude: middle(area.latitude, LATITUDE_MAX) }
}

/// The standard geohash string, whose latitude range extends to the poles.
pub(crate) fn text(point: Point) -> [u8; 11] {
    const ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
    let bits = Cell::at(point, STEPS_MAX, 90.0).bits;
    let mut text = [b'0'; 11];
    // 52 bits make 10 characters with 2 bits left over, so the last character is always `0`.
    for (place, letter) in text.iter_mut().take(10).enumerate() {
        *letter = ALPHABET[(bits >> (52 - (place + 1) * 5)) as usize & 0x1f];
    }
    text
}

fn latitude_distance_m(a: f64, b: f64) -> f64 {
    EARTH_RADIUS_M * (radians(b) - radians(a)).abs()
}

/// Great-circle distance in metres on a spherical Earth.
pub(crate) fn distance_m(a: Point, b: Point) -> f64 {
    let v = ((radians(b.longitude) - radians(a.longitude)) / 2.0).sin();
    if v == 0.0 {
        return latitude_distance_m(a.latitude, b.latitude);
    }
    let (from, to) = (radians(a.latitude), radians(b.latitude));
    let u = ((to - from) / 2.0).sin();
    let square = u * u + from.cos() * to.cos() * v * v;
    2.0 * EARTH_RADIUS_M * square.sqrt().asin()
}

/// The area of a search.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Shape {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Search {
    pub center: Point,
    pub shape: Shape,
    /// Metres in a unit of the shape.
    pub unit_m: f64,
}

impl Search {
    /// Distance from the center in metres, if the point is inside the shape.
    pub(crate) fn reach_m(&self, point: Point) -> Option<f64> {
        match self.shape {
            Shape::Circle { radius } => {
                let distance = distance_m(self.center, point);
                (distance <= radius * self.unit_m).then_some(distance)
            }
            Shape::Box { width, height } => {
                let (width_m, height_m) = (width * self.unit_m, height * self.unit_m);
                if latitude_distance_m(point.latitude, self.center.latitude) > height_m / 2.0 {
                    return None;
                }
                let beside = Point { longitude: self.center.longitude, latitude: point.latitude };
                if distance_m(point, beside) > width_m / 2.0 {
                    return None;
                }
                Some(distance_m(self.center, point))
            }
        }
    }

    fn bounds(&self) -> Bounds {
        let Point { longitude, latitude } = self.center;
        let (width, height) = match self.shape {
            Shape::Circle { radius } => (self.unit_m * radius, self.unit_m * radius),
            Shape::Box { width, height } => (self.unit_m * (width / 2.0), self.unit_m * (height / 2.0)),
        };
        let up = degrees(height / EARTH_RADIUS_M);
        let aside = |latitude: f64| degrees(width / EARTH_RADIUS_M / radians(latitude).cos());
        // Use the edge nearer to the pole, which is wider in degrees.
        let aside = if latitude < 0.0 { aside(latitude - up) } else { aside(latitude + up) };
        (longitude - aside, latitude - up, longitude + aside, latitude + up)
    }

    /// The cells that cover the shape, in the order Redis visits them.
    pub(crate) fn cells(&self) -> Vec<Cell> {
        let range = match self.shape {
            Shape::Circle { radius } => radius,
            Shape::Box { width, height } => {
                ((width / 2.0) * (width / 2.0) + (height / 2.0) * (height / 2.0)).sqrt()
            }
        };
        let bounds = self.bounds();
        with_neighbours(central_cell(self.center, range * self.unit_m, bounds), bounds)
    }
}

/// West, south, east and north, in degrees.
type Bounds = (f64, f64, f64, f64);

/// A polygon whose edges are straight lines in longitude and latitude. They never cross the 180th meridian.
pub(crate) struct Polygon {
    vertices: Vec<Point>,
    /// The mean of the vertices on the sphere. Distances are measured from here.
    center: Point,
}

impl Polygon {
    pub(crate) fn new(vertices: Vec<Point>) -> Polygon {
        let (x, y, z) = vertices.iter().fold((0.0, 0.0, 0.0), |(x, y, z): (f64, f64, f64), vertex| {
            let (longitude, latitude) = (radians(vertex.longitude), radians(vertex.latitude));
            (x + latitude.cos() * longitude.cos(), y + latitude.cos() * longitude.sin(), z + latitude.sin())
        });
        let center =
            Point { longitude: degrees(y.atan2(x)), latitude: degrees(z.atan2((x * x + y * y).sqrt())) };
        Polygon { vertices, center }
    }

    /// Distance from the center in metres, if an odd number of edges pass east of the point.
    pub(crate) fn reach_m(&self, point: Point) -> Option<f64> {
        let previous = self.vertices.last().into_iter().chain(&self.vertices);
        let passes_east = |(from, to): &(&Point, &Point)| {
            let (across, up) = (to.longitude - from.longitude, to.latitude - from.latitude);
            (from.latitude > point.latitude) != (to.latitude > point.latitude)
                && point.longitude < across * (point.latitude - from.latitude) / up + from.longitude
        };
        let crossings = self.vertices.iter().zip(previous).filter(passes_east).count();
        (crossings % 2 == 1).then(|| distance_m(self.center, point))
    }

    /// The cells that cover the polygon, in the order Valkey visits them.
    pub(crate) fn cells(&self) -> Vec<Cell> {
        let empty = (LONGITUDE_MAX, LATITUDE_MAX, -LONGITUDE_MAX, -LATITUDE_MAX);
        let bounds = self.vertices.iter().fold(empty, |(west, south, east, north): Bounds, at| {
            (west.min(at.longitude), south.min(at.latitude), east.max(at.longitude), north.max(at.latitude))
        });
        let (west, south, east, north) = bounds;
        let corners = [(west, south), (west, north), (east, south), (east, north)];
        let distances =
            corners.map(|(longitude, latitude)| distance_m(self.center, Point { longitude, latitude }));
        // The center of a very wide polygon can lie outside its bounds, and outside the map. The upper edges
        // of the map belong to no cell.
        let center = Point {
            longitude: self.center.longitude.min(east).max(west).min(LONGITUDE_MAX - 1e-9),
            latitude: self.center.latitude.min(north).max(south).min(LATITUDE_MAX - 1e-9),
        };
        let mut cell = central_cell(center, distances.into_iter().fold(0.0, f64::max), bounds);
        // Distances on the sphere underestimate the extent of such a polygon.
        let reaches =
            |(from, to): (f64, f64), low, high| from - (to - from) <= low && high <= to + (to - from);
        while cell.steps > 1
            && !(reaches(cell.area().longitude, west, east) && reaches(cell.area().latitude, south, north))
        {
            cell = Cell::at(center, cell.steps - 1, LATITUDE_MAX);
        }
        with_neighbours(cell, bounds)
    }
}

/// Estimates the highest precision at which a cell and its neighbours cover a circle.
fn steps_for(center: Point, mut range_m: f64) -> u32 {
    if range_m == 0.0 {
        return STEPS_MAX;
    }
    let mut steps = 1i32;
    while range_m < MERCATOR_MAX_M {
        range_m *= 2.0;
        steps += 1;
    }
    steps -= 2;
    // Cells are narrower towards the poles.
    let latitude = center.latitude.abs();
    steps -= i32::from(latitude > 66.0) + i32::from(latitude > 80.0);
    steps.clamp(1, STEPS_MAX as i32) as u32
}

fn central_cell(center: Point, range_m: f64, (west, south, east, north): Bounds) -> Cell {
    let steps = steps_for(center, range_m);
    let cell = Cell::at(center, steps, LATITUDE_MAX);
    let too_small = cell.beside(0, 1).area().latitude.1 < north
        || cell.beside(0, -1).area().latitude.0 > south
        || cell.beside(1, 0).area().longitude.1 < east
        || cell.beside(-1, 0).area().longitude.0 > west;
    if steps > 1 && too_small { Cell::at(center, steps - 1, LATITUDE_MAX) } else { cell }
}

/// The cell, followed by those of its neighbours that can overlap the bounds.
fn with_neighbours(cell: Cell, (west, south, east, north): Bounds) -> Vec<Cell> {
    let area = cell.area();
    let is_useless = |east_by: i32, north_by: i32| {
        north_by < 0 && area.latitude.0 < south
            || north_by > 0 && area.latitude.1 > north
            || east_by < 0 && area.longitude.0 < west
            || east_by > 0 && area.longitude.1 > east
    };
    let around = [(0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];
    let mut cells = vec![cell];
    let mut last = None;
    for (east_by, north_by) in around {
        if cell.steps >= 2 && is_useless(east_by, north_by) {
            continue;
        }
        let next = cell.beside(east_by, north_by);
        // At low precision, several neighbours can be the same cell.
        if last != Some(next) {
            cells.push(next);
            last = Some(next);
        }
    }
    cells
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;

    const PALERMO: Point = Point { longitude: 13.361_389, latitude: 38.115_556 };
    const CATANIA: Point = Point { longitude: 15.087_269, latitude: 37.502_669 };

    #[test]
    fn known_positions_match_redis() {
        assert_eq!(encode(PALERMO), 3_479_099_956_230_698);
        assert_eq!(encode(CATANIA), 3_479_447_370_796_909);
        let (a, b) = (decode(3_479_099_956_230_698.0), decode(3_479_447_370_796_909.0));
        assert_eq!(format!("{:.4}", distance_m(a, b)), "166274.1516");
        assert_eq!(&text(a), b"sqc8b49rny0");
        assert_eq!(&text(b), b"sqdtr74hyu0");
    }

    /// Every point inside the shape must lie in a visited cell.
    #[test]
    fn cells_cover_the_shape() {
        let mut rng = Rng::with_seed(3);
        for _ in 0..400 {
            let mut anywhere = |spread: f64, center: Point| Point {
                longitude: (center.longitude + (rng.f64() - 0.5) * spread).clamp(-170.0, 170.0),
                latitude: (center.latitude + (rng.f64() - 0.5) * spread / 2.0).clamp(-70.0, 70.0),
            };
            let center = anywhere(300.0, Point { longitude: 0.0, latitude: 0.0 });
            let points: Vec<Point> = (0..60).map(|at| anywhere(f64::from(at) / 10.0, center)).collect();
            let size = 10f64.powf(rng.f64() * 5.0);
            let shape = match rng.bool() {
                true => Shape::Circle { radius: size },
                false => Shape::Box { width: size, height: size * 2.0 },
            };
            let search = Search { center, shape, unit_m: 1.0 };
            let cells = search.cells();
            for point in points {
                let score = encode(point) as f64;
                if search.reach_m(decode(score)).is_some() {
                    let held = cells.iter().any(|cell| (cell.scores().0..cell.scores().1).contains(&score));
                    assert!(held, "{search:?} misses {point:?}");
                }
            }
        }
    }

    #[test]
    fn cells_cover_polygons_of_any_size_once() {
        let mut rng = Rng::with_seed(4);
        for _ in 0..2000 {
            let size = rng.f64();
            let mut point = || Point {
                longitude: (rng.f64() - 0.5) * 360.0 * size,
                latitude: (rng.f64() - 0.5) * 170.0 * size,
            };
            let polygon = Polygon::new((0..4).map(|_| point()).collect());
            let cells = polygon.cells();
            for score in (0..20).map(|_| encode(point()) as f64) {
                let holders = cells.iter().filter(|cell| (cell.scores().0..cell.scores().1).contains(&score));
                assert!(polygon.reach_m(decode(score)).is_none() || holders.count() == 1);
            }
        }
    }

    #[test]
    fn any_score_decodes_to_a_valid_position() {
        for score in [f64::INFINITY, f64::NEG_INFINITY, -1.0, 1e300, 1.5, 9.3e18] {
            assert!(decode(score).is_on_map(), "{score}");
        }
    }
}
