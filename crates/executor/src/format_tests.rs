//! The contents of `Ask::Execute` and `Told::Executed` keep the bytes that the nodes of earlier releases exchanged.

use insidb_testkit::recorded;

use crate::{
    request::Timing,
    wire::{Message, ResponseForm, Trailer},
};

#[test]
fn recorded_requests_to_the_executor_keep_their_bytes() {
    for bytes in recorded::labelled("Execute::Requests") {
        assert!(matches!(recorded::round_trip("requests", &bytes), Message::Execute(..)));
    }
    recorded::check::<Vec<ResponseForm>>("Executed::Requests");
    recorded::check::<(Message, Trailer)>("Execute::TimedRequests");
    recorded::check::<(Vec<ResponseForm>, Vec<Timing>)>("Executed::TimedRequests");
}

#[test]
fn recorded_counts_of_subscribers_keep_their_bytes() {
    for bytes in recorded::labelled("Execute::Census") {
        assert!(matches!(recorded::round_trip("a census", &bytes), Message::Census(..)));
    }
    recorded::check::<pubsub::Counts>("Executed::Census");
}
