//! Checks `docker-compose.yml` and the `Dockerfile` for mistakes that only a container engine would show.

const COMPOSE: &str = include_str!("../../docker-compose.yml");
const DOCKERFILE: &str = include_str!("../../Dockerfile");
const PAGE: &str = include_str!("../../compose/README.md");
const SMOKE_TEST: &str = include_str!("../../compose/smoke-test.sh");

/// A service's settings, without comments.
fn service(name: &str) -> String {
    let (_, rest) = COMPOSE.split_once(&format!("\n  {name}:\n")).unwrap_or_else(|| panic!("no service {name}"));
    let lines = rest.lines().take_while(|line| line.starts_with("    "));
    lines.filter(|line| !line.trim_start().starts_with('#')).collect::<Vec<_>>().join("\n")
}

/// Compose would refuse to start the worker, which alone starts that node again.
#[test]
fn a_stopped_node_does_not_block_the_worker() {
    for name in ["init", "worker"] {
        assert!(!service(name).contains("service_healthy"), "{name}");
    }
    assert!(service("init").contains("restart: on-failure"));
}

#[test]
fn commands_outlive_the_worker() {
    for text in [PAGE, SMOKE_TEST] {
        assert!(text.contains("compose kill worker"), "{text}");
        assert!(text.contains("compose run --rm"), "{text}");
        assert!(!text.lines().any(|line| line.contains("compose exec") && line.contains("worker")), "{text}");
    }

    let cli = service("cli");
    assert!(cli.contains("profiles: [cli]"), "{cli}");
    assert!(!cli.contains("depends_on"), "{cli}");
}

#[test]
fn the_manuals_link_opens_the_page_on_loopback_only() {
    let worker = service("worker");
    for setting in
        ["--listen, \"0.0.0.0:2120\", --tokens, /etc/tokens", "./compose/tokens:/etc/tokens", "- 127.0.0.1:2120:2120"]
    {
        assert!(worker.contains(setting), "{setting}");
    }

    // The worker accepts the file of tokens for this address.
    let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("compose/tokens");
    esdb_rollout::serve::Access::new(([0, 0, 0, 0], 2120).into(), Some(&file)).unwrap();

    // The manual's link has the file's token.
    let tokens = std::fs::read_to_string(file).unwrap();
    let token = tokens.split_whitespace().last().unwrap();
    assert!(PAGE.contains(&format!("<http://127.0.0.1:2120/#token={token}>")));
}

/// A copied directory keeps its mode only if it is below the source of the `COPY`.
#[test]
fn the_image_has_a_writable_temporary_directory() {
    let (build, image) = DOCKERFILE.split_once("FROM scratch").unwrap();
    assert!(build.contains("chmod 1777 image/tmp"));
    assert!(image.contains("COPY --from=build /src/image/ /\n"));
}
