use super::*;

fn at(x: f64, y: f64) -> Position {
    Position { x, y }
}

fn polygon(corners: &[(f64, f64)]) -> Result<Area, AreaError> {
    Area::new(Shape::Polygon(corners.iter().map(|(x, y)| at(*x, *y)).collect()))
}

fn bounds(min: (f64, f64), max: (f64, f64)) -> Bounds {
    Bounds { min: at(min.0, min.1), max: at(max.0, max.1) }
}

#[test]
fn invalid_shape_is_rejected_with_reason() {
    let circle = |radius| Area::new(Shape::Circle(Circle { centre: at(1.0, 1.0), radius }));
    let text = |area: Result<Area, AreaError>| area.unwrap_err().to_string();
    assert!(text(circle(-1.0)).contains("radius -1"));
    assert!(text(circle(f64::NAN)).contains("radius NaN"));
    assert!(text(Area::new(Shape::Box(bounds((2.0, 0.0), (1.0, 5.0))))).contains("no inside"));
    let infinite = bounds((0.0, 0.0), (f64::INFINITY, 5.0));
    assert!(text(Area::new(Shape::Box(infinite))).contains("inf is not a valid coordinate"));
    assert!(text(polygon(&[(0.0, 0.0), (1.0, f64::NAN), (2.0, 2.0)])).contains("NaN"));
    assert!(text(polygon(&[(0.0, 0.0), (1.0, 1.0)])).contains("this one has 2"));
    let many: Vec<_> = (0..1_001).map(|n| (f64::from(n), f64::from(n * n))).collect();
    assert!(text(polygon(&many)).contains("this one has 1001"));
    assert!(polygon(&many[1..]).is_ok());
}

#[test]
fn self_intersecting_polygon_is_rejected() {
    let bow_tie = [(0.0, 0.0), (2.0, 2.0), (2.0, 0.0), (0.0, 2.0)];
    assert_eq!(polygon(&bow_tie), Err(AreaError::Crossed { one: 1, other: 3 }));
    for (name, corners) in [
        ("flat", vec![(0.0, 0.0), (1.0, 1.0), (2.0, 2.0)]),
        ("a spike", vec![(0.0, 0.0), (4.0, 0.0), (2.0, 0.0), (2.0, 3.0)]),
        ("a corner on a side", vec![(0.0, 0.0), (4.0, 0.0), (4.0, 4.0), (2.0, 0.0), (0.0, 4.0)]),
    ] {
        assert!(matches!(polygon(&corners), Err(AreaError::Crossed { .. })), "{name}");
    }
    let closed = [(0.0, 0.0), (4.0, 0.0), (4.0, 4.0), (0.0, 0.0)];
    assert_eq!(polygon(&closed), polygon(&closed[..3]));
}

#[test]
fn polygon_contains_border_but_not_notch() {
    let notched = [(0.0, 0.0), (4.0, 0.0), (4.0, 4.0), (2.0, 1.0), (0.0, 4.0)];
    let mut backwards = notched;
    backwards.reverse();
    for corners in [notched, backwards] {
        let area = polygon(&corners).unwrap();
        for inside in [(1.0, 1.0), (0.0, 0.0), (2.0, 0.0), (4.0, 2.0), (2.0, 1.0), (3.0, 2.5)] {
            assert!(area.contains(at(inside.0, inside.1)), "{inside:?}");
        }
        for outside in [(2.0, 1.1), (-0.1, 0.0), (5.0, 0.0), (2.0, 4.0), (2.0, -1.0)] {
            assert!(!area.contains(at(outside.0, outside.1)), "{outside:?}");
        }
        assert!(!area.touches(&bounds((1.9, 1.5), (2.1, 3.0))), "in the notch");
        assert!(area.touches(&bounds((1.9, 0.5), (2.1, 3.0))));
        assert!(area.touches(&bounds((-9.0, -9.0), (9.0, 9.0))), "around it");
        assert!(area.touches(&bounds((0.5, 0.5), (0.6, 0.6))), "within it");
    }
}

#[test]
fn circle_touches_shapes_within_radius() {
    let circle = Area::new(Shape::Circle(Circle { centre: at(0.0, 0.0), radius: 5.0 })).unwrap();
    assert!(circle.contains(at(3.0, 4.0)) && !circle.contains(at(3.1, 4.0)));
    assert!(circle.touches(&bounds((3.0, 4.0), (9.0, 9.0))));
    assert!(!circle.touches(&bounds((3.1, 4.1), (9.0, 9.0))), "only their bounds touch");
    let point = Area::new(Shape::Circle(Circle { centre: at(6.0, 0.0), radius: 0.0 })).unwrap();
    assert!(point.touches(&bounds((5.0, -9.0), (6.0, 9.0))) && point.contains(at(6.0, 0.0)));
}

#[test]
fn deserialized_area_is_validated() {
    let area = polygon(&[(0.0, 0.0), (4.0, 0.0), (4.0, 4.0)]).unwrap();
    let bytes = postcard::to_vec(&area).unwrap();
    assert_eq!(postcard::from_bytes::<Area>(&bytes), Ok(area));
    let wrong = Shape::Circle(Circle { centre: at(0.0, 0.0), radius: -1.0 });
    let bytes = postcard::to_vec(&wrong).unwrap();
    assert!(postcard::from_bytes::<Area>(&bytes).is_err());
}

#[test]
fn longitudes_of_a_box_wrap_around_the_earth() {
    let area = |west, east| {
        let (min, max) = (Position { x: west, y: -20.0 }, Position { x: east, y: 0.0 });
        Area::with_geometry(Geometry::Earth, Shape::Box(Bounds { min, max }))
    };
    for ((west, east), (wrapped_west, wrapped_east)) in [
        ((170.0, 190.0), (170.0, -170.0)),
        ((-190.0, -170.0), (170.0, -170.0)),
        ((370.0, 380.0), (10.0, 20.0)),
        ((-400.0, 100.0), (-180.0, 180.0)),
    ] {
        assert_eq!(area(west, east).unwrap(), area(wrapped_west, wrapped_east).unwrap());
    }
    assert!(area(0.0, f64::INFINITY).is_err() && area(f64::NAN, 0.0).is_err());
}
