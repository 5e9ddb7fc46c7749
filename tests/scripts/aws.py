"""Stands in for the AWS CLI, with Systems Manager and one node.

As with the real service, a command that is sent twice runs twice, has no status at first, returns only the start of its
output, and runs no trap when it is killed. `SANDBOX/aws.json` holds the sent commands and the faults to inject.
"""

import json
import os
import sys

SANDBOX = os.environ["SANDBOX"]
operation, arguments = sys.argv[2], sys.argv[3:]
options = dict(zip(arguments, arguments[1:]))
with open(f"{SANDBOX}/aws.json") as source:
    world = json.load(source)
with open(f"{SANDBOX}/clock") as source:
    now = int(source.read())


def finish(output: str = "", error: str = "") -> None:
    with open(f"{SANDBOX}/aws.json", "w") as file:
        json.dump(world, file)
    print(output, end="\n" if output else "")
    sys.exit(f"\nAn error occurred ({error}) when calling the {operation} operation" if error else 0)


def run_shell_script(script: str) -> tuple[str, str]:
    """Runs a script as the agent does, and returns the command's final status and its output."""
    import subprocess  # Only here, because the import takes longer than any other operation.

    with open(f"{SANDBOX}/clock", "w") as file:
        file.write(f"{now + world['delivery_delay']}\n")
    with open(f"{SANDBOX}/_script.sh", "w") as file:
        file.write(script)
    environment = {name: os.environ[name] for name in ("PATH", "SANDBOX", "DPKG_ROOT", "PACKAGES", "TMPDIR")}
    line = ["sh", "-c", f"echo $$ >{SANDBOX}/agent.pid; . {SANDBOX}/_script.sh"]
    ran = subprocess.run(
        line, env=environment | {"ON_NODE": "1"}, capture_output=True, text=True, start_new_session=True, cwd=SANDBOX
    )
    os.remove(f"{SANDBOX}/agent.pid")
    if ran.returncode < 0:
        # A job outlives the kill. Wait for it, because only one process at a time may advance the clock.
        subprocess.run(["flock", f"{SANDBOX}/systemd.lock", "sh", "-c", ":"], check=True)
        return "Failed" if os.path.exists(f"{SANDBOX}/reboot") else "Cancelled", ""
    if ran.returncode == 0:
        return "Success", ran.stdout[:2500]
    errors = f"\n----------ERROR-------\n{ran.stderr}failed to run commands: exit status {ran.returncode}"
    return "Failed", (ran.stdout + errors)[:2500]


def run_patch() -> tuple[str, str]:
    """Runs `patch_program` on the node, if there is one. Patch Manager's long log usually displaces its errors."""
    if "patch_program" not in world:
        return "Success", world.get("patch_output", "")
    return run_shell_script(world["patch_program"])[0], "Loading\n---Output truncated---"


key = os.environ.get("AWS_ACCESS_KEY_ID", "worker")
world["calls"].append([operation, key])
if key.startswith("role-") and now > int(key.removeprefix("role-")) + 3600:
    finish(error="ExpiredToken")
if any(os.environ.get(name) != value for name, value in world.get("required_environment", {}).items()):
    finish(error="InvalidInstanceId")
if world["denied"].get(operation):
    world["denied"][operation] -= 1
    finish(error=world.get("error", "AccessDeniedException"))

commands = world["commands"]
if operation == "assume-role":
    finish(f"role-{now}\tsecret\ttoken")
elif operation == "describe-instance-information":
    finish(world["ping"])
elif operation == "list-commands":
    # The CLI applies the query to each page, and the first page has no match.
    finish("\n" + "\t".join(name for name, sent in commands.items() if f"'{sent['comment']}'" in options["--query"]))
elif operation == "send-command":
    if len(options["--parameters"]) > 64_000:
        finish(error="MaxDocumentSizeExceeded")
    parameters = json.loads(options["--parameters"])
    name = f"command-{len(commands)}"
    if options["--document-name"] == "AWS-RunShellScript":
        status, text = run_shell_script("\n".join(parameters.pop("commands")))
        states = world.get("script_states") or ["", status]
    else:
        status, text = run_patch()
        name, states = world.get("command_id", name), world["states"] or ["", status]
    commands[name] = {"comment": options["--comment"], "parameters": parameters, "output": text, "states": states}
    # The CLI sends a request again if its response is lost.
    if world["loses_response"] and os.environ.get("AWS_MAX_ATTEMPTS") != "1":
        world["calls"].append([operation, key])
    finish(error="RequestTimeout") if world["loses_response"] else finish(name)
elif operation == "list-command-invocations":
    sent = commands[options["--command-id"]]
    if options["--query"].endswith("Output"):
        finish(sent["output"])
    if options["--query"].endswith("ResponseCode"):
        finish(world.get("response_code", "-1"))
    # While a command is in progress, each poll stands for ten minutes.
    if sent["states"][0] == "InProgress":
        with open(f"{SANDBOX}/clock", "w") as clock:
            clock.write(f"{now + 600}\n")
    finish(sent["states"].pop(0) if len(sent["states"]) > 1 else sent["states"][0])
elif operation == "cancel-command":
    commands[options["--command-id"]]["states"] = ["Cancelled"]
    finish()
finish(error="InvalidAction")
