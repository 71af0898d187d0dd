//! `vedette status`: prints the fleet's status once, as text or JSON.

use crate::client::output::{render, summary, wrap};
use crate::client::sentinel::client::Client;
use crate::client::{Failure, SentinelOptions, print, print_json};
use crate::deploy::comparison::refresh_file_reports;

pub(in crate::cli) fn run(options: &SentinelOptions, json: bool, verbose: bool) -> Result<(), Failure> {
    let mut target = options.resolve()?;
    let mut client = Client::connect_any(&target)?;
    let mut status = client.status()?;
    target.update_members(&mut client, &status);
    refresh_file_reports(&target, &mut status);
    crate::base::model::problems::refresh(&mut status);
    if json {
        print_json(&status)?;
    } else {
        print(wrap::to_terminal(render::status(&status, verbose)))?;
    }
    if summary::is_healthy(&status) { Ok(()) } else { Err(Failure::silent(1)) }
}
