//! `--watch`: repeats a command that only reads. A terminal shows the latest result, and a pipe gets each one.
//!
//! Invariant: once there has been a result, a failure is shown and the watch continues. An old result never looks new.

use std::pin::{Pin, pin};
use std::time::Duration;

use chronik_types::clock::now_ms;
use clap::Args;
use console::style;

use crate::access::{Access, OutputFormat};
use crate::screen::{Event, Screen};
use crate::{output, units};

/// The flags of every command that only reads.
#[derive(Args)]
pub struct Reading {
    #[command(flatten)]
    pub access: Access,
    /// Repeat every 2 seconds, or as given, until Ctrl-C. JSON output has one line for each round.
    #[arg(long, short = 'w', value_name = "SECONDS", value_parser = interval)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "2")]
    watch: Option<Duration>,
}

type Round<'a> = Pin<Box<dyn Future<Output = anyhow::Result<()>> + 'a>>;

pub struct Watch<'a> {
    pub access: &'a Access,
    pub interval: Duration,
    pub command: &'a dyn Fn() -> Round<'a>,
    /// Describes the command's own keys in the status line.
    pub keys: &'static str,
    /// Returns whether the key changes what the command prints.
    pub on_key: &'a dyn Fn(char) -> bool,
}

/// The outcome of one round. A command such as `cluster health` prints its result and then fails.
struct Frame {
    text: String,
    time_ms: i64,
    failure: Option<anyhow::Error>,
}

impl Reading {
    pub async fn run(
        &self,
        command: impl AsyncFn(&Access) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let access = &self.access;
        let command = || Box::pin(command(access)) as Round<'_>;
        let Some(interval) = self.watch else {
            return command().await;
        };
        Watch {
            access,
            interval,
            command: &command,
            keys: "",
            on_key: &|_| false,
        }
        .run()
        .await
    }
}

impl Watch<'_> {
    pub async fn run(&self) -> anyhow::Result<()> {
        // Before the screen opens, because the command may ask for a password.
        let mut frame = self.round(Duration::ZERO).await;
        if let Some(failure) = frame.failure.take_if(|_| frame.text.is_empty()) {
            return Err(failure);
        }
        if self.access.output == OutputFormat::Table && Screen::is_possible() {
            self.on_screen(frame).await
        } else {
            self.in_sequence(frame).await
        }
    }

    async fn round(&self, delay: Duration) -> Frame {
        tokio::time::sleep(delay).await;
        let captured = &self.access.capture.0;
        captured.replace(Some(String::new()));
        let failure = (self.command)().await.err();
        Frame {
            text: captured.take().unwrap_or_default(),
            time_ms: now_ms(),
            failure,
        }
    }

    async fn in_sequence(&self, mut frame: Frame) -> anyhow::Result<()> {
        loop {
            if self.access.output == OutputFormat::Table {
                frame.text = format!("{}\n{}\n", units::time(frame.time_ms), frame.text);
            }
            if !output::stream(frame.text.as_bytes())? {
                return Ok(());
            }
            if let Some(failure) = frame.failure {
                output::note(&format!("chronik: {failure:#}"));
            }
            frame = self.round(self.interval).await;
        }
    }

    async fn on_screen(&self, mut frame: Frame) -> anyhow::Result<()> {
        let mut screen = Screen::open()?;
        let mut next = pin!(self.round(self.interval));
        loop {
            let status = format!("{}  q quit{}", units::time(frame.time_ms), self.keys);
            screen.draw(&frame.page(), &status)?;
            tokio::select! {
                new = &mut next => {
                    frame.update(new);
                    next.set(self.round(self.interval));
                }
                event = screen.event() => match event {
                    Event::Quit => return Ok(()),
                    Event::Key(key) if (self.on_key)(key) => next.set(self.round(Duration::ZERO)),
                    Event::Key(_) | Event::Redraw => {}
                },
            }
        }
    }
}

impl Frame {
    /// A round without a result leaves the last one, with its time.
    fn update(&mut self, mut new: Self) {
        match new.failure.take_if(|_| new.text.is_empty()) {
            Some(failure) => self.failure = Some(failure.context("out of date")),
            None => *self = new,
        }
    }

    fn page(&self) -> String {
        let Some(failure) = &self.failure else {
            return self.text.clone();
        };
        format!(
            "{}\n\n{}",
            style(output::escaped(&format!("{failure:#}"))).red(),
            self.text
        )
    }
}

pub fn interval(text: &str) -> Result<Duration, &'static str> {
    let with_unit = || {
        units::parse_duration(text)
            .ok()
            .as_ref()
            .map(Duration::as_secs_f64)
    };
    let seconds = text.parse::<f64>().ok().or_else(with_unit);
    let seconds = seconds.filter(|seconds| (0.1..=86_400.0).contains(seconds));
    seconds
        .map(Duration::from_secs_f64)
        .ok_or("expected seconds from 0.1 to 86400, or a duration such as 500ms or 1m")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_round_marks_the_last_result_as_old() {
        let frame = |text: &str, time_ms, failure| Frame {
            text: text.to_owned(),
            time_ms,
            failure,
        };
        let mut shown = frame("first", 1, None);
        shown.update(frame("", 2, Some(anyhow::anyhow!("no\nanswer"))));
        assert_eq!(
            console::strip_ansi_codes(&shown.page()),
            "out of date: no\\nanswer\n\nfirst"
        );
        assert_eq!(shown.time_ms, 1);
        shown.update(frame("third", 3, None));
        assert_eq!((shown.page().as_str(), shown.time_ms), ("third", 3));
    }
}
