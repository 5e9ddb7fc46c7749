# Reads or edits one setting of a server's YAML configuration, and keeps every other line as it is. A node has no YAML
# library that preserves comments, so this handles block mappings, and refuses whatever it cannot edit safely.
#
# The environment gives ACTION (has, get, set or remove), SETTING (Key or Section:Key, in any case), VALUE and FILE.

function refuse(line, problem) {
    printf "nothing was changed: line %d of %s %s; edit the file by hand\n", line, ENVIRON["FILE"], problem \
        >"/dev/stderr"
    refused = 1
    exit 1
}

# Follows the quotes and brackets of a value, which may span lines. Sets `comment` to the comment that ends the line.
function scan(value,    i, c, previous) {
    comment = ""
    previous = " "
    for (i = 1; i <= length(value); i++) {
        c = substr(value, i, 1)
        if (quote == "\"" && c == "\\") i++
        else if (quote == "'" && substr(value, i, 2) == "''") i++
        else if (quote != "") { if (c == quote) quote = "" }
        else if (c == "#" && previous ~ /[ \t]/) { comment = substr(value, i); return }
        else if (c ~ /["']/ && (i == 1 || (depth && previous ~ /[ \t,:[{]/))) quote = c
        else if (c ~ /[[{]/ && (i == 1 || depth)) depth++
        else if (c ~ /[]}]/ && depth) depth--
        previous = c
    }
}

# Classifies line n as blank (or a comment), a key, a list item, or more of the previous line's value.
function classify(n,    body, key_column) {
    body = text[n]
    match(body, /^ */)
    indent[n] = RLENGTH
    body = substr(body, RLENGTH + 1)
    if (quote != "" || depth) { kind[n] = "more"; scan(body); return }
    if (body ~ /^[ \t]*$/) { kind[n] = "blank"; return }
    if (in_block_text && indent[n] > block_indent) { kind[n] = "more"; return }
    in_block_text = 0
    if (body ~ /^[ \t]*#/) { kind[n] = "blank"; return }
    if (body ~ /^\t/) refuse(n, "is indented with a tab")
    if (text[n] ~ /^(---|\.\.\.)([ \t]|$)/) {
        if (has_content || body !~ /^---[ \t]*(#.*)?$/) refuse(n, "starts or ends a YAML document")
        kind[n] = "blank"
        return
    }
    has_content = 1
    kind[n] = "text"
    key_column = indent[n]
    if (match(body, /^(-([ \t]+|$))+/)) {
        kind[n] = "item"
        key_column += RLENGTH
        body = substr(body, RLENGTH + 1)
    }
    # An unquoted key may contain a colon, but only if no space follows the colon.
    if (match(body, /^("[^"\\]*"|'[^']*'|[A-Za-z0-9_$]([^:#]|:+[^: \t#])*)[ \t]*:([ \t]+|$)/)) {
        if (kind[n] == "text") kind[n] = "key"
        label[n] = substr(body, 1, RLENGTH)
        body = substr(body, RLENGTH + 1)
        sub(/[ \t]*:[ \t]*$/, "", label[n])
        name[n] = tolower(label[n])
        gsub(/["']/, "", name[n])
    } else key_column = indent[n]
    # An edit of an anchored value would also change its aliases.
    if (body ~ /^[&*!]/ || body ~ /^[[{].*[[{, ][&*][A-Za-z]/) refuse(n, "has a YAML anchor, alias or tag")
    if (body ~ /^[|>]/) { in_block_text = 1; block_indent = key_column }
    scan(body)
    remark[n] = comment
    inline[n] = substr(body, 1, length(body) - length(comment))
    sub(/[ \t]+$/, "", inline[n])
}

# Returns the last line of the key on line n. The items of a list may have the same indentation as their key.
function last_line(n,    i, last) {
    last = n
    for (i = n + 1; i <= NR; i++) {
        if (kind[i] == "blank") continue
        if (kind[i] != "more" && indent[i] <= indent[n] && !(indent[i] == indent[n] && kind[i] == "item")) break
        last = i
    }
    return last
}

function first_content(from, to) {
    while (from <= to && kind[from] == "blank") from++
    return from <= to ? from : 0
}

# Searches the mapping in lines from..to for `path`. Sets `found` to the line of the setting, or else `missing`,
# `insert_after` and `insert_indent` to the part of the path that is absent and its place.
function search(from, to, path, parent,    n, first, wanted, matched, entries) {
    wanted = tolower(path)
    first = first_content(from, to)
    for (n = first; n; n = first_content(last_line(n) + 1, to)) {
        if (kind[n] != "key" || indent[n] != indent[first]) refuse(n, "is not a key of the expected mapping")
        entries++
        if (index(name[n], wanted ":") == 1) refuse(n, "is part of the section " path)
        if (name[n] != wanted && index(wanted, name[n] ":") != 1) continue
        if (matched) refuse(n, "repeats the key of line " matched)
        matched = n
    }
    if (!matched) {
        missing = path
        insert_after = to
        insert_indent = first ? indent[first] : parent ? indent[parent] + 2 : 0
        return
    }
    # Removing the only key of a section also removes the section.
    if (!parent || entries > 1) removed = matched
    if (name[matched] == wanted) { found = matched; return }
    path = substr(path, length(name[matched]) + 2)
    if (inline[matched] == "") search(matched + 1, last_line(matched), path, matched)
    else if (ENVIRON["ACTION"] ~ /^(has|get)$/ && inline[matched] ~ /^[{][^][{}]*[}]$/) search_in_braces(matched, path)
    else refuse(matched, "has a value on the same line, instead of an indented section")
}

# Searches a section that is written as {A: 1, B: 2} on line n. If it has the key, that line gets the key's value.
function search_in_braces(n, key,    value) {
    if (!match(tolower(inline[n]), "[{,] *[\"']?" tolower(key) "[\"']? *: *")) return
    value = substr(inline[n], RSTART + RLENGTH)
    match(value, /^("[^"]*"|'([^']|'')*'|[^,}]*)/)
    inline[n] = substr(value, 1, RLENGTH)
    sub(/ +$/, "", inline[n])
    found = n
}

function spaces(count,    result) {
    while (count-- > 0) result = result " "
    return result
}

function print_lines(from, to) {
    for (; from <= to; from++) printf "%s%s", text[from], ending[from]
}

function get(    n, value) {
    if (!found) return
    n = inline[found] == "" ? first_content(found + 1, last_line(found)) : found
    if (!n) return
    value = inline[n]
    if (value ~ /^[|>]-?$/ && last_line(found) == n + 1) { print substr(text[n + 1], indent[n + 1] + 1); return }
    if (n != last_line(found) || (n != found && kind[n] != "text") || value ~ /^[[{|>]|\\|.''./)
        refuse(found, "does not have a simple value")
    if (value ~ /^["']/) value = substr(value, 2, length(value) - 2)
    print value
}

function set(value,    child, count, parts, i) {
    if (value ~ /^,|^-$|:$/) value = "\"" value "\""
    if (found) {
        child = first_content(found + 1, last_line(found))
        if (kind[child] == "key" || inline[found] ~ /^[{]/) refuse(found, "is a section; name one of its keys")
        print_lines(1, found - 1)
        if (remark[found] != "") value = value " " remark[found]
        printf "%s%s: %s%s", spaces(indent[found]), label[found], value, ending[found]
        print_lines(last_line(found) + 1, NR)
        return
    }
    print_lines(1, insert_after)
    count = split(missing, parts, ":")
    for (i = 1; i <= count; i++)
        printf "%s%s:%s%s", spaces(insert_indent + 2 * (i - 1)), parts[i], i == count ? " " value : "", newline
    print_lines(insert_after + 1, NR)
}

{
    if (NR == 1 && substr($0, 1, 3) == "\357\273\277") { byte_order_mark = substr($0, 1, 3); $0 = substr($0, 4) }
    ending[NR] = sub(/\r$/, "") ? "\r\n" : "\n"
    if (/\r/ || /^(\377\376|\376\377)/) refuse(NR, "is not UTF-8 with LF or CRLF line endings")
    text[NR] = $0
    classify(NR)
}

END {
    if (refused) exit 1
    if (quote != "" || depth) refuse(NR, "ends inside quotes or brackets")
    newline = NR ? ending[1] : "\n"
    if (NR > 1) ending[NR] = ending[NR - 1]
    search(1, NR, ENVIRON["SETTING"], 0)
    if (ENVIRON["ACTION"] == "has") { if (found) print "yes"; exit }
    if (ENVIRON["ACTION"] == "get") { get(); exit }
    printf "%s", byte_order_mark
    if (ENVIRON["ACTION"] == "set") set(ENVIRON["VALUE"])
    else if (!found) print_lines(1, NR)
    else { print_lines(1, removed - 1); print_lines(last_line(removed) + 1, NR) }
}
