//! The contents of `Ask::Execute` and `Told::Executed` keep the bytes that the nodes of the last release exchanged.

use std::sync::Arc;

use insidb_testkit::recorded;

use crate::{
    request::{Response, Timing},
    wire::{Message, ResponseForm, decode_message, encode, encode_requests, visit_repeats},
};

#[test]
fn recorded_requests_keep_their_optional_parts() {
    for bytes in recorded::labelled("Execute::ExtendedRequests") {
        let Some((Message::Execute(caller, mut requests), Some(sent_unix_ms))) = decode_message(&bytes) else {
            panic!("{bytes:02x?}");
        };
        visit_repeats(&mut requests, |source, _| source.text = Arc::default());
        assert_eq!(encode_requests(caller, requests, sent_unix_ms), bytes);
    }
    let mut response = Response::default();
    for bytes in recorded::labelled("Executed::ExtendedRequests") {
        let (timed, mut rest) = postcard::take_from_bytes::<(Vec<ResponseForm>, Vec<Timing>)>(&bytes).unwrap();
        let mut encoded = encode(&timed);
        while !rest.is_empty() {
            let at: usize;
            ((at, response.flushed, response.footprint), rest) = postcard::take_from_bytes(rest).unwrap();
            encoded.extend(encode(&(at, response.flushed, &response.footprint)));
        }
        assert_eq!(encoded, bytes);
    }
}

#[test]
fn recorded_counts_of_subscribers_keep_their_bytes() {
    for bytes in recorded::labelled("Execute::Census") {
        assert!(matches!(recorded::round_trip("a census", &bytes), Message::Census(..)));
    }
    recorded::check::<pubsub::Counts>("Executed::Census");
}

#[test]
fn recorded_invalidations_keep_their_bytes() {
    recorded::check::<Message>("Execute::Invalidate");
    recorded::check::<pubsub::Target>("Executed::Invalidate");
}
