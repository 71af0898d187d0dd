//! Tests of the cluster section of the status page.

use super::*;
use crate::monitoring::status::{sample, sample_clusters};

fn page(status: &Status) -> String {
    html(status, &Viewer::default()).replace('\u{202f}', " ")
}

#[test]
fn card_shows_slots_moves_and_warnings() {
    let page = page(&sample_clusters::rebalancing());
    for text in [
        "<h2>Cluster shop</h2><span class=\"pill busy\">moving slots</span>",
        "4 shards, 1 146 880 keys.",
        "<path class=\"hue1\" d=\"M5461 0H10923V1H5461z\"><title>shop-2: 5 462 slots</title>",
        "<path class=\"hue3\" d=\"M9552 0H10928V1H9552z\"><title>move 3: shop-2 to shop-4</title>",
        "<path class=\"hue3 queued\" d=\"M15008 0H16384V1H15008z\">",
        "value=\"62\"",
        "59 300 of 95 620 keys, 7.3 MiB",
        "raise its maxmemory",
        "a replica in another zone",
    ] {
        assert!(page.contains(text), "missing: {text}");
    }
    assert!(page.find("move 2,").unwrap() < page.find("move 1,").unwrap(), "the newest ended move is first");
}

#[test]
fn fleet_without_clusters_has_no_cluster_section() {
    assert!(!page(&sample::healthy()).contains("card cluster"));
}

#[test]
fn move_of_empty_slots_has_a_progress_bar() {
    let mut status = sample_clusters::rebalancing();
    status.clusters[0].moves[2].keys_total = 0;
    assert!(page(&status).contains("value=\"0\""));
}

#[test]
fn shard_that_is_not_serving_is_in_the_headline_and_not_collapsed() {
    let mut status = sample_clusters::hundred_shards(164);
    status.groups =
        (0..100).map(|at| sample::group(&format!("shop-{}", at + 1), &format!("10.1.{at}"))).collect();
    let page = page(&status);
    assert!(page.contains("<h1>1 critical problem</h1>"));
    assert!(page.contains("Not served: 164 slots."));
    assert!(page.find(">shop-58</h3>").unwrap() < page.find("99 healthy shards").unwrap());
}

#[test]
fn fragmented_map_is_sampled_and_shows_every_shard() {
    let status = sample_clusters::hundred_shards(1);
    let mut bar = String::new();
    slot_bar::drawing(&status.clusters[0]).html(&mut bar);
    assert!(bar.len() < 40_000, "{} bytes", bar.len());
    assert!(!bar.contains("d=\"\""));
    assert!(page(&status).contains("<summary>0, 100, 200 and 161 more</summary>300, 400"));
}
