//! Voronoi cells: each point of the world belongs to the group whose site is nearest.
//!
//! A cell is the world's rectangle clipped by the bisectors with other sites. A Delaunay
//! triangulation proposes the sites to clip by first. All other sites within reach are checked
//! afterwards, so the triangulation affects only speed, not the result.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Bounds, Extent, Geometry, Origin, Overlap, Position, World,
    earth_cells::{self, FlatMap},
    geometry::unit_vector,
    simple_polygon::polygons_intersect,
};

/// Edges shorter than this fraction of the world's longer side are rounding artefacts at vertices
/// where several cells meet.
const EDGE_EPSILON: f64 = 1e-12;

/// A group's position in the world.
#[derive(Debug, Clone, PartialEq)]
pub struct Site {
    /// The group's name.
    pub group: String,
    /// The group's position.
    pub at: Position,
}

/// One group's Voronoi cell.
#[derive(Debug, Clone, PartialEq)]
pub struct Cell {
    /// The group and its position.
    pub site: Site,
    /// The cell's corners, anticlockwise with x to the right and y up. Empty if another group has
    /// the same site and a lower name. On Earth they are approximate, like the neighbours.
    pub corners: Vec<Position>,
    /// The groups whose cells share an edge with this one, sorted by name.
    pub neighbours: Vec<String>,
}

/// Returns whether a cell has a point in common with a rectangle on a plane.
fn touches(corners: &[Position], bounds: &Bounds) -> bool {
    Bounds::around(corners.iter().copied()).is_some_and(|own| own.touches(bounds))
        && polygons_intersect(&bounds.corners(), corners)
}

/// All cells of a world, sorted by group name.
#[derive(Debug, Clone, PartialEq)]
pub struct Cells {
    world: World,
    cells: Vec<Cell>, // invariant: sorted by name, no name twice
}

impl Default for Cells {
    fn default() -> Self {
        Self { world: World::plane(1.0, 1.0), cells: Vec::new() }
    }
}

/// A corner of a cell under construction.
#[derive(Debug, Clone, Copy)]
struct Corner {
    at: Position,
    /// The site across the edge that starts here; `None` at the world's border.
    neighbour: Option<usize>,
}

impl Cells {
    /// Partitions the world among the sites. Sites outside the world are ignored; of several with
    /// the same name, the first counts.
    pub fn new(world: World, sites: impl IntoIterator<Item = Site>) -> Self {
        let is_in = |site: &Site| world.position(site.at.x, site.at.y).is_ok();
        let mut sites: Vec<_> = sites.into_iter().filter(is_in).collect();
        sites.sort_by(|a, b| a.group.cmp(&b.group));
        sites.dedup_by(|later, first| later.group == first.group);
        let positions: Vec<_> = sites.iter().map(|site| site.at).collect();
        let map = (world.geometry == Geometry::Earth).then(|| FlatMap::new(&positions));
        let projected = positions.into_iter().map(|at| map.map_or(at, |map| map.project(at)));
        let plane = map.map_or(world, FlatMap::world);
        let all_corners = voronoi_cells(plane, &projected.collect::<Vec<_>>());

        let least = EDGE_EPSILON * plane.width.max(plane.height);
        let mut borders = BTreeSet::new();
        for (own, corners) in all_corners.iter().enumerate() {
            let next = corners.iter().cycle().skip(1);
            for (corner, next) in corners.iter().zip(next) {
                let is_long = corner.at.distance_squared(next.at) > least * least;
                if let Some(neighbour) = corner.neighbour.filter(|_| is_long) {
                    // Insert both directions: rounding may make the edge too short in one of the
                    // two cells.
                    borders.extend([(own, neighbour), (neighbour, own)]);
                }
            }
        }
        let names: Vec<_> = sites.iter().map(|site| site.group.clone()).collect();
        let cells = sites.into_iter().zip(all_corners).enumerate();
        let cells = cells.map(|(own, (site, corners))| {
            let neighbour = borders.range((own, 0)..(own + 1, 0)).map(|(_, neighbour)| *neighbour);
            let neighbours =
                neighbour.filter_map(|neighbour| names.get(neighbour).cloned()).collect();
            let corners = corners.iter().map(|it| map.map_or(it.at, |map| map.unproject(it.at)));
            Cell { site, corners: corners.collect(), neighbours }
        });
        Self { world, cells: cells.collect() }
    }

    /// Returns the site nearest to a point, with ties broken by name; `None` if there are no sites.
    pub fn owner(&self, of: Position) -> Option<&Site> {
        let origin = Origin::new(self.world.geometry, of);
        let sites = self.cells.iter().map(|it| (origin.distance_squared(it.site.at), &it.site));
        sites.min_by(|(a, _), (b, _)| a.total_cmp(b)).map(|(_, site)| site)
    }

    /// Returns the site nearest to a point, if it is nearer than that of `group` by the margin: see
    /// [`Geometry::is_nearer_by_margin`].
    pub fn better_owner(&self, group: &str, of: Position, margin: f64) -> Option<&Site> {
        let (own, geometry) = (&self.get(group)?.site, self.world.geometry);
        self.owner(of).filter(|owner| geometry.is_nearer_by_margin(of, (owner.at, own.at), margin))
    }

    /// Returns the world that the cells divide.
    pub fn world(&self) -> World {
        self.world
    }

    /// Returns all cells.
    pub fn all(&self) -> &[Cell] {
        &self.cells
    }

    /// Returns the cell of a group.
    pub fn get(&self, group: &str) -> Option<&Cell> {
        let at = self.cells.binary_search_by(|cell| cell.site.group.as_str().cmp(group)).ok()?;
        self.cells.get(at)
    }

    /// Returns the squares that each group's cell may touch.
    pub fn extents(&self) -> BTreeMap<String, Extent> {
        let vector = |cell: &Cell| unit_vector(cell.site.at);
        let sites: Vec<_> = self.cells.iter().map(vector).collect();
        let extent = |cell: &Cell| match self.world.geometry {
            Geometry::Plane => {
                Extent::find(self.world, |it| Overlap::partial_if(touches(&cell.corners, it)))
            }
            Geometry::Earth => {
                let neighbours = cell.neighbours.iter().filter_map(|group| self.get(group));
                earth_cells::extent(vector(cell), neighbours.map(vector).collect(), &sites)
            }
        };
        self.cells.iter().map(|cell| (cell.site.group.clone(), extent(cell))).collect()
    }

    /// Returns the squares with a point to which none of the `others` is nearer than `site`.
    pub fn extent_among(world: World, site: Position, others: &[Position]) -> Extent {
        if world.geometry == Geometry::Earth {
            let others: Vec<_> = others.iter().copied().map(unit_vector).collect();
            return earth_cells::extent(unit_vector(site), Vec::new(), &others);
        }
        let mut cell = CellBuilder::new(world, 0, site);
        others.iter().for_each(|other| cell.cut(1, *other));
        let corners: Vec<_> = cell.corners.iter().map(|corner| corner.at).collect();
        Extent::find(world, |square| Overlap::partial_if(touches(&corners, square)))
    }
}

/// Returns the corners of each site's cell.
fn voronoi_cells(world: World, sites: &[Position]) -> Vec<Vec<Corner>> {
    let mut proposed = delaunay_neighbours(world, sites);
    // Sort by x, so that the sweep from each site can stop at its reach.
    let mut by_x: Vec<_> = sites.iter().copied().enumerate().collect();
    by_x.sort_by(|(_, a), (_, b)| a.x.total_cmp(&b.x));
    let mut cells = vec![Vec::new(); sites.len()];
    for (rank, (own, site)) in by_x.iter().enumerate() {
        let mut cell = CellBuilder::new(world, *own, *site);
        for other in proposed.get_mut(*own).map(std::mem::take).unwrap_or_default() {
            sites.get(other).into_iter().for_each(|position| cell.cut(other, *position));
        }
        let (before, after) = by_x.split_at(rank);
        for (other, position) in after.iter().skip(1) {
            if position.x - site.x > cell.reach {
                break;
            }
            cell.cut(*other, *position);
        }
        for (other, position) in before.iter().rev() {
            if site.x - position.x > cell.reach {
                break;
            }
            cell.cut(*other, *position);
        }
        if let Some(corners) = cells.get_mut(*own) {
            *corners = cell.corners;
        }
    }
    cells
}

/// Returns each site's likely neighbours.
fn delaunay_neighbours(world: World, sites: &[Position]) -> Vec<BTreeSet<usize>> {
    // Normalize, since the triangulation drops near-duplicate points depending on their magnitude.
    let side = world.width.max(world.height);
    let scaled = |site: &Position| delaunator::Point { x: site.x / side, y: site.y / side };
    let points: Vec<_> = sites.iter().map(scaled).collect();
    let mut proposed = vec![BTreeSet::new(); sites.len()];
    for triangle in delaunator::triangulate(&points).triangles.as_chunks::<3>().0 {
        for (one, other) in triangle.iter().zip(triangle.iter().cycle().skip(1)) {
            proposed.get_mut(*one).map(|of| of.insert(*other));
            proposed.get_mut(*other).map(|of| of.insert(*one));
        }
    }
    proposed
}

/// A cell under construction.
struct CellBuilder {
    index: usize,
    site: Position,
    corners: Vec<Corner>,
    /// Twice the distance to the farthest corner. Sites farther away cannot clip the cell.
    reach: f64,
}

impl CellBuilder {
    fn new(world: World, index: usize, site: Position) -> Self {
        let corners = world.bounds().corners().map(|at| Corner { at, neighbour: None }).to_vec();
        let mut outline = Self { index, site, corners, reach: 0.0 };
        outline.measure();
        outline
    }

    fn measure(&mut self) {
        let squares = self.corners.iter().map(|corner| corner.at.distance_squared(self.site));
        // The factor is slightly above 2 to allow for rounding.
        self.reach = 2.000_001 * squares.fold(0.0, f64::max).sqrt();
    }

    /// Clips off the part of the cell that is nearer to another site.
    fn cut(&mut self, index: usize, site: Position) {
        if site == self.site {
            // Of coincident sites, the first by name gets the whole cell.
            if index < self.index {
                self.corners.clear();
                self.reach = 0.0;
            }
            return;
        }
        // Both cells compute the same numbers with opposite signs, so they end at exactly the same
        // line.
        let (dx, dy) = (site.x - self.site.x, site.y - self.site.y);
        let middle = Position { x: (site.x + self.site.x) / 2.0, y: (site.y + self.site.y) / 2.0 };
        let across = |at: Position| (at.x - middle.x) * dx + (at.y - middle.y) * dy;
        if !self.corners.iter().any(|corner| across(corner.at) > 0.0) {
            return;
        }
        let next = self.corners.iter().cycle().skip(1);
        let mut left: Vec<Corner> = Vec::with_capacity(self.corners.len() + 1);
        for (corner, next) in self.corners.iter().zip(next) {
            let (a, b) = (across(corner.at), across(next.at));
            if a <= 0.0 {
                left.push(*corner);
            }
            if (a > 0.0) != (b > 0.0) {
                let part = a / (a - b);
                let along = |a: f64, b: f64| a + part * (b - a);
                let at =
                    Position { x: along(corner.at.x, next.at.x), y: along(corner.at.y, next.at.y) };
                // Leaving the half-plane starts an edge along the cut; entering it resumes the
                // current edge.
                let across = if a > 0.0 { corner.neighbour } else { Some(index) };
                left.push(Corner { at, neighbour: across });
            }
        }
        // Drop zero-length edges.
        let next: Vec<_> =
            left.iter().cycle().skip(1).take(left.len()).map(|next| next.at).collect();
        let mut next = next.into_iter();
        left.retain(|corner| next.next() != Some(corner.at));
        self.corners = if left.len() < 3 { Vec::new() } else { left };
        self.measure();
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;

    fn at(x: f64, y: f64) -> Position {
        Position { x, y }
    }

    fn named(positions: &[Position]) -> Vec<Site> {
        let site = |(n, at): (usize, &Position)| Site { group: format!("g{n:04}"), at: *at };
        positions.iter().enumerate().map(site).collect()
    }

    /// Shoelace formula, relative to the site: large coordinates would lose precision.
    fn cell_area(cell: &Cell) -> f64 {
        let corners: Vec<_> = cell.corners.iter().collect();
        let from = |corner: &Position| (corner.x - cell.site.at.x, corner.y - cell.site.at.y);
        let pairs = corners.iter().zip(corners.iter().cycle().skip(1));
        let doubled: f64 = pairs
            .map(|(a, b)| {
                let ((ax, ay), (bx, by)) = (from(a), from(b));
                ax * by - bx * ay
            })
            .sum();
        doubled / 2.0
    }

    /// Generates a world with a degenerate or otherwise difficult set of sites.
    fn random_sites(rng: &mut SmallRng) -> (&'static str, World, Vec<Position>) {
        let side = [1e-3, 1.0, 10.0, 1e3, 1e9][rng.random_range(0..5)];
        let world = World::plane(side, side * [1.0, 0.01, 7.0][rng.random_range(0..3)]);
        let World { width, height, .. } = world;
        let count = rng.random_range(1..40);
        let mut any = || at(rng.random_range(0.0..=width), rng.random_range(0.0..=height));
        let (one, other) = (any(), any());
        let scattered: Vec<_> = (0..count).map(|_| any()).collect();
        let root = (count as f64).sqrt().ceil() as usize;
        let inside = |Position { x, y }: Position| at(x.clamp(0.0, width), y.clamp(0.0, height));
        let (kind, sites): (_, Vec<_>) = match rng.random_range(0..8) {
            0 => ("scattered", scattered),
            1 => ("grid", {
                let step = |n: usize, side: f64| (n as f64 + 0.5) * side / root as f64;
                let cell = |n| at(step(n % root, width), step(n / root, height));
                (0..root * root).map(cell).collect()
            }),
            2 => ("line", {
                let part = |n| n as f64 / count as f64;
                let along = |n| {
                    at(one.x + part(n) * (other.x - one.x), one.y + part(n) * (other.y - one.y))
                };
                (0..count).map(along).collect()
            }),
            3 => ("row", scattered.iter().map(|site| at(site.x, one.y)).collect()),
            4 => ("column", scattered.iter().map(|site| at(one.x, site.y)).collect()),
            5 => ("coincident", vec![one; count]),
            6 => ("almost coincident", {
                let mut by = || rng.random_range(-3..=3) as f64 * 1e-12;
                (0..count).map(|_| inside(at(one.x + by(), one.y + by()))).collect()
            }),
            _ => ("pairs and circles", {
                let turn = |n: usize| std::f64::consts::TAU * n as f64 / count as f64;
                let r = width.min(height) / 3.0;
                let on = |n| at(width / 2.0 + r * turn(n).cos(), height / 2.0 + r * turn(n).sin());
                let twice = scattered.iter().take(5).copied();
                (0..count).map(on).chain(twice.clone()).chain(twice).collect()
            }),
        };
        (kind, world, sites)
    }

    #[test]
    fn cells_partition_world_for_any_sites() {
        for seed in 0..10_000 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let (kind, world, positions) = random_sites(&mut rng);
            let sites = named(&positions);
            let cells = Cells::new(world, sites.clone());
            let context = || format!("seed {seed}: {} sites, {kind}, {world:?}", positions.len());

            let whole = world.width * world.height;
            let sum: f64 = cells.all().iter().map(cell_area).sum();
            assert!((sum - whole).abs() <= 1e-9 * whole, "{}: {sum} of {whole}", context());
            for cell in cells.all() {
                for neighbour in &cell.neighbours {
                    let back = &cells.get(neighbour).unwrap().neighbours;
                    assert!(back.contains(&cell.site.group), "{}: one-sided", context());
                }
            }

            let mut shuffled = sites;
            shuffled.reverse();
            assert_eq!(Cells::new(world, shuffled), cells, "{}: the order matters", context());

            let side = world.width.max(world.height);
            for _ in 0..5 {
                let (x, y) =
                    (rng.random::<f64>() * world.width, rng.random::<f64>() * world.height);
                let owner = cells.owner(at(x, y)).unwrap();
                let by = 7e-10 * side;
                let near = Bounds { min: at(x - by, y - by), max: at(x + by, y + by) };
                // The owner may coincide with another site, whose cell is empty.
                let is_its =
                    cells.all().iter().filter(|cell| touches(&cell.corners, &near)).any(|cell| {
                        let apart = cell.site.at.distance_squared(owner.at).sqrt();
                        apart <= 1e-9 * side
                    });
                assert!(is_its, "{}: ({x}, {y}) is not in the cell of its owner", context());
            }
        }
    }

    #[test]
    fn thousand_cells_match_brute_force() {
        let mut rng = SmallRng::seed_from_u64(7);
        let mut any = || at(rng.random_range(0.0..=10.0), rng.random_range(0.0..=10.0));
        let positions: Vec<_> = (0..1_000).map(|_| any()).collect();
        let world = World::plane(10.0, 10.0);
        let cells = Cells::new(world, named(&positions));
        for (own, cell) in cells.all().iter().enumerate().step_by(50) {
            let mut plain = CellBuilder::new(world, own, cell.site.at);
            let others = positions.iter().enumerate().filter(|(other, _)| *other != own);
            others.for_each(|(other, position)| plain.cut(other, *position));
            let neighbour: BTreeSet<_> =
                plain.corners.iter().map(|corner| corner.neighbour).collect();
            let neighbour: Vec<_> =
                neighbour.into_iter().flatten().map(|n| format!("g{n:04}")).collect();
            assert_eq!(cell.neighbours, neighbour);
        }
    }

    #[test]
    fn ties_break_by_name_and_outside_sites_are_ignored() {
        let world = World::plane(10.0, 10.0);
        let site = |group: &str, x, y| Site { group: group.into(), at: at(x, y) };
        let given = [
            site("b", 2.0, 5.0),
            site("a", 8.0, 5.0),
            site("c", 8.0, 5.0),
            site("nowhere", f64::NAN, 1.0),
            site("out", 11.0, 1.0),
        ];
        let cells = Cells::new(world, given);
        let owner = |x, y| cells.owner(at(x, y)).unwrap().group.as_str();
        assert_eq!((owner(4.9, 1.0), owner(5.0, 1.0), owner(8.0, 5.0)), ("b", "a", "a"));
        assert_eq!(cells.all().len(), 3);
        let [a, b, c] = ["a", "b", "c"].map(|name| cells.get(name).unwrap());
        assert_eq!((cell_area(a), cell_area(b), cell_area(c)), (50.0, 50.0, 0.0));
        assert_eq!((a.neighbours.as_slice(), c.neighbours.len()), (&["b".to_owned()][..], 0));
        let left = Bounds { min: at(1.0, 1.0), max: at(4.9, 9.0) };
        let touching = |max| {
            let touched =
                cells.all().iter().filter(|cell| touches(&cell.corners, &Bounds { max, ..left }));
            touched.map(|cell| cell.site.group.clone()).collect::<Vec<_>>()
        };
        assert_eq!((touching(at(4.9, 9.0)), touching(at(5.0, 9.0)).len()), (vec!["b".into()], 2));
        assert_eq!(Cells::new(world, []).owner(at(1.0, 1.0)), None);
    }
}
