//! Renders a metrics history as SVG charts. The output is deterministic.

mod axes;

use api::{Metric, MetricPoint, MetricSeries, MetricsHistory, MetricsRange};
use plotters::prelude::*;

use self::axes::{ValueAxis, time_ticks};
use crate::contract::{ChartKind, ChartStyle, MetricsChart};

const CHARTS: [(ChartKind, &[Metric]); 4] = [
    (ChartKind::Cpu, &[Metric::Cpu]),
    (ChartKind::Memory, &[Metric::Memory]),
    (ChartKind::Disk, &[Metric::DiskRead, Metric::DiskWrite]),
    (ChartKind::Network, &[Metric::NetworkIn, Metric::NetworkOut]),
];

const HEIGHT: u32 = 170;
const WIDTH_MIN: u32 = 240;
const WIDTH_MAX: u32 = 2_400;
/// Renders as 11 pixels: plotters divides font sizes by 1.24.
const LABEL_SIZE: u32 = 14;
/// Extent of the vertical axis in plot coordinates. plotters takes custom ticks only on an integer axis.
const Y_MAX: i32 = 1_000;

#[derive(Debug, thiserror::Error)]
pub enum ChartError {
    #[error("chart colours must have the form #rrggbb")]
    InvalidColor,
    #[error("rendering failed: {reason}")]
    Draw { reason: String },
}

/// Renders one chart for each subject that has a series in `history`.
pub(crate) fn render_all(
    history: &MetricsHistory,
    range: MetricsRange,
    style: &ChartStyle,
) -> Result<Vec<MetricsChart>, ChartError> {
    let canvas = Canvas::new(history, range, style)?;
    let mut charts = Vec::new();
    for (kind, metrics) in CHARTS {
        let series: Vec<&MetricSeries> = metrics
            .iter()
            .filter_map(|metric| history.series(*metric))
            .collect();
        let Some(peak) = series
            .iter()
            .map(|series| series.summary.maximum)
            .reduce(f32::max)
        else {
            continue;
        };
        let mut svg = String::new();
        canvas.draw(
            &mut svg,
            ValueAxis::new(kind, peak, history.memory_total_mib),
            &series,
        )?;
        charts.push(MetricsChart {
            kind,
            svg,
            series: series.iter().map(|series| series.summary).collect(),
        });
    }
    Ok(charts)
}

/// What the charts of one history have in common. Times are Unix times in seconds.
struct Canvas {
    width: u32,
    text: RGBColor,
    grid: RGBColor,
    series: [RGBColor; 2],
    start: i64,
    end: i64,
    step: i64,
    ticks: Vec<(i64, String)>,
}

impl Canvas {
    fn new(history: &MetricsHistory, range: MetricsRange, style: &ChartStyle) -> Result<Self, ChartError> {
        let (start, step) = (history.start.0.as_second(), i64::from(history.step_s.max(1)));
        let steps = history.series.iter().map(|series| series.points.len()).max();
        let steps = u32::try_from(steps.unwrap_or(0)).unwrap_or(0).max(1);
        let end = start.saturating_add(step.saturating_mul(i64::from(steps)));
        Ok(Self {
            width: style.width.clamp(WIDTH_MIN, WIDTH_MAX),
            text: parse_color(&style.text)?,
            grid: parse_color(&style.grid)?,
            series: [parse_color(&style.series[0])?, parse_color(&style.series[1])?],
            start,
            end,
            step,
            ticks: time_ticks(range, start, end, style),
        })
    }

    /// Draws each series as a line for its averages, over a faint area for its maxima.
    fn draw(&self, svg: &mut String, axis: ValueAxis, series: &[&MetricSeries]) -> Result<(), ChartError> {
        let tick_times: Vec<i64> = self.ticks.iter().map(|(time, _)| *time).collect();
        let time_label = |time: &i64| {
            let tick = self.ticks.iter().find(|(tick, _)| tick == time);
            tick.map(|(_, label)| label.clone()).unwrap_or_default()
        };
        let root = SVGBackend::with_string(svg, (self.width, HEIGHT)).into_drawing_area();
        let mut chart = ChartBuilder::on(&root)
            .margin_top(8)
            .margin_right(22)
            .x_label_area_size(24)
            .y_label_area_size(72)
            .build_cartesian_2d(
                (self.start..self.end).with_key_points(tick_times),
                (0..Y_MAX).with_key_points(vec![0, Y_MAX / 2, Y_MAX]),
            )
            .map_err(draw_error)?;
        chart
            .configure_mesh()
            .disable_x_mesh()
            .bold_line_style(self.grid)
            .axis_style(self.grid)
            .x_label_formatter(&time_label)
            .y_label_formatter(&|y: &i32| axis.label(f64::from(*y) / f64::from(Y_MAX)))
            .label_style(("sans-serif", LABEL_SIZE).into_font().color(&self.text))
            .draw()
            .map_err(draw_error)?;
        for (series, color) in series.iter().zip(self.series) {
            for run in self.contiguous_runs(&series.points) {
                let maxima = run.iter().map(|(time, point)| (*time, to_y(point.maximum, axis)));
                let averages = run.iter().map(|(time, point)| (*time, to_y(point.average, axis)));
                let area = AreaSeries::new(maxima, 0, color.mix(0.16));
                chart.draw_series(area).map_err(draw_error)?;
                let line = LineSeries::new(averages, color.stroke_width(2));
                chart.draw_series(line).map_err(draw_error)?;
            }
        }
        root.present().map_err(draw_error)
    }

    /// Splits a series at its gaps. Each point is placed in the middle of its step, and a run extends to the
    /// edges of its outer steps, so that a single point is visible too.
    fn contiguous_runs(&self, points: &[Option<MetricPoint>]) -> Vec<Vec<(i64, MetricPoint)>> {
        let mut runs = Vec::new();
        let mut time = self.start;
        for measured in points.split(Option::is_none) {
            let mut run = Vec::new();
            for &point in measured.iter().flatten() {
                if run.is_empty() {
                    run.push((time, point));
                }
                run.push((time + self.step / 2, point));
                time += self.step;
            }
            if let Some(&(_, last)) = run.last() {
                run.push((time, last));
                runs.push(run);
            }
            time += self.step;
        }
        runs
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the value is clamped to the axis")]
fn to_y(value: f32, axis: ValueAxis) -> i32 {
    (f64::from(value / axis.top).clamp(0.0, 1.0) * f64::from(Y_MAX)).round() as i32
}

/// Parses a `#rrggbb` colour.
fn parse_color(text: &str) -> Result<RGBColor, ChartError> {
    let digits = text.strip_prefix('#').filter(|digits| digits.len() == 6);
    let value = digits.and_then(|digits| u32::from_str_radix(digits, 16).ok());
    let [_, red, green, blue] = value.ok_or(ChartError::InvalidColor)?.to_be_bytes();
    Ok(RGBColor(red, green, blue))
}

fn draw_error(err: impl std::error::Error) -> ChartError {
    ChartError::Draw {
        reason: err.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use api::{MetricSummary, Mib, Timestamp};

    use super::*;
    use crate::charts::axes::tests::style;

    /// Returns a CPU history in which `None` is a gap.
    fn history(step_s: u32, values: &[Option<f32>]) -> MetricsHistory {
        let point = |average| MetricPoint {
            average,
            maximum: average,
        };
        let summary = MetricSummary {
            metric: Metric::Cpu,
            current: None,
            average: 1.0,
            maximum: 2.0,
        };
        MetricsHistory {
            start: Timestamp::from_unix_ms(1_800_000_000_000).unwrap(),
            step_s,
            memory_total_mib: Mib(0),
            series: vec![MetricSeries {
                summary,
                points: values.iter().map(|value| value.map(point)).collect(),
            }],
        }
    }

    #[test]
    fn gaps_split_the_line_and_unmeasured_subjects_have_no_chart() {
        let history = history(30, &[None, Some(1.0), Some(2.0), None, None, Some(3.0)]);
        let canvas = Canvas::new(&history, MetricsRange::Hour, &style()).unwrap();
        let runs = canvas.contiguous_runs(&history.series[0].points);
        let times: Vec<Vec<i64>> = runs
            .iter()
            .map(|run| run.iter().map(|(time, _)| time - canvas.start).collect())
            .collect();
        assert_eq!(times, [vec![30, 45, 75, 90], vec![150, 165, 180]]);
        let charts = render_all(&history, MetricsRange::Hour, &style()).unwrap();
        assert_eq!(charts.len(), 1);
        assert_eq!(
            charts[0].svg.matches("stroke=\"#123ABC\"").count(),
            2,
            "{}",
            charts[0].svg
        );
    }

    #[test]
    fn style_is_validated_and_escaped() {
        let history = history(3_600, &[Some(1.0); 168]);
        let mut style = style();
        style.date_pattern = "<b>{day}".into();
        let svg = &render_all(&history, MetricsRange::Week, &style).unwrap()[0].svg;
        assert!(svg.contains("&lt;b&gt;16") && svg.contains("#47606A"), "{svg}");
        style.text = "red".into();
        let result = render_all(&history, MetricsRange::Week, &style);
        assert!(matches!(result, Err(ChartError::InvalidColor)));
    }

    #[test]
    fn implausible_response_renders() {
        let values = [Some(f32::INFINITY), Some(f32::NAN), Some(-1.0)];
        for history in [history(0, &[]), history(u32::MAX, &values)] {
            assert_eq!(
                render_all(&history, MetricsRange::Month, &style()).unwrap().len(),
                1
            );
        }
    }
}
