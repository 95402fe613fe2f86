//! Plots the idle traffic against the size of the network.

use crate::Rates;

const LEFT: f64 = 70.0;
const RIGHT: f64 = 500.0;
const TOP: f64 = 40.0;
const BOTTOM: f64 = 300.0;
const GRID_STEP: usize = 500;
/// For the total, and for the largest categories.
const COLOURS: [&str; 5] = ["#000000", "#0072b2", "#d55e00", "#009e73", "#cc79a7"];

/// Returns an SVG document. `rates` has two or more sizes, in ascending order.
pub fn svg(rates: &[Rates]) -> String {
    let (first, last) = (&rates[0], &rates[rates.len() - 1]);
    let highest =
        rates.iter().map(|it| it.total as usize + 1).max().unwrap().next_multiple_of(GRID_STEP);
    let doublings = |it: &Rates| (it.nodes as f64 / first.nodes as f64).log2();
    let x = |it: &Rates| LEFT + (RIGHT - LEFT) * doublings(it) / doublings(last);
    let y = |rate: f64| BOTTOM - (BOTTOM - TOP) * rate / highest as f64;
    let text = |x: f64, y: f64, style: &str, text: &str| {
        format!(r#"<text x="{x:.0}" y="{y:.0}" {style}>{text}</text>"#)
    };
    let mut lines = vec![
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="640" height="350" font-family="sans-serif" font-size="13">"#.to_owned(),
        r#"<rect width="640" height="350" fill="white"/>"#.to_owned(),
        text(LEFT, 22.0, r#"font-weight="bold""#, "Idle bytes a second per node, in groups of 25"),
        text((LEFT + RIGHT) / 2.0, BOTTOM + 40.0, r#"text-anchor="middle""#, "nodes"),
    ];
    for rate in (0..=highest).step_by(GRID_STEP) {
        let y = y(rate as f64);
        lines.push(format!(r##"<path d="M{LEFT} {y:.0}H{RIGHT}" stroke="#dddddd"/>"##));
        lines.push(text(LEFT - 8.0, y + 4.0, r#"text-anchor="end""#, &rate.to_string()));
    }
    lines.extend(
        rates
            .iter()
            .map(|it| text(x(it), BOTTOM + 20.0, r#"text-anchor="middle""#, &it.nodes.to_string())),
    );
    let names = ["total"].into_iter().chain(last.parts.iter().map(|(name, _)| name.as_str()));
    let mut label_y = 0.0_f64;
    for (name, colour) in names.zip(COLOURS) {
        let rate = |it: &Rates| match name {
            "total" => it.total,
            _ => it.parts.iter().find(|part| part.0 == name).map_or(0.0, |part| part.1),
        };
        let points: Vec<_> =
            rates.iter().map(|it| format!("{:.0},{:.0}", x(it), y(rate(it)))).collect();
        lines.push(format!(
            r#"<polyline points="{}" fill="none" stroke="{colour}" stroke-width="2"/>"#,
            points.join(" ")
        ));
        label_y = (y(rate(last)) + 4.0).max(label_y + 14.0);
        lines.push(text(RIGHT + 8.0, label_y, &format!(r#"fill="{colour}""#), name));
    }
    lines.join("\n") + "\n</svg>\n"
}
