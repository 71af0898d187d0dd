//! GEOSEARCH, GEOSEARCHSTORE and the older GEORADIUS commands.

use super::args::{int, int32, is, store_destination};
use super::geo::{point, position_of, reply_distance, reply_point, unit_m};
use super::notify::{Events, Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::geohash::{self, Cell, Point, Polygon, Search, Shape};
use crate::base::stdx::number::parse_f64;
use crate::data::store::listpack::Element;
use crate::data::store::tree::Scored;
use crate::data::store::{SmallBytes, ZSet};

/// Number of members visited between checks of the result limit.
const RANKS_AT_A_TIME: usize = 64;

/// The argument syntax of each command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// GEORADIUS: starts with longitude, latitude, radius and unit.
    Radius,
    /// GEORADIUSBYMEMBER: member, radius, unit.
    RadiusByMember,
    /// GEOSEARCH: everything is given as options.
    Search,
    SearchStore,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Unsorted,
    Nearest,
    Farthest,
}

struct Query<'a> {
    center: Option<Point>,
    /// A center was given. `center` can still be `None` if the key does not exist.
    has_center: bool,
    shape: Option<(Shape, f64)>,
    /// Excludes `center` and `shape`.
    polygon: Option<Polygon>,
    with_distance: bool,
    with_hash: bool,
    with_point: bool,
    order: Order,
    /// 0 means no limit.
    count: usize,
    any: bool,
    store: Option<&'a [u8]>,
    store_distance: bool,
}

struct Found {
    member: SmallBytes,
    score: f64,
    point: Point,
    distance_m: f64,
}

fn number(arg: &[u8], error: &'static str) -> Result<f64, CommandError> {
    parse_f64(arg).ok_or(error.into())
}

fn circle(radius: &[u8], unit: &[u8]) -> Result<(Shape, f64), CommandError> {
    let radius = number(radius, "ERR need numeric radius")?;
    if radius < 0.0 {
        return Err("ERR radius cannot be negative".into());
    }
    Ok((Shape::Circle { radius }, unit_m(unit)?))
}

fn rectangle(width: &[u8], height: &[u8], unit: &[u8]) -> Result<(Shape, f64), CommandError> {
    let width = number(width, "ERR need numeric width")?;
    let height = number(height, "ERR need numeric height")?;
    if height < 0.0 || width < 0.0 {
        return Err("ERR height or width cannot be negative".into());
    }
    Ok((Shape::Box { width, height }, unit_m(unit)?))
}

/// Parses `count longitude latitude ...` and returns the number of arguments that it used.
fn polygon(args: &[&[u8]]) -> Result<(Polygon, usize), CommandError> {
    let count = int32(args[0]).map_err(|_| "ERR invalid number of vertices")?;
    let coordinates =
        usize::try_from(count).ok().filter(|count| *count >= 3).and_then(|count| args.get(1..=2 * count));
    let coordinates = coordinates.ok_or("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")?;
    let vertices = coordinates.as_chunks::<2>().0.iter().map(|pair| point(pair[0], pair[1]));
    Ok((Polygon::new(vertices.collect::<Result<_, _>>()?), 1 + coordinates.len()))
}

fn member_center(zset: Option<&ZSet>, member: &[u8]) -> Result<Option<Point>, CommandError> {
    match zset {
        None => Ok(None),
        Some(zset) => match position_of(zset, member) {
            Some(point) => Ok(Some(point)),
            None => Err("ERR could not decode requested zset member".into()),
        },
    }
}

impl<'a> Query<'a> {
    /// `zset` is the key's value. It is needed to reject a center member that does not exist.
    fn parse(
        form: Form,
        may_store: bool,
        argv: &[&'a [u8]],
        zset: Option<&ZSet>,
    ) -> Result<Query<'a>, CommandError> {
        let mut query = Query {
            center: None,
            has_center: false,
            shape: None,
            polygon: None,
            with_distance: false,
            with_hash: false,
            with_point: false,
            order: Order::Unsorted,
            count: 0,
            any: false,
            store: None,
            store_distance: false,
        };
        let options = match form {
            Form::Radius => {
                query.center = Some(point(argv[2], argv[3])?);
                query.shape = Some(circle(argv[4], argv[5])?);
                6
            }
            Form::RadiusByMember => {
                query.center = member_center(zset, argv[2])?;
                // Redis does not validate the radius if the key does not exist.
                if zset.is_some() {
                    query.shape = Some(circle(argv[3], argv[4])?);
                }
                5
            }
            Form::Search => 2,
            Form::SearchStore => {
                query.store = Some(argv[1]);
                3
            }
        };
        query.options(form, may_store, &argv[options..], zset)?;
        query.check(form, argv[0])?;
        Ok(query)
    }

    fn options(
        &mut self,
        form: Form,
        may_store: bool,
        args: &[&'a [u8]],
        zset: Option<&ZSet>,
    ) -> Result<(), CommandError> {
        let is_search = matches!(form, Form::Search | Form::SearchStore);
        let (mut by_member, mut by_point, mut at) = (false, false, 0);
        while at < args.len() {
            let (arg, rest) = (args[at], &args[at + 1..]);
            let takes_center = is_search && self.polygon.is_none();
            if is(arg, "withdist") {
                self.with_distance = true;
            } else if is(arg, "withhash") {
                self.with_hash = true;
            } else if is(arg, "withcoord") {
                self.with_point = true;
            } else if is(arg, "any") {
                self.any = true;
            } else if is(arg, "asc") {
                self.order = Order::Nearest;
            } else if is(arg, "desc") {
                self.order = Order::Farthest;
            } else if is(arg, "count") && !rest.is_empty() {
                let count = int(rest[0])?;
                if count <= 0 {
                    return Err("ERR COUNT must be > 0".into());
                }
                self.count = usize::try_from(count).unwrap_or(usize::MAX);
                at += 1;
            } else if !is_search
                && may_store
                && (is(arg, "store") || is(arg, "storedist"))
                && !rest.is_empty()
            {
                self.store = Some(rest[0]);
                self.store_distance = is(arg, "storedist");
                at += 1;
            } else if takes_center && is(arg, "frommember") && !rest.is_empty() && !by_point {
                self.center = member_center(zset, rest[0])?;
                by_member = true;
                at += 1;
            } else if takes_center && is(arg, "fromlonlat") && rest.len() >= 2 && !by_member {
                self.center = Some(point(rest[0], rest[1])?);
                by_point = true;
                at += 2;
            } else if takes_center
                && is(arg, "byradius")
                && rest.len() >= 2
                && !matches!(self.shape, Some((Shape::Box { .. }, _)))
            {
                self.shape = Some(circle(rest[0], rest[1])?);
                at += 2;
            } else if takes_center
                && is(arg, "bybox")
                && rest.len() >= 3
                && !matches!(self.shape, Some((Shape::Circle { .. }, _)))
            {
                self.shape = Some(rectangle(rest[0], rest[1], rest[2])?);
                at += 3;
            } else if is_search
                && is(arg, "bypolygon")
                && rest.len() >= 2
                && !by_member
                && !by_point
                && self.shape.is_none()
            {
                let (polygon, used) = polygon(rest)?;
                self.polygon = Some(polygon);
                at += used;
            } else if form == Form::SearchStore && is(arg, "storedist") {
                self.store_distance = true;
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        self.has_center = by_member || by_point || !is_search;
        Ok(())
    }

    fn check(&self, form: Form, name: &[u8]) -> Result<(), CommandError> {
        let needs_center = matches!(form, Form::Search | Form::SearchStore) && self.polygon.is_none();
        let name = String::from_utf8_lossy(name);
        if self.store.is_some() && (self.with_distance || self.with_hash || self.with_point) {
            let what = if form == Form::SearchStore { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            return Err(CommandError::Text(format!(
                "ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )));
        }
        if needs_center && !self.has_center {
            return Err(CommandError::Text(format!(
                "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}"
            )));
        }
        if needs_center && self.shape.is_none() {
            return Err(CommandError::Text(format!(
                "ERR exactly one of BYRADIUS and BYBOX can be specified for {name}"
            )));
        }
        if self.any && self.count == 0 {
            return Err("ERR the ANY argument requires COUNT argument".into());
        }
        Ok(())
    }

    /// Returns the members inside the shape, sorted and truncated as requested.
    fn search(&self, zset: &ZSet) -> (Vec<Found>, f64) {
        match (&self.polygon, self.center, self.shape) {
            (Some(polygon), ..) => (self.collect(zset, polygon.cells(), |point| polygon.reach_m(point)), 1.0),
            (None, Some(center), Some((shape, unit_m))) => {
                let search = Search { center, shape, unit_m };
                (self.collect(zset, search.cells(), |point| search.reach_m(point)), unit_m)
            }
            _ => (Vec::new(), 1.0),
        }
    }

    /// `reach_m` returns the distance of a point that is inside the shape.
    fn collect(&self, zset: &ZSet, cells: Vec<Cell>, reach_m: impl Fn(Point) -> Option<f64>) -> Vec<Found> {
        let limit = if self.any { self.count } else { usize::MAX };
        let mut found = Vec::new();
        // A packed set is decoded once, and not for each cell.
        let packed = zset.is_small().then(|| zset.members(0..zset.len()));
        for cell in cells {
            if found.len() >= limit {
                break;
            }
            let (from, before) = cell.scores();
            let std::ops::Range { start: mut at, end } = match &packed {
                Some(members) => {
                    members.partition_point(|member| member.1 < from)
                        ..members.partition_point(|member| member.1 < before)
                }
                None => zset.ranks(|_, score| score < from, |_, score| score < before),
            };
            while at < end && found.len() < limit {
                let next = end.min(at + RANKS_AT_A_TIME);
                zset.visit(at..next, &mut |entry: &Scored| {
                    let point = geohash::decode(entry.score);
                    if found.len() < limit
                        && let Some(distance_m) = reach_m(point)
                    {
                        found.push(Found {
                            member: entry.member.share(),
                            score: entry.score,
                            point,
                            distance_m,
                        });
                    }
                });
                at = next;
            }
        }
        // COUNT without an order returns the nearest members.
        let order = match self.order {
            Order::Unsorted if self.count > 0 && !self.any => Order::Nearest,
            order => order,
        };
        match order {
            Order::Unsorted => {}
            Order::Nearest => found.sort_by(|a, b| a.distance_m.total_cmp(&b.distance_m)),
            Order::Farthest => found.sort_by(|a, b| b.distance_m.total_cmp(&a.distance_m)),
        }
        if self.count > 0 {
            found.truncate(self.count);
        }
        found
    }

    fn reply(&self, reply: &mut Writer<'_>, found: &[Found], unit_m: f64) {
        let extras = [self.with_distance, self.with_hash, self.with_point];
        let extras = extras.iter().filter(|wanted| **wanted).count();
        reply.array(found.len());
        for one in found {
            if extras > 0 {
                reply.array(1 + extras);
            }
            reply.bulk(&one.member);
            if self.with_distance {
                reply_distance(reply, one.distance_m / unit_m);
            }
            if self.with_hash {
                reply.integer(one.score as i64);
            }
            if self.with_point {
                reply_point(reply, one.point);
            }
        }
    }
}

fn search(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    form: Form,
    may_store: bool,
) -> CommandResult {
    let key = if form == Form::SearchStore { argv[2] } else { argv[1] };
    let (query, found, unit_m) = {
        let zset = if may_store {
            let place = ctx.source(key);
            ctx.zset_at(place)?
        } else {
            ctx.read_zset(key)?
        };
        let query = Query::parse(form, may_store, argv, zset)?;
        let (found, unit_m) = zset.map_or_else(|| (Vec::new(), 1.0), |zset| query.search(zset));
        (query, found, unit_m)
    };
    match query.store {
        None => query.reply(reply, &found, unit_m),
        Some(target) => {
            let score = |one: &Found| if query.store_distance { one.distance_m / unit_m } else { one.score };
            let members = found.iter().map(|one| (Element::Text(&one.member), score(one))).collect();
            let result = ZSet::from_members(ctx.keyspace.seed(), members, false);

            // Trigonometric functions on a replica may differ in the last digit, and Redis lacks BYPOLYGON.
            super::zset_range::propagate_result(ctx, target, &result);
            reply.integer(result.len() as i64);
            super::zset_range::store_result(ctx, target, result);
        }
    }
    Ok(())
}

fn georadius(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    search(ctx, argv, reply, Form::Radius, true)
}

fn georadius_ro(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    search(ctx, argv, reply, Form::Radius, false)
}

fn georadiusbymember(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    search(ctx, argv, reply, Form::RadiusByMember, true)
}

fn georadiusbymember_ro(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
) -> CommandResult {
    search(ctx, argv, reply, Form::RadiusByMember, false)
}

fn geosearch(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    search(ctx, argv, reply, Form::Search, false)
}

fn geosearchstore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    search(ctx, argv, reply, Form::SearchStore, true)
}

/// `OPTIONS` is the index of the first option.
fn radius_keys<const OPTIONS: usize>(argv: &[&[u8]]) -> KeyPositions {
    KeyPositions::source_and_destination(
        argv,
        store_destination(argv, OPTIONS, &["store", "storedist"], false),
    )
}

fn radius_events<const OPTIONS: usize>(events: &mut Events<'_, '_>) {
    let argv = events.write.argv;
    if let Some(destination) = radius_keys::<OPTIONS>(argv).nth(1) {
        events.emit_if_stored(class::ZSET, "georadiusstore", argv[destination]);
    }
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("geosearch", AtLeast(7), READONLY, "Returns members within a circle, box or polygon.")
        .acl(acl::GEO).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Geo, "6.2.0", "O(N+log(M))")
        .args("key:key [from(FROMMEMBER=member|FROMLONLAT=longitude_latitude(longitude:double \
               latitude:double))] by(circle(BYRADIUS=radius:double unit(M|KM|FT|MI))|\
               box(BYBOX=width:double height:double unit(M|KM|FT|MI))|\
               polygon@9.0.0(BYPOLYGON=num-vertices:int vertices(longitude:double latitude:double)...)) \
               [order(ASC|DESC)] \
               [count(COUNT=count:int [ANY])] [WITHCOORD] [WITHDIST] [WITHHASH]")
        .history(&[("7.0.0", "Units in any case."), ("9.0.0", "`BYPOLYGON`, as in Valkey.")])
        .data(geosearch),
    Command::new("geosearchstore", AtLeast(8), WRITE | DENYOOM,
        "Stores members within a circle, box or polygon.")
        .acl(acl::GEO).keys(&[KeySpec::at(1, OW | UPDATE), KeySpec::at(2, RO | ACCESS)])
        .docs(DocGroup::Geo, "6.2.0", "O(N+log(M))")
        .args("destination:key source:key1 [from(FROMMEMBER=member|\
               FROMLONLAT=longitude_latitude(longitude:double latitude:double))] \
               by(circle(BYRADIUS=radius:double unit(M|KM|FT|MI))|box(BYBOX=width:double height:double \
               unit(M|KM|FT|MI))|\
               polygon@9.0.0(BYPOLYGON=num-vertices:int vertices(longitude:double latitude:double)...)) \
               [order(ASC|DESC)] [count(COUNT=count:int [ANY])] [STOREDIST]")
        .history(&[("7.0.0", "Units in any case."), ("9.0.0", "`BYPOLYGON`, as in Valkey.")])
        .data(geosearchstore).notify(Notify::Stored(1, class::ZSET, "geosearchstore")),
    Command::new("georadius", AtLeast(6), WRITE | DENYOOM,
        "Returns or stores members within a radius of a position.")
        .acl(acl::GEO)
        .keys(&[
            KeySpec::at(1, RO | ACCESS),
            KeySpec::after("STORE", 6, OW | UPDATE),
            KeySpec::after("STOREDIST", 6, OW | UPDATE),
        ])
        .find_keys(radius_keys::<6>)
        .docs(DocGroup::Geo, "3.2.0", "O(N+log(M))")
        .args("key:key longitude:double latitude:double radius:double unit(M|KM|FT|MI) [WITHCOORD] \
               [WITHDIST] [WITHHASH] [count(COUNT=count:int [ANY@6.2.0])] [order(ASC|DESC)] \
               [STORE=key:key1] [STOREDIST=key:key2]")
        .history(&[("6.2.0", "`COUNT ... ANY`."), ("7.0.0", "Units in any case.")])
        .deprecated("6.2.0", "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` argument")
        .data(georadius).notify(Notify::Custom(radius_events::<6>)),
    Command::new("georadius_ro", AtLeast(6), READONLY, "Returns members within a radius of a position.")
        .acl(acl::GEO).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Geo, "3.2.10", "O(N+log(M))")
        .args("key:key longitude:double latitude:double radius:double unit(M|KM|FT|MI) [WITHCOORD] \
               [WITHDIST] [WITHHASH] [count(COUNT=count:int [ANY@6.2.0])] [order(ASC|DESC)]")
        .history(&[("6.2.0", "`COUNT ... ANY`.")])
        .deprecated("6.2.0", "`GEOSEARCH` with the `BYRADIUS` argument")
        .data(georadius_ro),
    Command::new("georadiusbymember", AtLeast(5), WRITE | DENYOOM,
        "Returns or stores members within a radius of a member.")
        .acl(acl::GEO)
        .keys(&[
            KeySpec::at(1, RO | ACCESS),
            KeySpec::after("STORE", 5, OW | UPDATE),
            KeySpec::after("STOREDIST", 5, OW | UPDATE),
        ])
        .find_keys(radius_keys::<5>)
        .docs(DocGroup::Geo, "3.2.0", "O(N+log(M))")
        .args("key:key member radius:double unit(M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] \
               [count(COUNT=count:int [ANY])] [order(ASC|DESC)] [STORE=key:key1] [STOREDIST=key:key2]")
        .history(&[("7.0.0", "Units in any case.")])
        .deprecated("6.2.0", "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` and `FROMMEMBER` arguments")
        .data(georadiusbymember).notify(Notify::Custom(radius_events::<5>)),
    Command::new("georadiusbymember_ro", AtLeast(5), READONLY,
        "Returns members within a radius of a member.")
        .acl(acl::GEO).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Geo, "3.2.10", "O(N+log(M))")
        .args("key:key member radius:double unit(M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] \
               [count(COUNT=count:int [ANY])] [order(ASC|DESC)]")
        .deprecated("6.2.0", "`GEOSEARCH` with the `BYRADIUS` and `FROMMEMBER` arguments")
        .data(georadiusbymember_ro),
];
