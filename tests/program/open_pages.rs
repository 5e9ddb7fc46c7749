//! A worker's server with more open pages than it has connections.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::fixture::Fixture;

#[test]
fn open_pages_get_their_events_and_do_not_starve_the_metrics() {
    let fixture = Fixture::initialised();
    let address = format!("{}.1:2120", fixture.net);
    let mut worker = fixture.spawn_serving_worker(&address);
    let update = fixture.run_ok(&["start", "--target-type", "m6i.xlarge", "--gates", "eachNode"]);
    fixture.wait_for_event(&mut worker, update.trim(), "UpdatePlanned");

    let get = |path: &str, expected: &str| {
        let mut stream = TcpStream::connect(&address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(45))).unwrap();
        let headers = format!("host: localhost\r\nauthorization: Bearer {}", Fixture::TOKEN);
        stream.write_all(format!("GET {path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).unwrap();
        assert!(BufReader::new(&stream).lines().any(|line| line.expect(path).contains(expected)), "{path}");
        stream
    };

    // Each page keeps two connections open.
    let events = format!("/api/updates/{}/events", update.trim());
    let _pages: Vec<_> = (0..160).map(|_| [get("/", "200 OK"), get(&events, "UpdateRequested")]).collect();
    get("/metrics", "# TYPE");
    assert_eq!(worker.log().matches("close unused pages").count(), 1);
}
