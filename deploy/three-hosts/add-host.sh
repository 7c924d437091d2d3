#!/bin/sh
# Adds a host to the cluster of this host's service. Run it as root. The new host needs the installed unit, and must let
# root log in over SSH. See docs/operations/deployment.md#three-hosts.
set -eu

case ${1:-} in
  '' | -*)
    echo "Usage: $0 HOST [options of flockmq invite, such as --set node.zone=west]" >&2
    exit 2
    ;;
esac
host=$1

# Checked first, because inviting adds the host to this node's seeds.
ssh "root@$host" '
  systemctl cat flockmq > /dev/null || exit
  if [ -e /etc/flockmq/flockmq.yml ] || [ -e /var/lib/flockmq/flockmq.json ]; then
    echo "That host already has a node. To replace it, stop it and empty /etc/flockmq and /var/lib/flockmq there." >&2
    exit 1
  fi' < /dev/null

# The invitation holds the secrets of the cluster, so neither host keeps it.
directory=$(mktemp -d)
trap 'rm -r "$directory"' EXIT
trap 'exit 1' HUP INT TERM
flockmq invite "$@" -c /etc/flockmq/flockmq.yml --out "$directory/invitation" > /dev/null

ssh "root@$host" '
  set -e
  invitation=$(mktemp)
  trap "rm $invitation" EXIT
  cat > "$invitation"
  flockmq init /etc/flockmq --join "$invitation" --data /var/lib/flockmq > /dev/null
  chown -R flockmq: /etc/flockmq
  systemctl enable --now flockmq' < "$directory/invitation"
echo "Started the service on $host"
