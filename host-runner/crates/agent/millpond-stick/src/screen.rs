//! The PC's screen. It fits the 80 by 25 characters of a BIOS's text mode.

use std::convert::Infallible;
use std::io::Write as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::WaitingStage;
use pairing::Words;
use qrcode::render::unicode::Dense1x2;
use qrcode::{EcLevel, QrCode};

use crate::pc::Pc;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const COLUMNS: usize = 80;
const ROWS: usize = 25;
/// What the largest code leaves.
const TEXT_COLUMNS: usize = 38;
const CODE_ROWS: usize = 21;

const HIDE_CURSOR_AND_GO_HOME: &str = "\x1b[?25l\x1b[H";
const ERASE_TO_END_OF_LINE: &str = "\x1b[K";
const ERASE_BELOW: &str = "\x1b[J";
const PLAIN: &str = "\x1b[0m";
const BRIGHT: &str = "\x1b[1;37m";
const YELLOW: &str = "\x1b[1;33m";

struct Screen {
    stage: WaitingStage,
    name: String,
    address: Option<IpAddr>,
    words: Words,
    fingerprint: String,
    problems: Vec<String>,
}

/// Keeps looking at the PC, and draws it on the standard output.
pub async fn keep_current(pc: &Arc<Pc>) -> Infallible {
    loop {
        let lines = Screen::of(pc)
            .lines()
            .join(&format!("{ERASE_TO_END_OF_LINE}\r\n"));

        // Each pass draws over whatever the kernel has printed. A PC without a screen is still found.
        let mut screen = std::io::stdout();
        let _no_screen =
            write!(screen, "{HIDE_CURSOR_AND_GO_HOME}{lines}{ERASE_BELOW}").and_then(|()| screen.flush());

        tokio::time::sleep(REFRESH_INTERVAL).await;
        pc.refresh().await;
    }
}

impl Screen {
    fn of(pc: &Pc) -> Self {
        let state = pc.state();
        let problems = state
            .survey
            .problems()
            .into_iter()
            .map(|problem| problem.to_string());

        Self {
            stage: state.stage,
            name: state.name.clone(),
            address: state.survey.addresses.first().copied(),
            words: pc.identity.words,
            fingerprint: pki::self_signed::fingerprint(&pc.identity.certificate),
            problems: problems
                .chain(state.failure.iter().map(|failure| failure.message.clone()))
                .collect(),
        }
    }

    fn lines(&self) -> Vec<String> {
        let (text, code) = (self.text(), self.code());
        let side_by_side = (0..CODE_ROWS).map(|row| {
            let (style, text) = text
                .get(row)
                .map_or((PLAIN, ""), |(style, text)| (*style, text.as_str()));
            let code = code.lines().nth(row).unwrap_or_default();
            format!("{style}{text:TEXT_COLUMNS$.TEXT_COLUMNS$}{BRIGHT}{code}{PLAIN}")
        });

        // A line that fills its row would wrap, and scroll the screen.
        let problems = self
            .problems
            .iter()
            .flat_map(|problem| wrap(problem, COLUMNS - 1));
        let problems = problems.map(|line| format!("{YELLOW}{line}{PLAIN}"));
        side_by_side.chain(problems).take(ROWS).collect()
    }

    fn text(&self) -> Vec<(&'static str, String)> {
        let plain = |text: &str| (PLAIN, format!(" {text}"));
        let bright = |text: &str| (BRIGHT, format!(" {text}"));
        let address = self
            .address
            .map_or("none yet".to_owned(), |address| address.to_string());

        let mut lines = vec![
            bright(concat!("Millpond ", env!("CARGO_PKG_VERSION"))),
            plain(describe(self.stage)),
            plain(""),
            bright(&format!("Name     {}", self.name)),
            bright(&format!("Address  {address}")),
            plain(""),
            plain("Four words"),
            bright(&self.words.to_string()),
            plain(""),
        ];
        if self.address.is_none() {
            return lines;
        }

        lines.extend([
            plain("To add this PC, drag it into your"),
            plain("pool on the map."),
            plain(""),
            plain("No pool yet? Scan the code, or open"),
            bright(&format!("https://{address}")),
            plain(""),
            plain("The browser warns of a certificate."),
            plain("Go on if its SHA-256 fingerprint is"),
        ]);
        lines.extend(wrap(&self.fingerprint, 33).iter().map(|line| plain(line)));
        lines
    }

    fn code(&self) -> String {
        let link = self
            .address
            .map(|address| format!("https://{address}/#{}", self.words.hyphenated()));
        let code = link.and_then(|link| QrCode::with_error_correction_level(link, EcLevel::L).ok());

        // The screen is black, so the characters draw the light modules.
        let draw = |code: QrCode| {
            code.render()
                .dark_color(Dense1x2::Light)
                .light_color(Dense1x2::Dark)
                .build()
        };
        code.map(draw).unwrap_or_default()
    }
}

fn describe(stage: WaitingStage) -> &'static str {
    match stage {
        WaitingStage::Ready | WaitingStage::Unknown => "Waiting to be installed.",
        WaitingStage::Checking => "Checking this PC...",
        WaitingStage::Erasing => "Preparing the disks...",
        WaitingStage::Copying => "Copying the system...",
        WaitingStage::Configuring => "Setting up the system...",
        WaitingStage::Restarting => "Restarting...",
        WaitingStage::Installed => "Installed, and not in a pool yet.",
    }
}

fn wrap(text: &str, columns: usize) -> Vec<String> {
    let characters: Vec<char> = text.chars().filter(|character| !character.is_control()).collect();
    characters.chunks(columns).map(String::from_iter).collect()
}

#[cfg(test)]
mod tests {
    use api::WaitingProblem;

    use super::*;

    #[test]
    fn longest_content_fits_a_text_mode_screen() {
        let problems = [
            WaitingProblem::NoCable,
            WaitingProblem::NoDisk,
            WaitingProblem::VirtualizationOff,
        ];
        let screen = Screen {
            stage: WaitingStage::Installed,
            name: "n".repeat(63),
            address: Some([192, 168, 100, 200].into()),
            words: "abstract accident acoustic announce".parse().unwrap(),
            fingerprint: pki::self_signed::fingerprint(b"certificate"),
            problems: problems
                .iter()
                .map(ToString::to_string)
                .chain(["x".repeat(500)])
                .collect(),
        };

        let unstyled = |line: &String| {
            [PLAIN, BRIGHT, YELLOW]
                .iter()
                .fold(line.clone(), |line, style| line.replace(style, ""))
        };
        let lines: Vec<String> = screen.lines().iter().map(unstyled).collect();
        assert_eq!(lines.len(), ROWS);
        assert!(lines.iter().all(|line| line.chars().count() < COLUMNS));
        assert!(screen.code().lines().count() <= CODE_ROWS);

        let end_of_fingerprint = &screen.fingerprint[66..];
        let problems = problems.map(|problem| problem.to_string());
        for text in problems
            .iter()
            .map(String::as_str)
            .chain(["abstract accident acoustic announce", end_of_fingerprint])
        {
            assert!(lines.iter().any(|line| line.contains(text)), "{text}");
        }
    }
}
