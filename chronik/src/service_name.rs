//! Finds the service that a link such as `chronik-broker` is named after. The packages have these links, and they are
//! the entry points of the images for one service.

use std::ffi::OsStr;
use std::path::Path;

const SERVICES: [&str; 3] = ["controller", "broker", "gateway"];

pub fn from_program_name(program: &OsStr) -> Option<&'static str> {
    let name = Path::new(program).file_name()?.to_str()?;
    let name = name.strip_prefix("chronik-")?;
    SERVICES.into_iter().find(|service| *service == name)
}
