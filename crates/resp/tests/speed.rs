//! Measures how many pipelined requests one core parses per second, fed in socket-sized pieces. Run with `cargo test
//! --release -p insidb-resp --test speed -- --ignored --nocapture`.

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

use resp::request::{self, Bounds, Next, Parser};

const RUN: Duration = Duration::from_secs(1);
const PIPELINE: usize = 10_000;
const PIECE_BYTES: usize = 16 * 1024;

/// Parses the pipeline again and again, and returns the requests a second.
fn parsed(pipeline: &[u8]) -> f64 {
    let bounds = Bounds { authenticated: true, ..Bounds::REDIS };
    let (began, mut requests) = (Instant::now(), 0_u32);
    while began.elapsed() < RUN {
        let (mut parser, mut taken) = (Parser::default(), 0);
        for arrived in (PIECE_BYTES..pipeline.len() + PIECE_BYTES).step_by(PIECE_BYTES) {
            let received = &pipeline[taken..arrived.min(pipeline.len())];
            let mut rest = received;
            while let Next::Request(request) = parser.next(&mut rest, &bounds).expect("it was written here") {
                black_box((request.name(), request.get(1), request.get(2)));
                requests += 1;
            }
            taken += received.len() - rest.len();
        }
    }
    f64::from(requests) / began.elapsed().as_secs_f64()
}

#[test]
#[ignore = "measures, and checks nothing"]
#[expect(clippy::print_stdout, reason = "figures for people")]
fn requests_a_second() {
    let cases: [(&str, &[&str]); 3] = [
        ("SET, a value of 5 bytes", &["SET", "key", "value"]),
        ("SET, a value of 100 bytes", &["SET", "key:000000012345", &"v".repeat(100)]),
        ("GET", &["GET", "key:000000012345"]),
    ];
    for (name, args) in cases {
        let mut pipeline = Vec::new();
        for _ in 0..PIPELINE {
            request::write(&mut pipeline, args);
        }
        let best = (0..3).map(|_| parsed(&pipeline)).fold(0.0, f64::max);
        println!("{name}: {:.1} million requests a second", best / 1e6);
    }
}
