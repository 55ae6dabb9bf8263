//! Draws all workloads: how many times better Skua is than Java.

use std::error::Error;
use std::fs;
use std::path::Path;

use plotters::prelude::*;
use plotters::style::TextStyle;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use crate::metrics::{Competitor, Metrics};
use crate::table::{by_time, ratio};

const WIDTH: i32 = 900;
const BAR: i32 = 22;
const GAP: i32 = 6;
const LABELS: i32 = 410;
const RIGHT: i32 = 80;
const HEAD: i32 = 94;
const FOOT: i32 = 34;
/// Multiples with a grid line.
const LINES: [f64; 10] = [0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0];

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

const PAPER: RGBColor = WHITE;
const INK: RGBColor = RGBColor(0x1f, 0x23, 0x28);
const MUTED: RGBColor = RGBColor(0x59, 0x63, 0x6e);
const FAINT: RGBColor = RGBColor(0xd8, 0xde, 0xe4);
const GOOD: RGBColor = RGBColor(0x1a, 0x7f, 0x37);
const SHORT: RGBColor = RGBColor(0xbc, 0x4c, 0x00);
const PLAIN: RGBColor = RGBColor(0x26, 0x67, 0xa0);

/// The colours for readers with a dark page.
const DARK: [(RGBColor, &str); 7] = [
    (PAPER, "#0d1117"),
    (INK, "#e6edf3"),
    (MUTED, "#9198a1"),
    (FAINT, "#30363d"),
    (GOOD, "#3fb950"),
    (SHORT, "#f0883e"),
    (PLAIN, "#58a6ff"),
];

pub(crate) fn draw(metrics: &Metrics, file: &Path) -> Outcome {
    let bars: Vec<(String, f64)> = metrics
        .works()
        .into_iter()
        .filter_map(|work| better(metrics, work))
        .filter(|(_, ratio)| ratio.is_finite() && *ratio > 0.0)
        .collect();
    let floors = || bars.iter().filter_map(|(name, _)| floor(metrics, name));
    let ratios = || bars.iter().map(|(_, ratio)| *ratio).chain(floors());
    let (least, most) = (ratios().fold(0.8, f64::min), ratios().fold(2.0, f64::max));
    let below = HEAD + BAR * bars.len() as i32;
    {
        let size = (WIDTH as u32, (below + FOOT) as u32);
        let area = SVGBackend::new(file, size).into_drawing_area();
        area.fill(&PAPER)?;
        let title = "How many times better Skua is than RocketMQ 5.5.0 for Java";
        area.draw(&Text::new(title, (16, 12), text(17, INK)))?;
        let legend = "A longer bar is better: more messages per second, less time, or less memory. \
                      A green mark shows the most that this machine can do.";
        area.draw(&Text::new(legend, (16, 36), text(12, MUTED)))?;
        let machine = &metrics.machine;
        area.draw(&Text::new(machine.line(), (16, 53), text(12, MUTED)))?;
        area.draw(&Text::new(machine.versions(), (16, 69), text(12, MUTED)))?;
        let at = |value: f64| {
            let share = (value / least).ln() / (most / least).ln();
            LABELS + (share.clamp(0.0, 1.0) * f64::from(WIDTH - LABELS - RIGHT)) as i32
        };
        for line in LINES.into_iter().filter(|line| (least..=most).contains(line)) {
            let color = if line == 1.0 { MUTED } else { FAINT };
            area.draw(&PathElement::new([(at(line), HEAD - 4), (at(line), below)], color))?;
            let name = if line == 1.0 { "Java".to_owned() } else { format!("{line}×") };
            area.draw(&Text::new(name, (at(line), below + 6), centred(12, MUTED)))?;
        }
        for (nth, (name, ratio)) in bars.iter().enumerate() {
            let top = HEAD + BAR * nth as i32;
            area.draw(&Text::new(name.as_str(), (LABELS - 8, top + 1), right(13, INK)))?;
            let (from, to) = (at(ratio.min(1.0)), at(ratio.max(1.0)));
            let color = if *ratio < 1.0 { SHORT } else { PLAIN };
            area.draw(&Rectangle::new(
                [(from, top - 1), (to, top - 1 + BAR - GAP)],
                color.filled(),
            ))?;
            if let Some(floor) = floor(metrics, name).map(at) {
                let tick = [(floor - 1, top - 2), (floor + 1, top + BAR - GAP)];
                area.draw(&Rectangle::new(tick, GOOD.filled()))?;
            }
            area.draw(&Text::new(format!("{ratio:.1}×"), (WIDTH - 16, top + 1), right(13, INK)))?;
        }
        area.present()?;
    }
    for_dark_pages(file)
}

/// The floor as a multiple of Java.
fn floor(metrics: &Metrics, work: &str) -> Option<f64> {
    let rate = |competitor| Some(metrics.of(work, competitor)?.median(|run| run.per_second));
    let ratio = rate(Competitor::Floor)? / rate(Competitor::Java)?;
    ratio.is_finite().then_some(ratio)
}

/// The name of a workload and how many times better Skua is, or `None` without figures of both.
fn better(metrics: &Metrics, work: &str) -> Option<(String, f64)> {
    let name = if by_time(work) { format!("{work}, p50") } else { work.to_owned() };
    Some((name, ratio(metrics, work)?))
}

fn text(size: i32, color: RGBColor) -> TextStyle<'static> {
    ("sans-serif", size).into_font().color(&color)
}

fn right(size: i32, color: RGBColor) -> TextStyle<'static> {
    text(size, color).pos(Pos::new(HPos::Right, VPos::Top))
}

fn centred(size: i32, color: RGBColor) -> TextStyle<'static> {
    text(size, color).pos(Pos::new(HPos::Center, VPos::Top))
}

/// Adds a style sheet with the dark colours to a file. A program that ignores it shows the light
/// colours.
fn for_dark_pages(file: &Path) -> Outcome {
    let drawn = fs::read_to_string(file)?;
    let of = |(RGBColor(red, green, blue), dark): (RGBColor, &str)| {
        let light = format!("#{red:02X}{green:02X}{blue:02X}");
        format!("[fill=\"{light}\"]{{fill:{dark}}}[stroke=\"{light}\"]{{stroke:{dark}}}")
    };
    let rules = DARK.map(of).concat();
    let style = format!("<style>@media (prefers-color-scheme:dark){{{rules}}}</style>");
    let head = drawn.find("<svg").and_then(|at| Some(at + drawn[at..].find('>')? + 1));
    let head = head.ok_or("no picture was drawn")?;
    fs::write(file, format!("{}\n{style}{}", &drawn[..head], &drawn[head..]))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Run;

    #[test]
    fn there_is_a_bar_for_each_work_of_both() {
        let mut metrics = Metrics::default();
        let run = |per_second, value| Run { per_second, value, p50_ms: 1.0, ..Run::default() };
        for (competitor, factor) in [(Competitor::Java, 1.0), (Competitor::Skua, 8.0)] {
            metrics.add(("send", None), competitor, run(100.0 * factor, None));
            metrics.add(("memory", Some("MiB")), competitor, run(0.0, Some(800.0 / factor)));
            metrics.add(("slower", None), competitor, run(100.0 / factor, None));
        }
        metrics.add(("alone", None), Competitor::Skua, run(1.0, None));
        let file = std::env::temp_dir().join(format!("skua-bench-{}.svg", std::process::id()));
        draw(&metrics, &file).expect("a picture");
        let text = fs::read_to_string(&file).expect("a file");
        fs::remove_file(&file).expect("a file");
        assert_eq!(text.matches("8.0×").count(), 2, "{text}");
        assert!(text.contains("0.1×") && !text.contains("alone"), "{text}");
    }
}
