#!/bin/sh
# The default command of the image quorate/postgres: create a database in $PGDATA unless it has one, and serve it.
# Arguments go to postgres. For tests only: it trusts every client.
set -eu
if [ ! -e "$PGDATA" ]; then
  rm -rf "$PGDATA.new"
  initdb --auth trust --encoding UTF8 --no-instructions "$PGDATA.new"
  echo 'host all all all trust' >>"$PGDATA.new/pg_hba.conf"
  mv "$PGDATA.new" "$PGDATA"
fi
# A pod's fsGroup makes the directory writable by the group, which postgres refuses.
chmod 700 "$PGDATA"
exec postgres -c 'listen_addresses=*' "$@"
