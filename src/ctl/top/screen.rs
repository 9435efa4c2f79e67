//! The live table: terminal modes, keys and signals.

use std::io::{IsTerminal as _, Read as _, stdin, stdout};
use std::time::Duration;

use clap::ValueEnum;
use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use signal_hook::consts::{SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGWINCH};
use signal_hook::low_level::emulate_default_handler;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{self, Sender};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep_until};

use super::cluster::Cluster;
use super::report::{Query, Report};
use super::sample::MemberLoad;
use super::{table, text};
use crate::cli::{Exit, write_out};

/// The alternate screen, without a cursor and without wrapping, in case the terminal disagrees about a character's width.
const ENTER: &[u8] = b"\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &[u8] = b"\x1b[?7h\x1b[?25h\x1b[?1049l";
const ESCAPE: u8 = 0x1b;

enum Event {
    Sample(Vec<MemberLoad>),
    Key(u8),
    Signal(i32),
}

pub fn is_available() -> bool {
    // The kernel stops a background job that changes the terminal's modes.
    let is_background = termios::tcgetpgrp(stdout()).is_ok_and(|group| group != rustix::process::getpgrp());
    stdout().is_terminal() && !is_background && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}

/// The terminal's width and height.
pub fn size() -> Option<(usize, usize)> {
    let size = termios::tcgetwinsize(stdout()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 0)?;
    Some((size.ws_col.into(), size.ws_row.into()))
}

pub async fn run(
    cluster: Cluster,
    mut members: Vec<MemberLoad>,
    mut query: Query,
    interval: Duration,
) -> Result<(), Exit> {
    let (sender, mut events) = mpsc::channel(1);
    forward_signals(&sender)?;
    let (mut screen, mut is_paused) = (Screen::enter()?, false);
    spawn_local(forward_samples(cluster, interval, sender.clone()));
    if stdin().is_terminal() {
        std::thread::Builder::new().spawn(move || forward_keys(&sender))?;
    }
    loop {
        let frame = draw(&Report::new(&members, &query), is_paused)?;
        let mut event = events.recv().await;
        // Drawing would clear the user's selection.
        while is_paused && matches!(event, Some(Event::Sample(_))) {
            event = events.recv().await;
        }
        match event {
            Some(Event::Sample(sample)) => members = sample,
            Some(Event::Key(b's' | b'>')) => query.sort = cycle(query.sort, 1),
            Some(Event::Key(b'S' | b'<')) => query.sort = cycle(query.sort, -1),
            Some(Event::Key(b'v' | b'\t')) => query.by = cycle(query.by, 1),
            Some(Event::Key(b' ')) => is_paused = !is_paused,
            Some(Event::Key(b'q' | b'Q')) | None => {
                drop(screen);
                // The IDs stay in sight for `top kill`.
                return write_out((frame.join("\n") + "\n").as_bytes());
            }
            Some(Event::Key(_) | Event::Signal(SIGWINCH)) => {}
            Some(Event::Signal(number)) => {
                drop(screen);
                // Returns only when a stopped process continues.
                emulate_default_handler(number)?;
                screen = Screen::enter()?;
            }
        }
    }
}

fn cycle<T: ValueEnum + Copy + PartialEq>(value: T, step: isize) -> T {
    let all = T::value_variants();
    let at = all.iter().position(|other| *other == value).unwrap_or(0);
    all[(at + all.len()).saturating_add_signed(step) % all.len()]
}

fn flag_value(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Returns the lines of the report.
fn draw(report: &Report, is_paused: bool) -> Result<Vec<String>, Exit> {
    let (width, height) = size().unwrap_or((80, 24));
    let lines = text::lines(report, Some(width), Some(height - 1));
    let (mut output, mut is_title) = ("\x1b[H".to_owned(), false);
    for line in &lines {
        output +=
            &if is_title { format!("\x1b[7m{line:width$}\x1b[m\r\n") } else { format!("\x1b[K{line}\r\n") };
        is_title = line.is_empty();
    }
    let (sort, view) = (flag_value(report.sort), flag_value(report.by));
    let pause = if is_paused { "PAUSED" } else { "pause" };
    let keys = format!("[s] sort: {sort}   [v] view: {view}   [space] {pause}   [q] quit");
    output += &format!("\x1b[J\x1b[{height}H{}", table::shorten(&keys, width));
    write_out(output.as_bytes())?;
    Ok(lines)
}

async fn forward_samples(mut cluster: Cluster, interval: Duration, events: Sender<Event>) {
    let mut polled_at = Instant::now();
    while !events.is_closed() {
        sleep_until(polled_at + interval).await;
        polled_at = Instant::now();
        events.send(Event::Sample(cluster.sample().await)).await.ok();
    }
}

fn forward_signals(events: &Sender<Event>) -> Result<(), Exit> {
    for number in [SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGTSTP, SIGCONT, SIGWINCH] {
        let (mut signals, events) = (signal(SignalKind::from_raw(number))?, events.clone());
        spawn_local(async move {
            while signals.recv().await.is_some() && events.send(Event::Signal(number)).await.is_ok() {}
        });
    }
    Ok(())
}

fn forward_keys(events: &Sender<Event>) {
    let mut input = [0; 64];
    while let Ok(count @ 1..) = stdin().read(&mut input) {
        // The sequences of function keys end in letters.
        for key in input[..count].iter().take_while(|key| **key != ESCAPE) {
            events.blocking_send(Event::Key(*key)).ok();
        }
    }
}

/// Restores the terminal when dropped. Has no modes if standard input is not a terminal.
struct Screen(Option<Termios>);

impl Screen {
    fn enter() -> Result<Screen, Exit> {
        let screen = Screen(termios::tcgetattr(stdin()).ok());
        if let Some(mut modes) = screen.0.clone() {
            modes.local_modes -= LocalModes::ECHO | LocalModes::ICANON;
            modes.special_codes[SpecialCodeIndex::VMIN] = 1;
            termios::tcsetattr(stdin(), OptionalActions::Now, &modes).map_err(std::io::Error::from)?;
        }
        write_out(ENTER)?;
        Ok(screen)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Both fail only if the terminal was closed.
        write_out(LEAVE).ok();
        if let Some(modes) = &self.0 {
            termios::tcsetattr(stdin(), OptionalActions::Now, modes).ok();
        }
    }
}
