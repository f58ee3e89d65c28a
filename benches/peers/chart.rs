//! Axes, lines and text for plots in SVG, which a browser draws sharp at any size.

use std::error::Error;

use plotters::coord::Shift;
use plotters::element::DashedPathElement;
use plotters::prelude::*;
use plotters::style::FontTransform;
use plotters::style::text_anchor::{HPos, Pos, VPos};

pub const WIDTH: u32 = 960;
const FONT: &str = "Helvetica, Arial, sans-serif";
pub const INK: RGBColor = RGBColor(34, 34, 34);
pub const PALE: RGBColor = RGBColor(96, 96, 96);
const GRID: RGBColor = RGBColor(226, 226, 226);

pub type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
pub type Points = Vec<(f64, f64)>;
pub type Drawn<T = ()> = Result<T, Box<dyn Error>>;

/// How a client is drawn everywhere.
pub struct Style {
    pub colour: RGBColor,
    /// The lengths of dashes and gaps. Empty for a whole line.
    pub dashes: Option<(i32, i32)>,
}

impl Style {
    pub const OURS: Self = Self { colour: RGBColor(0, 114, 178), dashes: None };
    pub const BASELINE: Self = Self { colour: RGBColor(90, 90, 90), dashes: Some((7, 4)) };
    pub const RSLOCK: Self = Self { colour: RGBColor(213, 94, 0), dashes: None };
}

/// Draws a title and a legend, and returns the area below them.
pub fn heading<'a>(
    root: &Area<'a>,
    title: &str,
    subtitle: &str,
    legend: &[(&str, Style)],
) -> Drawn<Area<'a>> {
    root.fill(&WHITE)?;
    text(root, title, (24, 18), 20, INK)?;
    text(root, subtitle, (24, 45), 14, PALE)?;
    let mut x = 24;
    for (who, style) in legend {
        stroke(root, &[(x, 81), (x + 34, 81)], style)?;
        text(root, who, (x + 42, 73), 14, INK)?;
        // Only the program that shows the plot knows how wide letters are, so there is some room to
        // spare.
        x += 42 + 8 * who.len() as i32 + 26;
    }
    Ok(root.split_vertically(100).1)
}

fn stroke(area: &Area<'_>, points: &[(i32, i32)], style: &Style) -> Drawn {
    let colour = style.colour.stroke_width(2);
    match style.dashes {
        None => area.draw(&PathElement::new(points.to_vec(), colour))?,
        Some((dash, gap)) => {
            area.draw(&DashedPathElement::new(points.iter().copied(), dash, gap, colour))?
        }
    }
    Ok(())
}

pub fn text(area: &Area<'_>, text: &str, at: (i32, i32), size: u32, colour: RGBColor) -> Drawn {
    let style = TextStyle::from((FONT, size).into_font())
        .color(&colour)
        .pos(Pos::new(HPos::Left, VPos::Top));
    Ok(area.draw_text(text, &style, at)?)
}

/// One axis.
pub struct Scale {
    pub from: f64,
    pub to: f64,
    pub log: bool,
    pub ticks: Vec<(f64, String)>,
}

impl Scale {
    /// With four to nine ticks at round numbers.
    pub fn linear(from: f64, to: f64, label: impl Fn(f64) -> String) -> Self {
        let power = 10_f64.powf((to - from).log10().floor() - 1.0);
        let steps = [1.0, 2.0, 5.0, 10.0, 20.0, 50.0].map(|step| step * power);
        let step = steps.into_iter().find(|step| (to - from) / step <= 7.0).unwrap_or(to - from);
        let ticks = (0..).map(|tick| from + f64::from(tick) * step).take_while(|tick| *tick <= to);
        // Without the noise of the last binary digits.
        let round = |tick: f64| (tick / power).round() * power;
        Self { from, to, log: false, ticks: ticks.map(|tick| (tick, label(round(tick)))).collect() }
    }

    /// Around all of these values that are above zero. Ticks are at 1, 2 and 5 times each power of
    /// ten, or only at the powers if there are many.
    pub fn log(values: impl Iterator<Item = f64>, label: impl Fn(f64) -> String) -> Self {
        let (least, most) = values
            .filter(|value| value.is_finite() && *value > 0.0)
            .fold((f64::INFINITY, 0.0_f64), |(least, most), value| {
                (least.min(value), most.max(value))
            });
        let (least, most) = if least <= most { (least, most) } else { (1.0, 10.0) };
        let (from, to) = (least / 1.25, most * 1.25);
        let powers = (from.log10().floor() as i32..=to.log10().ceil() as i32)
            .map(|power| 10_f64.powi(power));
        let steps: &[f64] = if to / from > 2_000.0 { &[1.0] } else { &[1.0, 2.0, 5.0] };
        let ticks = powers.flat_map(|power| steps.iter().map(move |step| step * power));
        let ticks = ticks
            .filter(|tick| (from..=to).contains(tick))
            .map(|tick| (tick, label(tick)))
            .collect();
        Self { from, to, log: true, ticks }
    }

    /// The place of a value on the axis, from 0 to 1.
    pub fn place(&self, value: f64) -> f64 {
        let place = if self.log {
            (value.max(self.from) / self.from).ln() / (self.to / self.from).ln()
        } else {
            (value - self.from) / (self.to - self.from)
        };
        place.clamp(0.0, 1.0)
    }
}

/// A panel with its axes, in which data can be placed.
pub struct Frame<'a, 'b> {
    area: &'a Area<'b>,
    x: &'a Scale,
    y: &'a Scale,
    left: i32,
    top: i32,
    width: f64,
    height: f64,
}

impl<'a, 'b> Frame<'a, 'b> {
    pub fn draw(
        area: &'a Area<'b>,
        x: &'a Scale,
        y: &'a Scale,
        x_name: &str,
        y_name: &str,
    ) -> Drawn<Self> {
        let (width, height) = area.dim_in_pixel();
        let (left, top, right, bottom) = (74, 8, 24, 48);
        let (width, height) = (
            f64::from(width) - f64::from(left + right),
            f64::from(height) - f64::from(top + bottom),
        );
        let frame = Self { area, x, y, left, top, width, height };
        let (right, bottom) = (left + width as i32, top + height as i32);
        let label = |horizontal, vertical| {
            let font = (FONT, 12).into_font();
            TextStyle::from(font).color(&PALE).pos(Pos::new(horizontal, vertical))
        };
        for (value, name) in y.ticks.iter().filter(|(value, _)| (y.from..=y.to).contains(value)) {
            let (_, at) = frame.place(x.from, *value);
            area.draw(&PathElement::new(vec![(left, at), (right, at)], GRID))?;
            area.draw_text(name, &label(HPos::Right, VPos::Center), (left - 8, at))?;
        }
        for (value, name) in x.ticks.iter().filter(|(value, _)| (x.from..=x.to).contains(value)) {
            let (at, _) = frame.place(*value, y.from);
            area.draw(&PathElement::new(vec![(at, bottom), (at, bottom + 5)], PALE))?;
            area.draw_text(name, &label(HPos::Center, VPos::Top), (at, bottom + 9))?;
        }
        area.draw(&PathElement::new(vec![(left, bottom), (right, bottom)], PALE))?;
        let middle = ((left + right) / 2, (top + bottom) / 2);
        area.draw_text(x_name, &label(HPos::Center, VPos::Top), (middle.0, bottom + 28))?;
        let upwards = (FONT, 12).into_font().transform(FontTransform::Rotate270);
        let upwards = TextStyle::from(upwards).color(&PALE).pos(Pos::new(HPos::Center, VPos::Top));
        area.draw_text(y_name, &upwards, (6, middle.1))?;
        Ok(frame)
    }

    pub fn place(&self, x: f64, y: f64) -> (i32, i32) {
        let (x, y) = (self.x.place(x) * self.width, (1.0 - self.y.place(y)) * self.height);
        (self.left + x.round() as i32, self.top + y.round() as i32)
    }

    pub fn line(&self, points: &Points, style: &Style) -> Drawn {
        let places: Vec<(i32, i32)> = points.iter().map(|(x, y)| self.place(*x, *y)).collect();
        stroke(self.area, &places, style)
    }
}
