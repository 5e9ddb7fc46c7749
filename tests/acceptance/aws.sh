#!/usr/bin/env bash
# Runs the acceptance test on three new, empty EC2 instances, which simulated servers on this machine follow. It needs
# Terraform, AWS credentials and a region. It asks before it creates anything, and destroys everything afterwards.
#     AWS_REGION=eu-west-1 tests/acceptance/aws.sh
# shellcheck source=common.sh
source "$(dirname "$0")/common.sh"

(($# == 0)) || fail 'this script takes no arguments; choose the account with AWS_PROFILE, and the region with AWS_REGION'
terraform=${ESDB_ROLLOUT_TERRAFORM:-$(command -v terraform || command -v tofu)} ||
    fail 'install Terraform, or set ESDB_ROLLOUT_TERRAFORM to its path'
# These could select the state of another project, or a part of this one.
unset TF_DATA_DIR TF_WORKSPACE "${!TF_CLI_ARGS@}" "${!TF_VAR_@}"
build

# Finds out whether this machine can run the simulator, before anything costs money.
start_sim --replicas 0 --ec2-ip "$net.1"
kill_spawned

# The state must survive a reboot and `cargo clean`, until everything is destroyed.
states=${XDG_STATE_HOME:-$HOME/.local/state}/esdb-rollout
destroy_command() { printf '%q -chdir=%q destroy' "$terraform" "$1"; }
for earlier in "$states"/acceptance.*/terraform.tfvars; do
    [ -e "$earlier" ] || continue
    echo "warning: another run may still have instances. If it has ended, run: $(destroy_command "${earlier%/*}")"
    echo "         Then remove that directory."
done
mkdir -p "$states"
state=$(mktemp -d "$states/acceptance.XXXXXX")
cp "$root/tests/acceptance/main.tf" "$state"

# Terraform prints its plan on standard output, and its errors on standard error.
terraform_options=(-input=false -no-color)

# In the foreground, a credential helper can prompt, and Ctrl-C works.
read_with_terraform() {
    "$terraform" -chdir="$state" "$@" "${terraform_options[@]}" >>"$work/terraform.log"
}

# An interrupted Terraform can forget an instance that it has just requested, so no signal reaches it.
terraform_pid=
change_with_terraform() {
    detach "$terraform" -chdir="$state" "$1" -auto-approve "${terraform_options[@]}" \
        >>"$work/terraform.log" 2>"$work/terraform-$1-errors.log"
    terraform_pid=$!
    wait "$terraform_pid" && return 0
    cat "$work/terraform-$1-errors.log" >&2
    return 1
}
output() { "$terraform" -chdir="$state" output -raw "$1"; }

may_have_resources=false
tear_down() {
    if [ -n "$terraform_pid" ] && kill -0 "$terraform_pid" 2>/dev/null; then
        echo 'Waiting for Terraform to finish, so that its state is complete.'
        wait "$terraform_pid"
    fi
    if $may_have_resources; then
        echo 'Destroying the instances and the VPC. This takes a few minutes.'
        if ! change_with_terraform destroy; then
            left_over="THE INSTANCES MAY STILL EXIST. Fix Terraform's error above, and run: $(destroy_command "$state")"
            return 1
        fi
        echo 'Everything that this run created is destroyed.'
    fi
    rm -rf "$state"
}

echo 'Preparing Terraform, and reading the account.'
plugins=${ESDB_ROLLOUT_TERRAFORM_PLUGINS:-}
read_with_terraform init ${plugins:+"-plugin-dir=$(cd "$plugins" && pwd)"} || fail 'cannot prepare Terraform'
read_with_terraform apply -refresh-only -auto-approve ||
    fail 'cannot read the account; check the credentials (AWS_PROFILE) and the region (AWS_REGION)'
account=$(output account)
region=$(output region)

cat <<TEXT

AWS account: $account
Region:      $region
Creates:     a VPC without a gateway, a subnet, and three empty t3.micro
Needs:       6 vCPUs of the quota L-1216C47A (Running On-Demand Standard instances).
             A new account may have only 5.
Then:        resizes them to t3.small and back, and destroys everything
Duration:    about 20 minutes, or more if EC2 is slow. Keep this machine awake. Use a
             profile whose credentials renew without a prompt: pasted keys can expire,
             and then the instances stay.
Cost:        under 0.20 USD. If the run is killed, each instance stops an hour after its
             boot, and the volumes cost about 2 USD a month until you run:
             $(destroy_command "$state")

TEXT
printf 'Type "yes" to continue: '
answer=
read -r answer || true
[ "$answer" = yes ] || fail 'not confirmed, so nothing was created'

# With other credentials or another region, `destroy` would find nothing and report success.
printf 'account = "%s"\nregion  = "%s"\n' "$account" "$region" >"$state/terraform.tfvars"
may_have_resources=true
echo 'Creating the instances.'
change_with_terraform apply || fail 'Terraform could not create the instances'

# At speed 1, a node's boot outlasts a stale description of its instance.
start_sim --replicas 0 --speed 1 --just-started --ec2-region "$region" --ec2-instances "$(output instances)"
awk -v account="$account" '1; $0 == "[clusters.sim]" { print "aws_account = \"" account "\"" }' "$config" >"$config.new"
mv "$config.new" "$config"

ec2="EC2 in $region"
[ -z "${AWS_ENDPOINT_URL:-}${AWS_ENDPOINT_URL_EC2:-}" ] || ec2='a custom EC2 endpoint'
run_scenario sim t3.small "simulated servers, and $ec2"
