//! `skua generate`: prints the files of `packaging/`, for people who have only the binary.

use clap::{Subcommand, ValueEnum};

#[derive(Subcommand)]
pub(crate) enum What {
    /// A dashboard for Grafana
    Grafana,
    /// Alert rules for Prometheus
    Alerts,
    /// Scrape jobs for Prometheus
    Scrape,
    /// A unit for systemd
    Systemd {
        #[arg(value_enum, default_value = "broker")]
        server: Server,
    },
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Server {
    Broker,
    Namesrv,
    Controller,
}

macro_rules! packaged {
    ($path:literal) => {
        include_str!(concat!("../../../../packaging/", $path))
    };
}

pub(crate) fn text(what: &What) -> &'static str {
    match what {
        What::Grafana => packaged!("grafana/skua.json"),
        What::Alerts => packaged!("prometheus/alerts.yml"),
        What::Scrape => packaged!("prometheus/scrape.yml"),
        What::Systemd { server: Server::Broker } => packaged!("systemd/skua-broker.service"),
        What::Systemd { server: Server::Namesrv } => packaged!("systemd/skua-namesrv.service"),
        What::Systemd { server: Server::Controller } => {
            packaged!("systemd/skua-controller.service")
        }
    }
}
