//! `vedette status`: prints the fleet's status once, as text or JSON.

use super::client::Client;
use super::width::fitted;
use super::{Failure, SentinelOptions, print, print_json, render};

pub(super) fn run(options: &SentinelOptions, json: bool) -> Result<(), Failure> {
    let status = Client::connect(options)?.status()?;
    if json {
        print_json(&status)?;
    } else {
        print(fitted(render::status(&status)))?;
    }
    if render::is_healthy(&status) { Ok(()) } else { Err(Failure::silent(1)) }
}
