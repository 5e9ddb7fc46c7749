#!/usr/bin/env bash
# Runs the acceptance test on the vendor's servers from docker-compose.yml, with moto as EC2. It needs Linux, Docker
# Engine with Compose, and curl. It removes its containers and volumes afterwards.
#     tests/acceptance/docker.sh [26.0|24.10]
# shellcheck source=common.sh
source "$(dirname "$0")/common.sh"

version=${*:-26.0}
case $version in
26.0) edits=(-e '') ;;
24.10)
    edits=(
        -e 's|image: .*/kurrentdb:.*|image: docker.eventstore.com/eventstore/eventstoredb-ee:24.10|'
        -e 's|/opt/kurrentdb/kurrentd|/opt/eventstore/eventstored|'
        -e 's|/opt/kurrentdb/KurrentDB|/opt/eventstore/EventStore.ClusterNode|'
        -e 's|/var/lib/kurrentdb|/var/lib/eventstore|'
        -e 's|KURRENTDB_|EVENTSTORE_|'
    )
    ;;
*) fail 'usage: docker.sh [26.0|24.10]' ;;
esac

# Compose cannot rename a variable, so this edits a copy of the file. It also turns the projections on.
sed '/^  KURRENTDB_INSECURE:/a\
  KURRENTDB_RUN_PROJECTIONS: All\
  KURRENTDB_START_STANDARD_PROJECTIONS: "true"' "$root/docker-compose.yml" | sed "${edits[@]}" >"$work/compose.yml"
project=esdb-rollout-acceptance
compose=(docker compose --project-name "$project" --project-directory "$root" --file "$work/compose.yml")
compose() { "${compose[@]}" "$@"; }

docker compose version >/dev/null || fail 'install Docker Engine with the Compose plugin'
docker info >/dev/null || fail 'cannot use Docker; start it, or join the group docker'
for other in esdb-rollout $project; do
    if docker network inspect "${other}_cluster" >/dev/null 2>&1; then
        fail "the project $other has the same ports and subnet; remove it: docker compose --project-name $other down"
    fi
done
build

tear_down() {
    compose logs --no-color >"$work/containers.log" 2>&1
    detach "${compose[@]}" down --volumes --timeout 5
    wait $!
}
# An earlier run may have left the data of another version.
compose down --volumes

use_moto http://127.0.0.1:5000
compose up --detach --wait ec2
address=$(docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$(compose ps --quiet ec2)")
curl --silent --fail --max-time 10 --output /dev/null "http://$address:5000/moto-api/" ||
    fail "this machine cannot reach a container at $address, as with Docker Desktop or rootless Docker; use Docker Engine on Linux"

# Only the nodes and their dependencies: the demo's worker would take the update, and needs our image.
compose up --detach esdb-1 esdb-2 esdb-3 esdb-4
cat >"$config" <<TOML
[store]
connection = "esdb://172.30.240.11:2113,172.30.240.12:2113,172.30.240.13:2113?tls=false"

[clusters.compose]
seeds = ["172.30.240.11:2113", "172.30.240.12:2113", "172.30.240.13:2113", "172.30.240.14:2113"]
voters = 3
tls = false
allow_writes = true
aws = { region = "$AWS_REGION", endpoint = "$AWS_ENDPOINT_URL" }
TOML
run_scenario compose m6i.xlarge "the vendor's image of $version, and moto"
