//! A worker's server with more open pages than it has connections.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::processes::stage::{Process, Stage};

#[test]
fn open_pages_get_their_events_and_do_not_starve_the_metrics() {
    let stage = Stage::new();
    let (address, log) =
        (format!("{}:2120", stage.first), File::create(stage.dir.path().join("worker-1.log")).unwrap());
    let mut command = stage.command();
    command.args(["worker", "--listen", &address]).env("AWS_EC2_METADATA_DISABLED", "true").stderr(log);
    let mut worker = Process(command.spawn().unwrap());
    let update = stage.try_run(&["start", "--target-type", "m6i.xlarge", "--gates", "eachNode"]).unwrap();
    stage.until(&mut worker, 1, update.trim(), "UpdatePlanned", 1);

    let get = |path: &str, expected: &str| {
        let mut stream = TcpStream::connect(&address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(45))).unwrap();
        stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes()).unwrap();
        assert!(BufReader::new(&stream).lines().any(|line| line.expect(path).contains(expected)), "{path}");
        stream
    };
    let events = format!("/api/updates/{}/events", update.trim());
    let _pages: Vec<_> = (0..160).map(|_| [get("/", "200 OK"), get(&events, "UpdateRequested")]).collect();
    get("/metrics", "# TYPE");
    assert_eq!(stage.log("worker-1.log").matches("close unused pages").count(), 1);
}
