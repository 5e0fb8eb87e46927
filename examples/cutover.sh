# shellcheck shell=bash
# Bash functions for the steps in docs/cutover.md. Set these variables, and then source this file:
#
#   REDIS       the URL of the Redis primary, with an administrator's user name and password
#   REPLICAS    the URLs of all replicas, separated by spaces
#   APP_USER    the applications' user
#   PATTERNS    an array of the patterns of their keys
#   SAVE_USERS  optional: "no" if Redis cannot save its users, which a restart then resets

# redis_access on|off: admit the applications to Redis, or lock them out and close their connections.
# Redis does not replicate users, so change and save them on every server, or a failover or restart undoes the change.
redis_access() {
    local status=0
    for server in $REDIS $REPLICAS; do
        redis-cli -e -u "$server" ACL SETUSER "${APP_USER:?}" "$1" &&
            { [ "$1" = on ] || redis-cli -e -u "$server" CLIENT KILL USER "${APP_USER:?}"; } ||
            { echo "failed on ${server##*@}: correct that, and repeat this step" >&2; status=1; }
    done
    save_users || status=1
    return $status
}

# With an aclfile, CONFIG REWRITE succeeds without saving the users, so it is only for servers that have none.
save_users() {
    local status=0
    [ "${SAVE_USERS:-yes}" != no ] || return 0
    for server in $REDIS $REPLICAS; do
        reply=$(redis-cli -e --no-auth-warning -u "$server" ACL SAVE 2>&1) && continue
        if [[ $reply = *"not configured to use an ACL file"* ]]; then
            reply=$(redis-cli -e --no-auth-warning -u "$server" CONFIG REWRITE 2>&1) && continue
        fi
        echo "${server##*@} cannot save its users: $reply" >&2
        status=1
    done
    [ $status = 0 ] || echo "Give Redis a writable aclfile, or set SAVE_USERS=no as step 1 describes." >&2
    return $status
}

# After a failover, a former primary can restart empty, and still call itself the primary.
check_primary() {
    for server in $REDIS $REPLICAS; do
        if [ "$server" = "$REDIS" ]; then expected=master; else expected=slave; fi
        role=$(redis-cli -e -u "$server" ROLE | sed -n 1p)
        [ "$role" = "$expected" ] || { echo "${server##*@} is a $role, not a $expected" >&2; return 1; }
    done
}

# delete_keys URL: delete the keys that match PATTERNS.
# KEYS would block a shared Redis, and `redis-cli --scan` takes a round trip for every 10 keys.
delete_keys() {
    for pattern in "${PATTERNS[@]}"; do
        cursor=0
        while true; do
            reply=$(redis-cli -e -u "$1" SCAN "$cursor" MATCH "$pattern" COUNT 10000) || return
            sed 1d <<< "$reply" | xargs -r -d '\n' -n 100 redis-cli -e -u "$1" DEL || return
            cursor=$(sed -n 1p <<< "$reply")
            if [ "$cursor" = 0 ]; then break; fi
        done
    done
}
