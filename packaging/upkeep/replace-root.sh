#!/usr/bin/env bash
# Replaces the node's root volume with one from an AMI, which reboots the node: --argument image=ami-0123456789abcdef0
#
# It keeps the old volume. It refuses an instance whose database may be on the root volume, or that lacks the tag
# esdb-rollout-accepts-image=true. After the replacement, it waits for SETTLE_SECONDS (300).
#
# For its configuration, see docs/how-to/change-the-image.md.
source "$(dirname "$0")/ssm.sh"

(($# == 0)) || refuse "unknown option '$1'; this script takes none"

instance=$ESDB_ROLLOUT_INSTANCE
image=${ESDB_ROLLOUT_ARGUMENT_IMAGE:-}
tag=esdb-rollout-accepts-image
page=docs/how-to/change-the-image.md
[[ $image =~ ^ami-[0-9a-f]+$ ]] || refuse "expected --argument image=ami-ID, found '$image'"
settle_seconds=${SETTLE_SECONDS:-300}
[[ $settle_seconds =~ ^(0|[1-9][0-9]{0,5})$ ]] || refuse 'SETTLE_SECONDS must be a whole number of seconds, such as 300'

# `retry` ends the update's wait for the reboot, and with it the check of the node's data.
keep_waiting='do not retry before the task has ended, so that the data is checked after the reboot'

errors=$(mktemp)
problem=''
# `status` shows the last line, so a timeout must end with what is still open.
trap 'rm -f "$errors"; [ -z "$problem" ] || echo "$problem" >&2' EXIT

# Calls EC2. Its errors and warnings go to a file, so that they are never taken for the response.
ec2() {
    aws ec2 "$@" --output text 2>"$errors"
}

last_error() {
    local error
    error=$(tr -s '\n' ' ' <"$errors")
    echo "${error# }"
}

# refuse_call ACTION: fails after a call that has changed nothing.
refuse_call() {
    local error code='no response'
    error=$(last_error)
    echo "$error" >&2
    [[ ! $error =~ An\ error\ occurred\ \(([A-Za-z.]+)\) ]] || code=${BASH_REMATCH[1]}
    case $code in
    UnauthorizedOperation) refuse "EC2 denies $1; attach the policy in $page, then retry" ;;
    *) refuse "$1 failed ($code); fix the cause in the line above, then retry" ;;
    esac
}

# Fails after EC2 has refused the task. Its likeliest reason is an image that is smaller than the root volume.
refuse_task() {
    local pattern='An error occurred \(([A-Za-z.]+)\) when calling the [A-Za-z]+ operation( \([^)]*\))?: (.*[^ ])'
    [[ $(last_error) =~ $pattern && ${BASH_REMATCH[1]} != UnauthorizedOperation ]] ||
        refuse_call CreateReplaceRootVolumeTask

    local code=${BASH_REMATCH[1]} reason=${BASH_REMATCH[3]} remedy='fix the cause, then retry'
    case $code in
    InvalidAMIID.* | InvalidParameter* | InvalidBlockDeviceMapping | InvalidSnapshot* | Unsupported*)
        remedy="apply again with an AMI of the cluster's region that meets the requirements in $page"
        ;;
    esac
    # The worker stores 200 characters of a line.
    ((${#reason} <= 150)) || fold -s -w 200 <<<"$reason" >&2
    echo "$code for $image; $remedy" >&2
    refuse "EC2 refuses the task (root volume: $root_gib GiB): $reason"
}

# Prints a time as YYYYMMDDhhmmss, because EC2 and the versions of the CLI spell times differently.
sortable_time() {
    local digits=${1//[!0-9]/}
    echo "${digits:0:14}"
}

# Sets `unfinished` to the instance's unfinished tasks, and `last_task` and `last_start` to its latest successful task
# with the image.
read_tasks() {
    local tasks id state its_image start
    tasks=$(ec2 describe-replace-root-volume-tasks --filters "Name=instance-id,Values=$instance" \
        --query 'ReplaceRootVolumeTasks[].[ReplaceRootVolumeTaskId, TaskState, ImageId, StartTime]') ||
        refuse_call DescribeReplaceRootVolumeTasks

    unfinished='' last_task='' last_start=''
    while read -r id state its_image start; do
        start=$(sortable_time "$start")
        case $state in
        '' | failed | failed-detached) ;;
        succeeded) [[ $its_image != "$image" || $start < $last_start ]] || last_task=$id last_start=$start ;;
        *) unfinished+=" $id" ;;
        esac
    done <<<"$tasks"
}

# Sets `root_volume`, `root_gib`, `root_created` and `other_gib`, which is the total size of the instance's other EBS
# volumes.
read_volumes() {
    local volumes id size device created
    volumes=$(ec2 describe-volumes --filters "Name=attachment.instance-id,Values=$instance" \
        --query "Volumes[].[VolumeId, Size, Attachments[?InstanceId=='$instance'].Device | [0], CreateTime]") ||
        refuse_call DescribeVolumes

    root_volume='' root_gib=0 other_gib=0
    while read -r id size device created; do
        [ -n "$id" ] || continue
        [[ $size =~ ^[1-9][0-9]*$ ]] || refuse "EC2 reports no size for $id; retry"
        if [ "$device" = "$root_device" ]; then
            root_volume=$id root_gib=$size root_created=$(sortable_time "$created")
        else
            other_gib=$((other_gib + size))
        fi
    done <<<"$volumes"
    [ -n "$root_volume" ] || refuse "$instance has no EBS volume at $root_device; attach its root volume as in $page"
}

# A mount point alone proves nothing, because a container's can be a directory of the root volume. The sizes show that
# the file system is too large for the root volume, and that the other volumes can hold it.
require_data_volume() {
    local mount=${ESDB_ROLLOUT_DISK_MOUNT:-} bytes=${ESDB_ROLLOUT_DISK_BYTES:-}
    local move='move it to an EBS volume that is larger than the root volume, then retry'

    if [[ -z $mount || ! $bytes =~ ^[1-9][0-9]*$ ]]; then
        refuse "the database's disk is unknown; the worker's user must be in \$ops to read /stats, and the server must \
be neither 24.10.0 nor 24.10.1; fix that, then retry"
    elif [ "$mount" = / ]; then
        refuse "the database is on the root volume; if it has its own, mount that and restart the server, or else $move"
    elif ((other_gib == 0)); then
        refuse "the database may be on the root volume, because $instance has no other EBS volume; $move"
    elif ((bytes <= root_gib << 30)); then
        refuse "the database may be on the root volume ($root_gib GiB), because its disk is no larger; grow its volume \
and file system, or $move"
    elif ((bytes > other_gib << 30)); then
        refuse "the database may be partly on the root volume, because its disk exceeds the other volumes \
($other_gib GiB); $move"
    fi
}

create_task() {
    ec2 create-replace-root-volume-task --instance-id "$instance" --image-id "$image" \
        --client-token "$ESDB_ROLLOUT_RUN_ID" --no-delete-replaced-root-volume \
        --query ReplaceRootVolumeTask.ReplaceRootVolumeTaskId
}

# Sets `task`. The first request is sent without retries, because a refusal says nothing about an earlier request.
start_task() {
    local refusals='occurred \((UnauthorizedOperation|AuthFailure|IncorrectInstanceState|OperationNotPermitted)'
    ssm_withdraw_no_effect
    problem="EC2 may have started a task for $instance; $keep_waiting"

    if ! task=$(AWS_MAX_ATTEMPTS=1 create_task); then
        if [[ $(last_error) =~ $refusals ]] || ssm_was_refused "$(last_error)"; then
            problem=''
            refuse_task
        fi
        # If only the response was lost, the same token returns the same task.
        task=$(create_task) || { last_error >&2 && exit 1; }
    fi
}

# Waits until `task` has succeeded, and sets `task_image`. A failed poll says nothing about the task, and EC2 may not
# list a new one yet, so polling continues until the worker's timeout.
wait_for_task() {
    local response state
    problem="task $task has not finished, and may still reboot $instance; $keep_waiting"
    while sleep 5; do
        if ! assume_role 2>"$errors" || ! response=$(ec2 describe-replace-root-volume-tasks \
            --replace-root-volume-task-ids "$task" --query 'ReplaceRootVolumeTasks[].[TaskState, ImageId]'); then
            problem="cannot read task $task; $keep_waiting: $(last_error)"
            continue
        fi

        read -r state task_image <<<"$response"
        case $state in
        succeeded)
            problem=''
            return
            ;;
        # EC2 also reboots the instance after a failure, so the worker must wait for that.
        failed)
            problem="task $task failed, and $instance keeps its root volume; check the image and its KMS key as in \
$page, then retry"
            exit 1
            ;;
        failed-detached)
            problem="task $task failed, and $instance has no root volume; attach ${root_volume:-the old one} as in \
$page"
            exit 1
            ;;
        *) problem="task $task is ${state:-not listed}, and may still reboot $instance; $keep_waiting" ;;
        esac
    done
    exit 1
}

# User data may reboot the node after its server has caught up, by when the worker would have selected the next voter.
settle() {
    local seconds=$((ssm_deadline - 10 - $(date +%s)))
    if ((seconds >= settle_seconds)); then
        seconds=$settle_seconds
    elif ((settle_seconds > 0)); then
        echo "warning: no time is left to wait for all of SETTLE_SECONDS ($settle_seconds); raise timeout_seconds" >&2
    fi
    ((seconds > 0)) || return 0
    echo "waiting $seconds s, in case the user data reboots${root_volume:+; the old root volume is $root_volume}"
    sleep "$seconds"
}

ssm_signal_no_effect

# A task outlives a command that timed out, and `retry` has another run ID.
read_tasks
if [ -n "$unfinished" ]; then
    ssm_withdraw_no_effect
    for task in $unfinished; do
        echo "waiting for the earlier task $task"
        wait_for_task
    done
    settle
    no_restart_pending
    # That task has rebooted the node, so the worker must check the node and its disk before another one starts.
    if [ "$task_image" != "$image" ]; then
        echo "task $task gave $instance another image than $image; retry to replace it" >&2
        exit 1
    fi
    echo "$instance has $image"
    exit
fi

description=$(ec2 describe-instances --instance-ids "$instance" --query \
    "Reservations[].Instances[].[ImageId, RootDeviceName, Tags[?Key=='$tag' && Value=='true'].Value | [0]]") ||
    refuse_call DescribeInstances
read -r old_image root_device accepts_image <<<"$description"
[[ $old_image == ami-* ]] || refuse "EC2 reports no image for $instance; retry"

# An instance that has the image is checked too, because that image may not have mounted the data volume.
read_volumes
require_data_volume
# EC2 may still report the image after the old root volume was attached again.
if [[ $old_image == "$image" && $root_created < $last_start ]]; then
    old_image="a root volume from before task $last_task"
elif [ "$old_image" = "$image" ]; then
    ssm_withdraw_no_effect
    no_restart_pending
    echo "$instance already has $image"
    exit
fi

# The refusal prints no command that adds the tag, because that alone would let Terraform replace every node.
[ "$accepts_image" = true ] || refuse "$instance lacks the tag $tag=true; Terraform would replace it unless ami is in \
ignore_changes; see $page, then retry"

echo "replacing the root volume $root_volume of $instance, which has $old_image"
start_task
# In a rerun after a crash, the client token returns the task of the first run.
if [[ $task == "$last_task" && $root_created < $last_start ]]; then
    no_restart_pending
    problem="task $task was undone; retry to start another"
    exit 1
fi
wait_for_task
settle
no_restart_pending
echo "$instance has $image; its old root volume $root_volume is kept"
