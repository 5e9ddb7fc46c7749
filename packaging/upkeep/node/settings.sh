# shellcheck shell=bash disable=SC2154,SC2034 # The files of this directory are concatenated, and share variables.
# Reads the server's settings from the unit, the YAML file and the JSON files. MAJOR is a server's major version:
#
#   23      reads no settings from JSON files, and ignores the sections of the YAML file
#   24      reads the JSON section EventStore, which overrides the YAML file
#   25      also reads the section KurrentDB, keys outside both sections, and /etc/kurrentdb besides /etc/eventstore
#   26      lets the YAML file override the JSON files
#
# The unit overrides every file. A table of settings has lines of KEY, tab, SOURCE, tab, VALUE, and the last line wins.

# edit_config FILE has|get|set|remove SETTING [VALUE]: prints `yes` if it is set, its value, or the changed file.
edit_config() {
    FILE=$1 ACTION=$2 SETTING=$3 VALUE=${4:-} awk "$config_editor" <"$1"
}

# Reads a unit, and prints each directive on one line. An empty value removes the earlier ones of the same directive.
effective_directives() {
    awk '
        /^[ \t]*[#;]/ { next }
        { sub(/[ \t\r]+$/, ""); sub(/^[ \t]+/, ""); line = line $0 }
        sub(/\\$/, " ", line) { next }
        { sub(/[ \t]*=[ \t]*/, "=", line); lines[++count] = line }
        line ~ /^[A-Za-z]+=$/ { for (i = 1; i <= count; i++) if (index(lines[i], line) == 1) lines[i] = "" }
        { line = "" }
        END { for (i = 1; i <= count; i++) print lines[i] }'
}

# unit_directives [FILE]: prints systemd's default environment, the unit's directives with those of its drop-ins, and
# then its environment files. Leaves out the lines of FILE, which must be the unit's own file.
unit_directives() {
    local directives pattern file
    directives=$(systemctl cat "$unit" |
        awk 'FILENAME != "-" { omit[$0]++; next } omit[$0]-- <= 0' "${1:-/dev/null}" - | effective_directives)
    {
        systemctl show-environment
        echo "$directives"
        sed -nE 's/^EnvironmentFile=-?//p' <<<"$directives" | while read -r pattern; do
            compgen -G "$root$pattern" | while read -r file; do
                [ ! -f "$file" ] || awk '{ sub(/[ \t]*=[ \t]*/, "="); print }' "$file"
            done || true
        done
    } | grep -vE '^\s*[#;]'
}

# unit_settings [FILE]: prints the table of the variables and options in `unit_directives`. In their names, only a colon
# or two underscores separate sections. Options override KURRENTDB_ variables, which override EVENTSTORE_ variables.
unit_settings() {
    unit_directives "$@" | awk -v source="the unit $unit" '
    sub(/^UnsetEnvironment=/, "") { gsub(/["\047]/, ""); for (i = 1; i <= NF; i++) unset[$i "="]; next }
    {
        rest = " " $0
        while (match(tolower(rest), /[ \t"\047=]((eventstore|kurrentdb)_[a-z0-9_]+=|--?[a-z][a-z0-9_:-]*=?)/)) {
            names[++count] = substr(rest, RSTART + 1, RLENGTH - 1)
            value = rest = substr(rest, RSTART + RLENGTH)
            if (names[count] !~ /=$/) sub(/^[ \t]*/, "", value)
            sub(/^["\047]/, "", value)
            sub(/["\047 \t\r].*/, "", value)
            values[count] = value
        }
    }
    END {
        for (i = 1; i <= count; i++) {
            if (names[i] in unset) continue
            key = tolower(names[i])
            rank = key ~ /^-/ ? 3 : key ~ /^kurrentdb/ ? 2 : 1
            sub(/^-*(eventstore|kurrentdb)(_+|:)/, "", key)
            gsub(/__/, ":", key)
            gsub(/[-_=]/, "", key)
            tables[rank] = tables[rank] key "\t" source "\t" values[i] "\n"
        }
        printf "%s%s%s", tables[1], tables[2], tables[3]
    }'
}

# read_json FILE: prints the table of one file. Without its zero bytes, UTF-16 is readable too.
read_json() { [ ! -f "$1" ] || tr -d '\000' <"$1" | FILE=$1 awk "$json_reader"; }

# json_settings MAJOR [metrics]: prints the table of the JSON files, and with `metrics` also of metricsconfig.json.
json_settings() {
    local directories=(/usr/share/eventstore /etc/eventstore) name directory file table
    (($1 >= 24)) || return 0
    (($1 == 24)) || directories=(/usr/share/kurrentdb /etc/eventstore /etc/kurrentdb)
    table=$(
        # The server reads only one file of each of these names.
        for name in ${2:+metricsconfig} kestrelsettings logconfig; do
            file=''
            for directory in "${directories[@]}"; do
                [ ! -f "$root$directory/$name.json" ] || file=$root$directory/$name.json
            done
            if [ "$name" = metricsconfig ]; then
                read_json "$file" | sed 's/^/eventstore:metrics:/'
            else
                read_json "$file"
            fi
        done
        for directory in "${directories[@]}"; do
            for file in "$root$directory"/config/*.json; do read_json "$file"; done
        done
    )
    if (($1 == 24)); then
        sed -n 's/^eventstore://p' <<<"$table"
    else
        # Outside the section KurrentDB, a key may also be spelled like a variable or an option.
        sed '/^kurrentdb:/d; /^$/d; s/^eventstore://' <<<"$table" |
            awk -F '\t' -v OFS='\t' '{ print } $1 ~ /[-_]/ { gsub(/__/, ":", $1); gsub(/[-_]/, "", $1); print }'
        sed -n 's/^kurrentdb://p' <<<"$table"
    fi
}

# find_in TABLE KEY: sets `found_in` and `found_value`, and fails if the table lacks the key.
find_in() {
    local key source value
    found_in='' found_value=''
    while IFS=$'\t' read -r key source value; do
        [ "$key" != "${2,,}" ] || found_in=$source found_value=$value
    done <<<"$1"
    [ -n "$found_in" ]
}

# find_in_files MAJOR JSON_TABLE SETTING: sets `found_in` and `found_value` to the file and the value that apply.
find_in_files() {
    local in_yaml
    if find_in "$2" "$3" && (($1 < 26)); then return; fi
    in_yaml=$(edit_config "$config" has "$3")
    [ -n "$in_yaml" ] || return 0
    found_in=$config
    found_value=$(edit_config "$config" get "$3") ||
        fail "nothing was changed: cannot read $3 in $config; give it a plain value on one line, in only one file"
}
