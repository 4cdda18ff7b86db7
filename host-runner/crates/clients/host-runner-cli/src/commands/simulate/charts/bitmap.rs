//! PNG drawing backend: wraps the plotters bitmap backend and renders text with an embedded font.
//!
//! On its own, plotters can use only system fonts. Servers often have none, and a chart should look the same
//! everywhere.

use ab_glyph::{Font, FontRef, GlyphId, PxScale, ScaleFont, point};
use plotters::backend::{BitMapBackend, RGBPixel};
use plotters_backend::text_anchor::{HPos, VPos};
use plotters_backend::{
    BackendColor, BackendCoord, BackendStyle, BackendTextStyle, DrawingBackend, DrawingErrorKind,
};

/// Inter Regular by the Inter Project Authors, subset to Latin. Its licence is in this directory.
const FONT: &[u8] = include_bytes!("inter-latin.otf");
/// Ratio of a plotters font size to the em square.
const SIZE_PER_EM: f64 = 1.24;
/// Distance from the top of a line to the baseline, in ems.
const BASELINE_EM: f32 = 0.76;

/// Why a chart could not be rendered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChartError {
    #[error("cannot draw a chart: {0}")]
    Draw(String),
    #[error("cannot encode a chart as PNG: {0}")]
    Encode(String),
}

/// A bitmap backend that draws text with [`FONT`].
pub(super) struct EmbeddedFontBackend<'a> {
    bitmap: BitMapBackend<'a, RGBPixel>,
    font: FontRef<'static>,
}

/// Calls `draw` on a bitmap of the given size and encodes the result as PNG.
pub(super) fn render_png(
    size: (u32, u32),
    draw: impl FnOnce(EmbeddedFontBackend<'_>) -> Result<(), ChartError>,
) -> Result<Vec<u8>, ChartError> {
    let font = FontRef::try_from_slice(FONT).map_err(|err| ChartError::Draw(err.to_string()))?;
    let mut pixels = vec![0; size.0 as usize * size.1 as usize * 3];
    draw(EmbeddedFontBackend {
        bitmap: BitMapBackend::with_buffer(&mut pixels, size),
        font,
    })?;
    let mut file = Vec::new();
    let encode_error = |err: png::EncodingError| ChartError::Encode(err.to_string());
    let mut encoder = png::Encoder::new(&mut file, size.0, size.1);
    encoder.set_color(png::ColorType::Rgb);
    encoder.set_depth(png::BitDepth::Eight);
    let mut writer = encoder.write_header().map_err(encode_error)?;
    writer.write_image_data(&pixels).map_err(encode_error)?;
    writer.finish().map_err(encode_error)?;
    Ok(file)
}

impl EmbeddedFontBackend<'_> {
    /// Converts a plotters font size to the `ab_glyph` scale with the same em height.
    fn font_scale(&self, size: f64) -> PxScale {
        let em = self.font.units_per_em().unwrap_or(1_000.0);
        #[expect(clippy::cast_possible_truncation, reason = "font sizes are small")]
        let pixels = (size / SIZE_PER_EM) as f32;
        PxScale::from(pixels * self.font.height_unscaled() / em)
    }

    /// Returns each glyph with its horizontal offset, and the total width.
    fn lay_out(&self, text: &str, scale: PxScale) -> (Vec<(GlyphId, f32)>, f32) {
        let font = self.font.as_scaled(scale);
        let (mut glyphs, mut x): (Vec<(GlyphId, f32)>, f32) = (Vec::new(), 0.0);
        for character in text.chars() {
            let glyph = font.glyph_id(character);
            if let Some((previous, _)) = glyphs.last() {
                x += font.kern(*previous, glyph);
            }
            glyphs.push((glyph, x));
            x += font.h_advance(glyph);
        }
        (glyphs, x)
    }
}

impl DrawingBackend for EmbeddedFontBackend<'_> {
    type ErrorType = <BitMapBackend<'static, RGBPixel> as DrawingBackend>::ErrorType;

    fn get_size(&self) -> (u32, u32) {
        self.bitmap.get_size()
    }

    fn ensure_prepared(&mut self) -> Result<(), DrawingErrorKind<Self::ErrorType>> {
        self.bitmap.ensure_prepared()
    }

    fn present(&mut self) -> Result<(), DrawingErrorKind<Self::ErrorType>> {
        self.bitmap.present()
    }

    fn draw_pixel(
        &mut self,
        point: BackendCoord,
        colour: BackendColor,
    ) -> Result<(), DrawingErrorKind<Self::ErrorType>> {
        self.bitmap.draw_pixel(point, colour)
    }

    fn draw_line<S: BackendStyle>(
        &mut self,
        from: BackendCoord,
        to: BackendCoord,
        style: &S,
    ) -> Result<(), DrawingErrorKind<Self::ErrorType>> {
        self.bitmap.draw_line(from, to, style)
    }

    fn draw_rect<S: BackendStyle>(
        &mut self,
        upper_left: BackendCoord,
        bottom_right: BackendCoord,
        style: &S,
        fill: bool,
    ) -> Result<(), DrawingErrorKind<Self::ErrorType>> {
        self.bitmap.draw_rect(upper_left, bottom_right, style, fill)
    }

    fn draw_text<S: BackendTextStyle>(
        &mut self,
        text: &str,
        style: &S,
        at: BackendCoord,
    ) -> Result<(), DrawingErrorKind<Self::ErrorType>> {
        let scale = self.font_scale(style.size());
        let (glyphs, width) = self.lay_out(text, scale);
        #[expect(clippy::cast_possible_truncation, reason = "font sizes are small")]
        let em = (style.size() / SIZE_PER_EM) as f32;
        let left = match style.anchor().h_pos {
            HPos::Left => 0.0,
            HPos::Right => -width,
            HPos::Center => -width / 2.0,
        };
        let top = match style.anchor().v_pos {
            VPos::Top => 0.0,
            VPos::Center => -em / 2.0,
            VPos::Bottom => -em,
        };
        let (colour, transform) = (style.color(), style.transform());
        for (glyph, x) in glyphs {
            let glyph = glyph.with_scale_and_position(scale, point(left + x, top + BASELINE_EM * em));
            let Some(outline) = self.font.outline_glyph(glyph) else {
                continue;
            };
            let corner = outline.px_bounds().min;
            let mut result = Ok(());
            outline.draw(|x, y, coverage| {
                if result.is_err() || coverage <= 0.0 {
                    return;
                }
                let (x, y) =
                    transform.transform(pixel(corner.x) + coordinate(x), pixel(corner.y) + coordinate(y));
                let alpha = colour.alpha * f64::from(coverage.min(1.0));
                result = self
                    .bitmap
                    .draw_pixel((at.0 + x, at.1 + y), BackendColor { alpha, ..colour });
            });
            result?;
        }
        Ok(())
    }

    fn estimate_text_size<S: BackendTextStyle>(
        &self,
        text: &str,
        style: &S,
    ) -> Result<(u32, u32), DrawingErrorKind<Self::ErrorType>> {
        let (_, width) = self.lay_out(text, self.font_scale(style.size()));
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "text sizes in pixels are small and non-negative"
        )]
        let size = (width.ceil() as u32, (style.size() / SIZE_PER_EM).ceil() as u32);
        Ok(size)
    }
}

#[expect(clippy::cast_possible_truncation, reason = "pixel coordinates are small")]
fn pixel(at: f32) -> i32 {
    at.floor() as i32
}

fn coordinate(pixels: u32) -> i32 {
    i32::try_from(pixels).unwrap_or(i32::MAX)
}
