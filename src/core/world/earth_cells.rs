//! Cells on Earth. Their corners come from a flat map and are approximate. Their extents come from
//! the sphere, and contain every position that is nearest to the site.

use super::{
    Bounds, Extent, Overlap, Position, World,
    geometry::{cos_latitude, unit_vector},
};

/// The number of nearest sites that limit an extent, beside the cell's neighbours on the map.
const NEAREST_SITES: usize = 8;
/// A square on a cell's border is divided until its radius is this fraction of its distance from
/// the site.
const PRECISION: f64 = 1.0 / 8.0;
/// The margin for rounding, in radii of the Earth. Sites that are closer than this coincide.
const ROUNDING: f64 = 1e-7;

/// A point or direction in space, in radii of the Earth.
pub(super) type Vector = [f64; 3];

/// An equirectangular projection that keeps distances near the sites in proportion.
#[derive(Debug, Clone, Copy)]
pub(super) struct FlatMap {
    /// Whether longitudes run from 0 to 360, because the sites lie around the antimeridian.
    is_shifted: bool,
    scale: f64,
}

impl FlatMap {
    pub fn new(sites: &[Position]) -> Self {
        let latitude = sites.iter().map(|it| it.y.abs()).sum::<f64>() / sites.len().max(1) as f64;
        let is_shifted = sites.iter().all(|it| it.x.abs() > 90.0)
            && sites.iter().any(|it| it.x < 0.0)
            && sites.iter().any(|it| it.x > 0.0);
        Self { is_shifted, scale: cos_latitude(latitude).max(0.01) }
    }

    fn west(self) -> f64 {
        if self.is_shifted { 0.0 } else { -180.0 }
    }

    /// Returns the plane that the map fills.
    pub fn world(self) -> World {
        let min = Position { x: self.west() * self.scale, y: -90.0 };
        World { min, ..World::plane(360.0 * self.scale, 180.0) }
    }

    pub fn project(self, Position { x, y }: Position) -> Position {
        Position { x: if x < self.west() { x + 360.0 } else { x } * self.scale, y }
    }

    pub fn unproject(self, Position { x, y }: Position) -> Position {
        Position { x: (x / self.scale).clamp(self.west(), self.west() + 360.0), y }
    }
}

fn dot([ax, ay, az]: Vector, [bx, by, bz]: Vector) -> f64 {
    ax * bx + ay * by + az * bz
}

fn difference([ax, ay, az]: Vector, [bx, by, bz]: Vector) -> Vector {
    [ax - bx, ay - by, az - bz]
}

fn chord(a: Vector, b: Vector) -> f64 {
    dot(difference(a, b), difference(a, b)).sqrt()
}

/// Returns the squares that the cell of `site` may touch. Leaving out other sites only adds squares.
pub(super) fn extent(site: Vector, neighbours: Vec<Vector>, sites: &[Vector]) -> Extent {
    let mut nearest: Vec<_> = sites.iter().map(|other| (chord(site, *other), *other)).collect();
    if nearest.len() > NEAREST_SITES + 1 {
        nearest.select_nth_unstable_by(NEAREST_SITES, |a, b| a.0.total_cmp(&b.0));
        nearest.truncate(NEAREST_SITES + 1);
    }
    let others = nearest.into_iter().map(|(_, other)| other).chain(neighbours);
    // The bisector of two sites is a plane through the Earth's centre. Its normal points at `site`.
    let normals = others.filter_map(|other| {
        let length = chord(site, other);
        (length > ROUNDING).then(|| difference(site, other).map(|it| it / length))
    });
    let normals: Vec<_> = normals.collect();
    Extent::find(World::EARTH, |square| {
        let (centre, radius) = bounding_ball(square);
        let depth = normals.iter().map(|it| dot(*it, centre)).fold(f64::INFINITY, f64::min);
        if depth < -radius - ROUNDING {
            Overlap::None
        } else if depth > radius || radius < PRECISION * chord(site, centre) {
            Overlap::Whole
        } else {
            Overlap::Partial
        }
    })
}

/// Returns the centre and the radius of a ball that contains a rectangle on Earth.
fn bounding_ball(Bounds { min, max }: &Bounds) -> (Vector, f64) {
    let centre = Position { x: (min.x + max.x) / 2.0, y: (min.y + max.y) / 2.0 };
    let widest = cos_latitude(0f64.clamp(min.y, max.y));
    let radius = ((max.x - min.x) * widest).hypot(max.y - min.y) / 2.0;
    (unit_vector(centre), radius.to_radians())
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::world::{Cells, Site, geometry::tests::on_earth};

    fn cells(sites: impl IntoIterator<Item = Position>) -> Cells {
        let named =
            sites.into_iter().zip(0..).map(|(at, n)| Site { group: format!("g{n:02}"), at });
        Cells::new(World::EARTH, named)
    }

    fn near(rng: &mut SmallRng, at: Position, degrees: f64) -> Position {
        let mut by = || rng.random_range(-degrees..degrees);
        let x = (at.x + by() + 180.0).rem_euclid(360.0) - 180.0;
        Position { x, y: (at.y + by()).clamp(-90.0, 90.0) }
    }

    fn touches(extent: &Extent, at: Position) -> bool {
        extent.touches(World::EARTH, &[Bounds { min: at, max: at }])
    }

    #[test]
    fn extent_of_the_owner_contains_every_position() {
        for seed in 0..100 {
            let rng = &mut SmallRng::seed_from_u64(seed);
            let (centre, spread) = (on_earth(rng), [1e-6, 0.1, 5.0, 180.0][seed as usize % 4]);
            let cells = cells((0..=seed % 13).map(|_| near(rng, centre, spread)));
            let extents = cells.extents();
            for _ in 0..100 {
                for at in [on_earth(rng), near(rng, centre, 2.0 * spread)] {
                    let owner = &cells.owner(at).unwrap().group;
                    assert!(touches(&extents[owner], at), "NOMAD_SEED={seed}: {at:?}");
                }
            }
        }
    }

    #[test]
    fn extents_in_one_city_hardly_overlap() {
        let (rng, city) = (&mut SmallRng::seed_from_u64(1), Position { x: 10.75, y: 59.91 });
        let offsets = [(-0.1, -0.05), (0.1, -0.05), (-0.1, 0.05), (0.1, 0.05)];
        let extents =
            cells(offsets.map(|(x, y)| Position { x: city.x + x, y: city.y + y })).extents();
        let points = (0..1_000).map(|_| near(rng, city, 0.15));
        let count: usize =
            points.map(|at| extents.values().filter(|it| touches(it, at)).count()).sum();
        assert!(count < 1_400, "{count}");
    }
}
