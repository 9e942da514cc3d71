# Sourced by tests/openstack.
# shellcheck shell=bash

# start_keystone PYTHON FOLDER: a Keystone on SQLite. Its openrc is FOLDER/openrc, its process in FOLDER/pid.
start_keystone() {
    local bin=$1/bin folder=$2 port url password=secret
    port=$("$bin/python" -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
    url=http://127.0.0.1:$port/v3
    mkdir -p "$folder"/{fernet,credential}
    cat > "$folder/keystone.conf" <<CONF
[DEFAULT]
log_file = $folder/keystone.log
[database]
connection = sqlite:///$folder/keystone.db
[fernet_tokens]
key_repository = $folder/fernet
[credential]
key_repository = $folder/credential
[identity]
# The least there is: tests make hundreds of users.
password_hash_rounds = 4
[cache]
# Clouds give it memcached. Without a cache each request takes it half a second; with one worker its own memory does.
backend = dogpile.cache.memory_pickle
CONF
    local manage=("$bin/keystone-manage" --config-file "$folder/keystone.conf") me
    me=(--keystone-user "$(id -un)" --keystone-group "$(id -gn)")
    "${manage[@]}" db_sync
    "${manage[@]}" fernet_setup "${me[@]}"
    "${manage[@]}" credential_setup "${me[@]}"
    "${manage[@]}" bootstrap --bootstrap-password "$password" --bootstrap-region-id RegionOne --bootstrap-public-url "$url"
    # Keystone reads the words that its server was started with. Two workers would lock each other out of the database.
    cat > "$folder/wsgi.py" <<'WSGI'
import sys

sys.argv = ['keystone']
from keystone.wsgi.api import application  # noqa: E402, F401
WSGI
    OS_KEYSTONE_CONFIG_FILES=$folder/keystone.conf "$bin/gunicorn" --bind "127.0.0.1:$port" --timeout 300 --daemon --pid "$folder/pid" \
        --error-logfile "$folder/gunicorn.log" --no-control-socket --pythonpath "$folder" wsgi:application
    curl --silent --fail --max-time 30 --retry 60 --retry-delay 1 --retry-connrefused "$url" > /dev/null
    printf 'export OS_%s\n' "AUTH_URL=$url" USERNAME=admin "PASSWORD=$password" PROJECT_NAME=admin USER_DOMAIN_NAME=Default \
        PROJECT_DOMAIN_NAME=Default REGION_NAME=RegionOne IDENTITY_API_VERSION=3 VOLUME_API_VERSION=3 > "$folder/openrc"
    # What belongs into the configuration of the volume API.
    printf '%s' "$password" > "$folder/password"
    cat > "$folder/api.toml" <<CONF

[keystone]
url = "$url"
username = "admin"
project = "admin"
password_file = "$folder/password"
CONF
}
