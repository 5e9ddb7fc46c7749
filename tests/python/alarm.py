"""An AWS Lambda function that a CloudWatch alarm invokes: it starts an update.

The alarm and the moment at which it went off make the update's id. However often they are delivered, one update starts.

Its environment:
    ESDB_ROLLOUT_WORKERS   where workers listen, such as: http://10.0.1.5:2120 http://10.0.1.6:2120
    ESDB_ROLLOUT_TOKEN     a token with the right `start`, and no other

Without AWS: python3 alarm.py < alarm_event.json
"""

import json
import os
import sys
import urllib.error
import urllib.request
import uuid
from typing import Any

REQUEST: dict[str, Any] = {
    "cluster": "prod",
    "targetInstanceType": "m6i.xlarge",
    "window": {"cron": "0 2 * * *", "minutes": 180, "timeZone": "Europe/Madrid"},
    "gates": ["beforeLeader"],
    # A node of another type was resized by somebody else, and this request might shrink it.
    "onlyFrom": ["m6i.large"],
}


def call(method: str, url: str, document: dict[str, Any] | None = None) -> dict[str, Any]:
    """Sends a request to a worker's API, and returns the response."""
    headers = {"Authorization": f"Bearer {os.environ['ESDB_ROLLOUT_TOKEN']}", "Content-Type": "application/json"}
    body = None if document is None else json.dumps(document).encode()
    with urllib.request.urlopen(urllib.request.Request(url, body, headers, method=method), timeout=30) as answer:
        return dict(json.load(answer))


def start(worker: str, update: uuid.UUID, why: str) -> str:
    """Asks a worker for the update. Gives the path at which it can be looked at."""
    path = f"/api/updates/{update}"
    # A repetition gets the first response, so a rejected request fails at every worker.
    call("PUT", worker + path, {**REQUEST, "why": why})
    return path


def handler(event: dict[str, Any], context: object) -> str | None:
    """What Lambda calls. Where it raises, Lambda calls it again, twice."""
    alarm = event["alarmData"]
    state = alarm["state"]
    if state["value"] != "ALARM":
        return None
    # With the token, no other user of the database can predict the id.
    secret = os.environ["ESDB_ROLLOUT_TOKEN"]
    update = uuid.uuid5(uuid.NAMESPACE_URL, f"{secret} {event['alarmArn']} {state['timestamp']}")
    failures: list[str] = []
    for worker in os.environ["ESDB_ROLLOUT_WORKERS"].split():
        try:
            return start(worker, update, f"alarm {alarm['alarmName']}: {state['reason']}")
        except urllib.error.HTTPError as error:
            # The body says what is wrong, and what to do.
            failures.append(f"{worker}: {error.code} {error.read().decode()}")
        except OSError as error:
            failures.append(f"{worker}: {error}")
    raise RuntimeError("\n".join(failures))


if __name__ == "__main__":
    print(handler(json.load(sys.stdin), None))
