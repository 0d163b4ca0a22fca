//! The contents of `Ask::Execute` and `Told::Executed` keep the bytes that the nodes of earlier releases exchanged.

use executor::{Response, Timing, Trailer};
use insidb_testkit::recorded;
use serde::{Serialize, de::DeserializeOwned};

use crate::{Redis, pubsub::Question};

type PeerMessage = executor::PeerMessage<Question>;

#[test]
fn recorded_requests_to_the_executor_keep_their_bytes() {
    for bytes in recorded::labelled("Execute::Requests") {
        assert!(matches!(recorded::round_trip("requests", &bytes), PeerMessage::Execute(_)));
    }
    recorded::check::<Vec<Response>>("Executed::Requests");
    recorded::check::<(PeerMessage, Trailer)>("Execute::TimedRequests");
    recorded::check::<(Vec<Response>, Vec<Timing>)>("Executed::TimedRequests");
}

#[test]
fn recorded_counts_of_subscribers_keep_their_bytes() {
    fn check_results_of<M: Serialize + DeserializeOwned>(_: impl AsyncFn(&Question, &Redis) -> M) {
        recorded::check::<M>("Executed::Census");
    }
    for bytes in recorded::labelled("Execute::Census") {
        assert!(matches!(recorded::round_trip("a census", &bytes), PeerMessage::Census(_)));
    }
    check_results_of(Question::answer);
}
