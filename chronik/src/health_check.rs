//! `chronik health-check`: the health check of the images, which have no shell and serve every role. It reads the
//! command line of the container's first process, and requests `/readyz` from what that runs.
//!
//! Invariant: it succeeds only if each of those services has reported that it is ready.

use std::ffi::{OsStr, OsString};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use anyhow::{Context as _, anyhow, bail};
use chronik_commands::iceberg::{IcebergArgs, service};
use chronik_commands::{output, usage};
use clap::Parser as _;

use crate::arguments::{CliArguments, Command, ServiceArgs};
use crate::http_port::HttpPort;
use crate::{dev, service_name};

/// The default of `http-listen` in `chronik-iceberg`.
const ICEBERG_LISTEN: &str = "127.0.0.1:9647";

pub async fn run() -> anyhow::Result<()> {
    let line = chronik_os::first_process_arguments()
        .context("cannot read the first process's arguments; this command is for containers")?;
    match parse_process_command(&line)? {
        Command::Dev(arguments) => dev::check_health(&arguments).await?,
        command => load_service_http_port(command)?.check_ready().await?,
    }
    output::print_line("ready")
}

/// `line` has a zero byte after each argument. An init program, as of `docker run --init`, may come before Chronik.
fn parse_process_command(line: &[u8]) -> anyhow::Result<Command> {
    let is_ours = |word: &OsString| {
        let name = Path::new(word).file_name().and_then(OsStr::to_str);
        name.is_some_and(|name| name.starts_with("chronik"))
    };
    let line = line.strip_suffix(b"\0").unwrap_or(line);
    let mut words: Vec<OsString> = line
        .split(|byte| *byte == 0)
        .map(|word| OsStr::from_bytes(word).to_owned())
        .skip_while(|word| !is_ours(word))
        .collect();
    let program = words.first().and_then(|word| Path::new(word).file_name());
    if program.is_some_and(|name| name == service::PROGRAM) {
        words.insert(1, "iceberg".into());
    } else if let Some(service) = program.and_then(service_name::from_program_name) {
        words.insert(1, service.into());
        if words.len() == 2 {
            // Without any flag, `chronik broker` would print its help.
            return service_without_flags(service);
        }
    }
    let parsed = CliArguments::try_parse_from(words);
    let parsed = parsed
        .map_err(|_| anyhow!("the first process is not Chronik; this command is for containers"))?;
    Ok(parsed.command)
}

/// A service that has all its settings from the environment.
fn service_without_flags(service: &str) -> anyhow::Result<Command> {
    fn role<S: clap::Parser + clap::Args, C: clap::Subcommand>() -> anyhow::Result<ServiceArgs<S, C>>
    {
        Ok(ServiceArgs {
            service: S::try_parse_from(["chronik"])?,
            command: None,
        })
    }
    Ok(match service {
        "controller" => Command::Controller(role()?),
        "broker" => Command::Broker(role()?),
        _ => Command::Gateway(role()?),
    })
}

/// Loads the settings as the service has done. A health check has the container's environment and working folder.
fn load_service_http_port(command: Command) -> anyhow::Result<HttpPort> {
    let (name, listen, tls) = match command {
        Command::Controller(ServiceArgs {
            service,
            command: None,
        }) => {
            let config = service.load().map_err(anyhow::Error::msg)?;
            (
                "the controller",
                config.rest_listen.to_string(),
                config.http_tls,
            )
        }
        Command::Broker(ServiceArgs {
            service,
            command: None,
        }) => {
            let config = service.load().map_err(anyhow::Error::msg)?;
            (
                "the broker",
                config.http_listen.to_string(),
                config.http_tls,
            )
        }
        Command::Gateway(ServiceArgs {
            service,
            command: None,
        }) => {
            let config =
                chronik_gateway::config::load_config(service).map_err(anyhow::Error::msg)?;
            ("the gateway", config.http_listen, config.http_tls)
        }
        Command::Iceberg(IcebergArgs {
            arguments,
            command: None,
        }) => return load_iceberg_http_port(&arguments),
        _ => bail!("the first process runs neither a service nor `chronik dev`"),
    };
    Ok(HttpPort {
        name: name.to_owned(),
        address: connect_address(listen),
        cert_file: tls.cert_file,
    })
}

/// The settings of `chronik-iceberg` are defined in that program, so this reads only those of its port.
fn load_iceberg_http_port(arguments: &[OsString]) -> anyhow::Result<HttpPort> {
    let words = Vec::from_iter(arguments.iter().map(|word| word.to_string_lossy()));
    let file = words
        .iter()
        .enumerate()
        .find_map(|(at, word)| match &**word {
            "--config" => words.get(at + 1).map(|file| &**file),
            word => word.strip_prefix("--config="),
        });
    let mut settings = toml::Table::new();
    if let Some(file) = file {
        let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {file}"))?;
        settings = toml::from_str(&text).map_err(|_| anyhow!("{file} is not valid TOML"))?;
    }
    let variable = usage::env_variable("CHRONIK_ICEBERG_HTTP_LISTEN");
    let listen = variable.as_deref().and_then(OsStr::to_str);
    let listen = listen.or_else(|| settings.get("http-listen")?.as_str());
    Ok(HttpPort {
        name: service::PROGRAM.to_owned(),
        address: connect_address(listen.unwrap_or(ICEBERG_LISTEN).to_owned()),
        cert_file: None,
    })
}

/// A port that listens on every address is reached through loopback.
fn connect_address(listen: String) -> String {
    match listen.parse::<SocketAddr>() {
        Ok(SocketAddr::V4(address)) if address.ip().is_unspecified() => {
            format!("{}:{}", Ipv4Addr::LOCALHOST, address.port())
        }
        Ok(SocketAddr::V6(address)) if address.ip().is_unspecified() => {
            format!("[{}]:{}", Ipv6Addr::LOCALHOST, address.port())
        }
        _ => listen,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(line: &str) -> anyhow::Result<Command> {
        parse_process_command((line.replace(' ', "\0") + "\0").as_bytes())
    }

    #[test]
    fn the_port_is_found_for_each_way_to_start_a_service() {
        for (line, expected) in [
            (
                "/bin/chronik controller --rest-listen 127.0.0.1:81",
                "127.0.0.1:81",
            ),
            (
                "/sbin/docker-init -- /bin/chronik-controller --rest-listen 127.0.0.1:82",
                "127.0.0.1:82",
            ),
            ("chronik-controller", "127.0.0.1:8080"),
        ] {
            assert_eq!(
                load_service_http_port(command(line).unwrap())
                    .unwrap()
                    .address,
                expected
            );
        }
        assert!(matches!(
            command("chronik dev --listen ::"),
            Ok(Command::Dev(_))
        ));
        assert_eq!(connect_address("0.0.0.0:1".to_owned()), "127.0.0.1:1");
        assert_eq!(connect_address("[::]:1".to_owned()), "[::1]:1");
    }

    #[test]
    fn the_port_of_the_iceberg_service_is_that_of_its_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "http-listen = '0.0.0.0:83'\n[catalog]\n").unwrap();
        let file = file.path().display();
        for (line, expected) in [
            (
                format!("/bin/chronik-iceberg --config {file}"),
                "127.0.0.1:83",
            ),
            (
                format!("init -- chronik iceberg --config={file}"),
                "127.0.0.1:83",
            ),
            ("chronik-iceberg".to_owned(), ICEBERG_LISTEN),
        ] {
            assert_eq!(
                load_service_http_port(command(&line).unwrap())
                    .unwrap()
                    .address,
                expected
            );
        }
    }

    #[test]
    fn another_first_process_is_never_healthy() {
        for line in ["", "/sbin/init", "chronik top", "chronik broker list"] {
            assert!(
                command(line).and_then(load_service_http_port).is_err(),
                "{line}"
            );
        }
    }
}
