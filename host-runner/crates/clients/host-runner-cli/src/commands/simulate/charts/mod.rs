//! Line charts of simulation results over time, rendered as SVG or PNG.
//!
//! Rendering is deterministic across computers: it uses nothing from the system, not even fonts.

mod bitmap;

use std::fmt::Display;
use std::ops::Range;

use plotters::coord::Shift;
use plotters::coord::ranged1d::{KeyPointHint, NoDefaultFormatting, ValueFormatter};
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

pub(super) use bitmap::ChartError;
use bitmap::EmbeddedFontBackend;

/// Size of an SVG in pixels. A PNG is [`PNG_SCALE`] times larger in each dimension.
const SVG_SIZE: (u32, u32) = (860, 320);
/// For high-density displays and print.
const PNG_SCALE: u32 = 2;
/// Renders at 12 pixels, because plotters divides font sizes by 1.24.
const LABEL_FONT_SIZE: u32 = 15;
const TITLE_FONT_SIZE: u32 = 19;
/// Maximum number of lines per chart.
pub(super) const LINES_MAX: usize = LINE_COLOURS.len();
/// Maximum number of points per line. Longer lines are downsampled, keeping the peaks.
const POINTS_MAX: usize = 1_440;

const BACKGROUND_COLOUR: RGBColor = RGBColor(0xff, 0xff, 0xff);
const TEXT_COLOUR: RGBColor = RGBColor(0x4d, 0x61, 0x68);
const TITLE_COLOUR: RGBColor = RGBColor(0x1f, 0x2f, 0x34);
const GRID_COLOUR: RGBColor = RGBColor(0xdf, 0xe6, 0xe6);
const LINE_COLOURS: [RGBColor; 5] = [
    RGBColor(0x4b, 0x9c, 0xa3),
    RGBColor(0xb5, 0x77, 0x1c),
    RGBColor(0x8a, 0x5a, 0x83),
    RGBColor(0x6d, 0x8a, 0x3c),
    RGBColor(0x4d, 0x61, 0x68),
];

/// One time series in a chart.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ChartLine {
    /// Label in the legend.
    pub(super) name: String,
    /// `(seconds since the start, value)` pairs, in time order.
    pub(super) points: Vec<(f64, f64)>,
}

/// A chart of time series that share a unit and a time axis.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Chart {
    pub(super) title: String,
    /// Unit of the values, such as `W`; empty for a count.
    pub(super) unit: &'static str,
    /// Only the first [`LINES_MAX`] are drawn.
    pub(super) lines: Vec<ChartLine>,
}

impl Chart {
    /// Renders the chart as an SVG document.
    pub(super) fn render_svg(&self) -> Result<String, ChartError> {
        let mut text = String::new();
        self.draw(SVGBackend::with_string(&mut text, SVG_SIZE), 1)?;
        Ok(text)
    }

    /// Renders the chart as a PNG file.
    pub(super) fn render_png(&self) -> Result<Vec<u8>, ChartError> {
        let size = (SVG_SIZE.0 * PNG_SCALE, SVG_SIZE.1 * PNG_SCALE);
        bitmap::render_png(size, |backend: EmbeddedFontBackend<'_>| {
            self.draw(backend, PNG_SCALE)
        })
    }

    fn draw<B: DrawingBackend>(&self, backend: B, scale: u32) -> Result<(), ChartError> {
        let root = backend.into_drawing_area();
        root.fill(&BACKGROUND_COLOUR).map_err(draw_error)?;
        let lines: Vec<ChartLine> = self
            .lines
            .iter()
            .take(LINES_MAX)
            .map(ChartLine::downsampled)
            .collect();
        self.draw_header(&root, &lines, scale)?;
        let times = lines.iter().flat_map(|line| &line.points).map(|(at, _)| *at);
        let (units, step, unit_symbol) = time_axis(times.fold(0.0, f64::max));
        let values = lines
            .iter()
            .flat_map(|line| &line.points)
            .map(|(_, value)| *value);
        let top = nice_axis_max(values.fold(0.0, f64::max));
        let label = ("sans-serif", LABEL_FONT_SIZE * scale)
            .into_font()
            .color(&TEXT_COLOUR);
        let mut chart = ChartBuilder::on(&root)
            .margin_top(58 * scale)
            .margin_right(24 * scale)
            .margin_bottom(8 * scale)
            .margin_left(8 * scale)
            .x_label_area_size(28 * scale)
            .y_label_area_size(72 * scale)
            .build_cartesian_2d(TimeAxis::new(units), 0.0..top)
            .map_err(draw_error)?;
        let value_label = |value: &f64| axis_label(*value, top, self.unit);
        chart
            .configure_mesh()
            .disable_x_mesh()
            .light_line_style(TRANSPARENT)
            .bold_line_style(GRID_COLOUR.stroke_width(scale))
            .axis_style(GRID_COLOUR.stroke_width(scale))
            .x_labels(9)
            .y_labels(5)
            .x_label_formatter(&|at: &f64| format!("{} {unit_symbol}", format_compact(*at, units.max(10.0))))
            .y_label_formatter(&value_label)
            .x_label_style(label.clone())
            .y_label_style(label)
            .draw()
            .map_err(draw_error)?;
        for (line, colour) in lines.iter().zip(LINE_COLOURS) {
            let points = line.points.iter().map(|(at, value)| (at / step, *value));
            chart
                .draw_series(LineSeries::new(points, colour.stroke_width(2 * scale)))
                .map_err(draw_error)?;
        }
        root.present().map_err(draw_error)
    }

    /// Draws the title and, below it, the legend.
    fn draw_header<B: DrawingBackend>(
        &self,
        root: &DrawingArea<B, Shift>,
        lines: &[ChartLine],
        scale: u32,
    ) -> Result<(), ChartError> {
        let at = |x: u32, y: u32| (coordinate(x * scale), coordinate(y * scale));
        let anchor = Pos::new(HPos::Left, VPos::Top);
        let title = ("sans-serif", TITLE_FONT_SIZE * scale)
            .into_font()
            .color(&TITLE_COLOUR)
            .pos(anchor);
        root.draw_text(&self.title, &title, at(16, 12))
            .map_err(draw_error)?;
        let mut x = 16;
        for (line, colour) in lines.iter().zip(LINE_COLOURS) {
            let swatch = Rectangle::new([at(x, 41), at(x + 14, 44)], colour.filled());
            root.draw(&swatch).map_err(draw_error)?;
            let name = ("sans-serif", LABEL_FONT_SIZE * scale)
                .into_font()
                .color(&TEXT_COLOUR)
                .pos(anchor);
            root.draw_text(&line.name, &name, at(x + 20, 36))
                .map_err(draw_error)?;
            // Estimate the width instead of measuring it, so that SVG and PNG have the same layout.
            x += 20
                + 7 * u32::try_from(line.name.chars().count())
                    .unwrap_or(u32::MAX / 32)
                    .min(100)
                + 18;
        }
        Ok(())
    }
}

impl ChartLine {
    /// Reduces the line to at most [`POINTS_MAX`] points by keeping the maximum of each bucket.
    fn downsampled(&self) -> Self {
        let bucket_len = self.points.len().div_ceil(POINTS_MAX).max(1);
        let highest = |points: &[(f64, f64)]| points.iter().copied().max_by(|a, b| a.1.total_cmp(&b.1));
        Self {
            name: self.name.clone(),
            points: (self.points.chunks(bucket_len))
                .filter_map(highest)
                .filter(|(at, value)| at.is_finite() && value.is_finite())
                .collect(),
        }
    }
}

fn draw_error(err: impl Display) -> ChartError {
    ChartError::Draw(err.to_string())
}

fn coordinate(pixels: u32) -> i32 {
    i32::try_from(pixels).unwrap_or(i32::MAX)
}

/// Chooses the time axis: its length in whole units, the unit in seconds, and the unit's symbol.
fn time_axis(end_s: f64) -> (f64, f64, &'static str) {
    let (step, symbol) = if end_s > 4.0 * 86_400.0 {
        (86_400.0, "d")
    } else if end_s > 2.0 * 3_600.0 {
        (3_600.0, "h")
    } else {
        (60.0, "min")
    };
    ((end_s / step).ceil().max(1.0), step, symbol)
}

/// Time axis with ticks at intervals that are natural for hours and minutes.
struct TimeAxis {
    units: f64,
    coord: RangedCoordf64,
}

impl TimeAxis {
    fn new(units: f64) -> Self {
        Self {
            units,
            coord: (0.0..units).into(),
        }
    }
}

impl Ranged for TimeAxis {
    type FormatOption = NoDefaultFormatting;
    type ValueType = f64;

    fn map(&self, value: &f64, limit: (i32, i32)) -> i32 {
        self.coord.map(value, limit)
    }

    fn key_points<Hint: KeyPointHint>(&self, _: Hint) -> Vec<f64> {
        ticks(self.units)
    }

    fn range(&self) -> Range<f64> {
        self.coord.range()
    }
}

impl ValueFormatter<f64> for TimeAxis {
    fn format(value: &f64) -> String {
        value.to_string()
    }
}

/// Returns up to ten tick positions, at an interval that is natural for hours and minutes.
fn ticks(units: f64) -> Vec<f64> {
    let intervals = [1.0, 2.0, 3.0, 6.0, 10.0, 20.0, 30.0, 60.0, 120.0];
    let interval = intervals
        .into_iter()
        .find(|interval| units / interval <= 9.0)
        .unwrap_or(units);
    (0..10_u32)
        .map(|number| f64::from(number) * interval)
        .take_while(|at| *at <= units)
        .collect()
}

/// Formats a y-axis label. Zero has no unit, and counts are labelled only at integers.
fn axis_label(value: f64, top: f64, unit: &str) -> String {
    if unit.is_empty() {
        return if value.fract() == 0.0 {
            format_compact(value, top.max(10.0))
        } else {
            String::new()
        };
    }
    if value == 0.0 {
        "0".to_owned()
    } else {
        format!("{} {unit}", format_compact(value, top))
    }
}

/// Rounds the axis maximum up to 1, 2, 2.5, 4, 5 or 8 times a power of ten.
fn nice_axis_max(highest: f64) -> f64 {
    if highest <= 0.0 || !highest.is_finite() {
        return 1.0;
    }
    let magnitude = 10_f64.powf(highest.log10().floor());
    let steps = [1.0, 2.0, 2.5, 4.0, 5.0, 8.0, 10.0];
    let fitting = steps
        .into_iter()
        .map(|step| step * magnitude)
        .find(|top| *top >= highest);
    fitting.unwrap_or(10.0 * magnitude)
}

/// Formats a number with only as many decimals as the axis needs, and thousands as `k`.
fn format_compact(value: f64, top: f64) -> String {
    if top >= 10_000.0 {
        return format!("{}k", format_compact(value / 1_000.0, top / 1_000.0));
    }
    let decimals = if top > 8.0 {
        0
    } else if top > 0.8 {
        1
    } else {
        3
    };
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chart(points: &[(f64, f64)]) -> Chart {
        let line = |name: &str| ChartLine {
            name: name.to_owned(),
            points: points.to_vec(),
        };
        Chart {
            title: "Power <all hosts>".to_owned(),
            unit: "W",
            lines: vec![line("spread"), line("save power")],
        }
    }

    fn day() -> Vec<(f64, f64)> {
        (0..288_u32)
            .map(|step| (f64::from(step) * 300.0, f64::from(step % 40) * 100.0))
            .collect()
    }

    /// Returns the fraction of non-background pixels in a region of the image.
    fn ink_coverage(png_bytes: &[u8], x: std::ops::Range<u32>, y: std::ops::Range<u32>) -> f64 {
        let mut reader = png::Decoder::new(std::io::Cursor::new(png_bytes))
            .read_info()
            .unwrap();
        let mut pixels = vec![0; reader.output_buffer_size().unwrap()];
        let frame = reader.next_frame(&mut pixels).unwrap();
        assert_eq!(
            (frame.width, frame.height),
            (SVG_SIZE.0 * PNG_SCALE, SVG_SIZE.1 * PNG_SCALE)
        );
        let (mut ink, mut total) = (0.0, 0.0);
        for row in y {
            for column in x.clone() {
                let at = 3 * (row * frame.width + column) as usize;
                total += 1.0;
                ink += f64::from(u8::from(pixels[at..at + 3] != [255; 3]));
            }
        }
        ink / total
    }

    #[test]
    fn svg_contains_title_legend_and_units() {
        let svg = chart(&day()).render_svg().unwrap();
        for expected in [
            "Power &lt;all hosts&gt;",
            "spread",
            "save power",
            "4000 W",
            "24 h",
            "12 h",
        ] {
            assert!(svg.contains(expected), "{expected} is not in {svg}");
        }
    }

    #[test]
    fn png_has_text_and_lines_without_system_fonts() {
        let png = chart(&day()).render_png().unwrap();
        let title = ink_coverage(&png, 32..400, 24..56);
        assert!((0.02..0.6).contains(&title), "the title covers {title}");
        let plot = ink_coverage(&png, 200..1_600, 140..560);
        assert!((0.01..0.5).contains(&plot), "the lines cover {plot}");
        let margin = ink_coverage(&png, 0..1_720, 0..16);
        assert!(margin < 1e-9, "the margin should be empty");
    }

    #[test]
    fn rendering_is_deterministic() {
        assert_eq!(
            chart(&day()).render_png().unwrap(),
            chart(&day()).render_png().unwrap()
        );
        assert_eq!(
            chart(&day()).render_svg().unwrap(),
            chart(&day()).render_svg().unwrap()
        );
    }

    #[test]
    fn empty_zero_and_non_finite_series_render() {
        for points in [
            vec![],
            vec![(0.0, 0.0)],
            vec![(0.0, f64::NAN), (60.0, f64::INFINITY), (120.0, 1.0)],
        ] {
            chart(&points).render_svg().unwrap();
            chart(&points).render_png().unwrap();
        }
    }

    #[test]
    fn downsampling_keeps_peaks() {
        let mut points: Vec<_> = (0..100_000_u32).map(|at| (f64::from(at), 1.0)).collect();
        points[54_321].1 = 9.0;
        let downsampled = ChartLine {
            name: String::new(),
            points,
        }
        .downsampled();
        assert!(downsampled.points.len() <= POINTS_MAX);
        assert!(downsampled.points.iter().any(|(_, value)| *value > 8.0));
    }

    #[test]
    fn time_axis_ticks_use_clock_intervals() {
        assert_eq!(ticks(24.0), [0.0, 3.0, 6.0, 9.0, 12.0, 15.0, 18.0, 21.0, 24.0]);
        assert_eq!((ticks(1.0), ticks(90.0).len()), (vec![0.0, 1.0], 10));
        assert_eq!(ticks(100_000.0), [0.0, 100_000.0]);
        assert_eq!(time_axis(86_100.0), (24.0, 3_600.0, "h"));
    }

    #[test]
    fn labels_omit_fractional_counts_and_unit_of_zero() {
        assert_eq!(
            [0.0, 0.5, 3.0].map(|value| axis_label(value, 4.0, "")),
            ["0", "", "3"]
        );
        assert_eq!(
            [0.0, 50_000.0].map(|value| axis_label(value, 50_000.0, "W")),
            ["0", "50k W"]
        );
    }

    #[test]
    fn axis_max_is_round_and_labels_are_compact() {
        for (highest, top) in [
            (0.0, 1.0),
            (0.03, 0.04),
            (7.1, 8.0),
            (8.1, 10.0),
            (2_400.0, 2_500.0),
        ] {
            assert!(
                (nice_axis_max(highest) - top).abs() < 1e-9,
                "{highest}: {}",
                nice_axis_max(highest)
            );
        }
        assert_eq!(format_compact(25_000.0, 50_000.0), "25k");
        assert_eq!(
            (format_compact(0.5, 1.0), format_compact(0.025, 0.05)),
            ("0.5".into(), "0.025".into())
        );
    }
}
