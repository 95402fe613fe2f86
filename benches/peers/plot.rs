//! Plots the ratios of the rows with values of 100 bytes, apart from those about security.

use super::rows::RowResult;

const LEFT: f64 = 290.0;
const RIGHT: f64 = 740.0;
const TOP: f64 = 52.0;
const ROW_HEIGHT: f64 = 18.0;

/// Returns an SVG document.
pub fn svg(rows: &[RowResult]) -> String {
    let rows = rows.iter().filter(|it| it.name.contains("100B") && !it.name.starts_with("secure"));
    let rows: Vec<_> = rows.filter_map(|it| Some((it, it.ratio?, it.stats.get(1)?))).collect();
    let ends = rows.iter().map(|(row, ..)| row.ratio_spread.max.max(row.target));
    let highest = ends.fold(1.0, f64::max).ceil();
    let x = |ratio: f64| (LEFT + (RIGHT - LEFT) * ratio / highest).round();
    let bottom = TOP + ROW_HEIGHT * rows.len() as f64;
    let text = |x: f64, y: f64, anchor: &str, text: &str| {
        format!(r#"<text x="{x}" y="{y}" text-anchor="{anchor}">{text}</text>"#)
    };
    let line = |path: String, colour: &str, width: u8| {
        format!(r#"<path d="{path}" stroke="{colour}" stroke-width="{width}"/>"#)
    };
    let size = format!(r#"width="760" height="{}""#, bottom + 30.0);
    let mut lines = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">"#
        ),
        format!(r#"<rect {size} fill="white"/>"#),
        text(LEFT, 20.0, "start", "Throughput of three nomad nodes, divided by the other's"),
        text(LEFT, 38.0, "start", "Bar: median. Black: range of the rounds. Orange: target."),
    ];
    for ratio in (0..=2 * highest as u32).map(|halves| f64::from(halves) / 2.0) {
        let colour = if ratio == 1.0 { "#666666" } else { "#dddddd" };
        lines.push(line(format!("M{} {TOP}V{bottom}", x(ratio)), colour, 1));
        lines.push(text(x(ratio), bottom + 18.0, "middle", &ratio.to_string()));
    }
    for (at, (row, ratio, baseline)) in rows.into_iter().enumerate() {
        let (y, range) = (TOP + ROW_HEIGHT * (at as f64 + 0.5), row.ratio_spread);
        lines.extend([
            text(
                LEFT - 8.0,
                y + 4.0,
                "end",
                &format!("{} / {}", row.name, baseline.subject.name()),
            ),
            line(format!("M{LEFT} {y}H{}", x(ratio)), "#56b4e9", 12),
            line(format!("M{} {y}H{}", x(range.min), x(range.max)), "black", 1),
            line(format!("M{} {}v16", x(row.target), y - 8.0), "#d55e00", 3),
        ]);
    }
    lines.join("\n") + "\n</svg>\n"
}
