//! QR codes as SVG pictures.

use std::fmt::Write as _;

use maud::{Markup, html};
use qrcode::{Color, EcLevel, QrCode};

use super::visit::Visit;

/// The light border that scanners need, in dots.
const BORDER: usize = 3;

/// A link for wallets on this device, and its QR code for others. Scanners read capital letters
/// faster, so `has_one_case` says that the link may be written in them.
pub(super) fn link(visit: &Visit, link: &str, has_one_case: bool) -> Markup {
    let code = if has_one_case { link.to_uppercase() } else { link.to_owned() };
    html! {
        a #code.code href=(link) target=[visit.is_modal.then_some("_top")] {
            (picture(&code, visit.language.text("page.code")))
        }
    }
}

/// Draws a QR code of `text`, or nothing if the text is too long for one. `label` is for screen readers.
pub(in crate::web) fn picture(text: &str, label: &str) -> Markup {
    // A screen has no dirt, so the lowest correction gives the largest dots.
    let Ok(code) = QrCode::with_error_correction_level(text, EcLevel::L) else { return html! {} };
    let width = code.width();
    let colors = code.to_colors();
    let mut path = String::new();
    for (row, dots) in colors.chunks(width).enumerate() {
        let mut column = 0;
        for run in dots.chunk_by(|a, b| a == b) {
            if run[0] == Color::Dark {
                let (x, y, length) = (column + BORDER, row + BORDER, run.len());
                // Writing to a string cannot fail.
                let _ = write!(path, "M{x} {y}h{length}v1h-{length}z");
            }
            column += run.len();
        }
    }
    let size = width + 2 * BORDER;
    html! {
        svg.qr viewBox=(format!("0 0 {size} {size}")) role="img" aria-label=(label) shape-rendering="crispEdges" {
            path d=(path) {}
        }
    }
}
