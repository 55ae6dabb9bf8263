//! `skua generate`: prints the files of `packaging/`, for people who have only the binary.

use clap::{Subcommand, ValueEnum};

#[derive(Subcommand)]
pub(crate) enum GenerateCommand {
    /// A dashboard for Grafana
    Grafana,
    /// Alert rules for Prometheus
    Alerts,
    /// Scrape jobs for Prometheus
    Scrape,
    /// A unit for systemd
    Systemd {
        #[arg(value_enum, default_value = "broker")]
        server: ServerKind,
    },
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum ServerKind {
    Broker,
    Namesrv,
    Controller,
}

macro_rules! packaged {
    ($path:literal) => {
        include_str!(concat!("../../../../packaging/", $path))
    };
}

pub(crate) fn text(what: &GenerateCommand) -> &'static str {
    match what {
        GenerateCommand::Grafana => packaged!("grafana/skua.json"),
        GenerateCommand::Alerts => packaged!("prometheus/alerts.yml"),
        GenerateCommand::Scrape => packaged!("prometheus/scrape.yml"),
        GenerateCommand::Systemd { server: ServerKind::Broker } => {
            packaged!("systemd/skua-broker.service")
        }
        GenerateCommand::Systemd { server: ServerKind::Namesrv } => {
            packaged!("systemd/skua-namesrv.service")
        }
        GenerateCommand::Systemd { server: ServerKind::Controller } => {
            packaged!("systemd/skua-controller.service")
        }
    }
}
