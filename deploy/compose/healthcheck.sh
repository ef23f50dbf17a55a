#!/bin/bash
# The health check of a Compose service:  healthcheck.sh NOTE | PORT
#
# NOTE  a file that each start of the container removes. Until it exists, the process must get ready for votes. From then
#       on, it need only answer, since a lost quorum is not its fault.
# PORT  where the mirror or the publisher serves its metrics.
#
# The repeated check is bash alone: starting Python for it cost more CPU time than the idle network itself.
set -eu

if [[ $1 != *[!0-9]* ]]; then
    host=127.0.0.1 port=$1 path=/metrics
elif [ -s "$1" ]; then
    read -r host port < "$1"
    path=/health
else
    exec python -P -m psephos.healthcheck --when-ready > "$1"
fi

exec 3<> "/dev/tcp/$host/$port"
printf 'GET %s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' "$path" >&3
if ! read -r -t 3 _ status _ <&3 || [ "$status" != 200 ]; then
    echo "unhealthy: $host:$port answers $path with ${status:-nothing}"
    exit 1
fi
