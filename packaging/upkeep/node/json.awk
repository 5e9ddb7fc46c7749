# Prints each value of a JSON configuration file as KEY, tab, FILE, tab, VALUE. The key is in lower case, with colons
# between its sections, and a list is one value with commas between its items. The environment gives FILE.
#
# Like the server, this accepts comments and trailing commas. It checks no syntax, because the server's --what-if does.

function unquote(token,    result, code, i) {
    if (token !~ /^"/) return token == "null" ? "" : token
    token = substr(token, 2, length(token) - 2)
    while (match(token, /\\(u00[2-7].|["\\\/])/)) {
        code = 0
        for (i = 4; i < RLENGTH; i++) code = code * 16 + index("123456789abcdef", tolower(substr(token, RSTART + i, 1)))
        result = result substr(token, 1, RSTART - 1) (code ? sprintf("%c", code) : substr(token, RSTART + 1, 1))
        token = substr(token, RSTART + RLENGTH)
    }
    return result token
}

function add(value,    key, i) {
    for (i = 1; i <= depth; i++) if (opener[i] == "{") key = key ":" name[i]
    key = substr(key, 2)
    if (key in values) value = values[key] "," value
    values[key] = value
}

function take(token) {
    if (token == "{" || token == "[") { opener[++depth] = token; expects_key = token == "{" }
    else if (token == "}" || token == "]") depth--
    else if (token == ",") expects_key = opener[depth] == "{"
    else if (token == ":") expects_key = 0
    else if (expects_key) name[depth] = tolower(unquote(token))
    # A byte order mark is outside of all braces.
    else if (depth) add(unquote(token))
}

{
    for (rest = $0; rest != ""; rest = substr(rest, size + 1)) {
        size = 1
        if (in_comment) { if (rest ~ /^\*\//) { in_comment = 0; size = 2 } }
        else if (rest ~ /^\/\//) break
        else if (rest ~ /^\/\*/) { in_comment = 1; size = 2 }
        else if (match(rest, /^("([^"\\]|\\.)*"|[-+.A-Za-z0-9]+|[][{}:,])/)) {
            size = RLENGTH
            take(substr(rest, 1, size))
        }
    }
}

END { for (key in values) printf "%s\t%s\t%s\n", key, ENVIRON["FILE"], values[key] }
