//! GEOADD, GEOPOS, GEOHASH and GEODIST. Positions are stored as sorted set scores.

use super::args::{float, is};
use super::notify::{Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::c_number::fixed_point;
use crate::base::stdx::geohash::{self, Point};
use crate::data::store::ZSet;

/// Parses and validates a longitude and latitude.
pub(super) fn point(longitude: &[u8], latitude: &[u8]) -> Result<Point, CommandError> {
    let point = Point { longitude: float(longitude)?, latitude: float(latitude)? };
    if !point.is_on_map() {
        let Point { longitude, latitude } = point;
        return Err(CommandError::Text(format!(
            "ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"
        )));
    }
    Ok(point)
}

/// Parses a distance unit into its length in metres.
pub(super) fn unit_m(arg: &[u8]) -> Result<f64, CommandError> {
    match arg.to_ascii_lowercase().as_slice() {
        b"m" => Ok(1.0),
        b"km" => Ok(1000.0),
        b"ft" => Ok(0.3048),
        b"mi" => Ok(1609.34),
        _ => Err("ERR unsupported unit provided. please use M, KM, FT, MI".into()),
    }
}

pub(super) fn position_of(zset: &ZSet, member: &[u8]) -> Option<Point> {
    zset.score(member).map(geohash::decode)
}

pub(super) fn reply_distance(reply: &mut Writer<'_>, distance: f64) {
    reply.bulk(fixed_point(distance, 4).as_bytes());
}

/// Writes a coordinate with up to 17 decimals, as Redis 7.0 prints a `long double`.
fn reply_coordinate(reply: &mut Writer<'_>, value: f64) {
    if reply.has_latest_forms() {
        return reply.double(value);
    }
    let text = fixed_point(value, 17);
    let text = text.trim_end_matches('0').trim_end_matches('.');
    reply.double_text(if text == "-0" { "0" } else { text });
}

pub(super) fn reply_point(reply: &mut Writer<'_>, point: Point) {
    reply.array(2);
    reply_coordinate(reply, point.longitude);
    reply_coordinate(reply, point.latitude);
}

/// Executed and propagated as a ZADD.
fn geoadd(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let is_option = |arg: &&&[u8]| ["nx", "xx", "ch"].iter().any(|name| is(arg, name));
    let options = argv[2..].iter().take_while(is_option).count();
    let given = |name| argv[2..2 + options].iter().any(|arg| is(arg, name));
    let triples = &argv[2 + options..];
    if !triples.len().is_multiple_of(3) || given("nx") && given("xx") {
        return Err(CommandError::Syntax);
    }
    let mut command: Vec<Vec<u8>> = vec![b"ZADD".to_vec()];
    command.extend(argv[1..2 + options].iter().map(|arg| arg.to_vec()));
    for triple in triples.as_chunks::<3>().0 {
        let place = point(triple[0], triple[1])?;
        command.extend([geohash::encode(place).to_string().into_bytes(), triple[2].to_vec()]);
    }
    let args: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
    super::zsets::zadd(ctx, &args, reply)?;
    ctx.effects.rewrite(command);
    Ok(())
}

fn geopos(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let zset = ctx.read_zset(argv[1])?;
    reply.array(argv.len() - 2);
    for member in &argv[2..] {
        match zset.and_then(|zset| position_of(zset, member)) {
            Some(point) => reply_point(reply, point),
            None => reply.null_array(),
        }
    }
    Ok(())
}

fn geohash_text(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let zset = ctx.read_zset(argv[1])?;
    reply.array(argv.len() - 2);
    for member in &argv[2..] {
        match zset.and_then(|zset| position_of(zset, member)) {
            Some(point) => reply.bulk(&geohash::text(point)),
            None => reply.null(),
        }
    }
    Ok(())
}

fn geodist(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let metres = match &argv[4..] {
        [] => 1.0,
        [arg] => unit_m(arg)?,
        _ => return Err(CommandError::Syntax),
    };
    let zset = ctx.read_zset(argv[1])?;
    match zset.and_then(|zset| Some((position_of(zset, argv[2])?, position_of(zset, argv[3])?))) {
        Some((from, to)) => reply_distance(reply, geohash::distance_m(from, to) / metres),
        None => reply.null(),
    }
    Ok(())
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("geoadd", AtLeast(5), WRITE | DENYOOM, "Adds members with their positions.")
        .acl(acl::GEO).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Geo, "3.2.0", "O(log(N))")
        .args("key:key [condition@6.2.0(NX|XX)] [CH=change:token@6.2.0] \
               longitude_latitude_member(longitude:double latitude:double member)...")
        .history(&[("6.2.0", "`CH`, `NX`, `XX`.")])
        .data(geoadd).notify(Notify::Key(class::ZSET, "zadd")),
    Command::new("geopos", AtLeast(2), READONLY, "Returns the positions of members.")
        .acl(acl::GEO).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Geo, "3.2.0", "O(N)").args("key:key member...")
        .data(geopos),
    Command::new("geohash", AtLeast(2), READONLY, "Returns the positions of members as geohashes.")
        .acl(acl::GEO).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Geo, "3.2.0", "O(log(N))").args("key:key member...")
        .data(geohash_text),
    Command::new("geodist", AtLeast(4), READONLY, "Returns the distance between two members.")
        .acl(acl::GEO).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Geo, "3.2.0", "O(log(N))").args("key:key member1 member2 [unit(M|KM|FT|MI)]")
        .data(geodist),
];
