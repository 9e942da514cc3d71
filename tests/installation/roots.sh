# Sourced after .ci/packages: creates Debian root file systems and keeps them in the cache.
# shellcheck shell=bash

host_release() { sed -n 's/^VERSION_CODENAME=//p' /etc/os-release; }

# skip_unless_root WHAT
skip_unless_root() {
    if [ "$(id -u)" -ne 0 ] || ! grep -qx ID=debian /etc/os-release || ! unshare --mount --net --pid --fork true; then
        echo "SKIPPED: $1, which needs Debian, root and namespaces"
        exit
    fi
}

# debian_root RELEASE PACKAGE...: prints the path of a minimal root with these packages.
# With root_variant=extract, they and their dependencies are only unpacked, which is much faster.
# Such a root can be for another architecture, which root_architecture names.
# PACKAGE/RELEASE-backports takes a package from the backports.
debian_root() {
    local release=$1 root mirror backports=()
    shift
    root=${cache:?}/roots/$release${root_variant:+-$root_variant}${root_architecture:+-$root_architecture}-$(sha256sum <<<"$*" | cut -c 1-8)
    mkdir -p "$cache/roots"
    # Another test may be creating the same root.
    if flock 9 && [ ! -d "$root" ]; then
        install_packages mmdebstrap
        say "creating a root file system of Debian $release"
        # shellcheck disable=SC2016 # apt expands the field, not the shell
        mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' "Release: $(host_release)" | sed -n 1p)
        [[ $* != *-backports* ]] || backports=("deb $mirror $release-backports main")
        rm -rf --one-file-system "$root.partial"
        mkdir -p "$root.partial"
        # The mounts of an interrupted run disappear with the namespace.
        unshare --mount mmdebstrap --variant="${root_variant:-apt}" --include="$*" --aptopt="$(apt-config dump Acquire)" \
            ${root_architecture:+"--architectures=$root_architecture"} --dpkgopt=force-unsafe-io "$release" "$root.partial" "$mirror" "${backports[@]}" ||
            fail "mmdebstrap could not create $root"
        mv "$root.partial" "$root"
    fi >&2 9>"$root.lock"
    echo "$root"
}

# debian_package BINARY DIRECTORY: builds only the package `ashlar`, with the scripts of the working directory.
debian_package() (
    umask 022
    need_cargo
    read -r _ version _ <<<"$("$1" --version)"
    stage=$(mktemp -d)
    trap 'rm -rf "$stage"' EXIT
    packaging/stage "$1" "$stage/usr"
    packaging/deb "$stage/usr" "$version" "$2/ashlar_${version}_$(dpkg --print-architecture).deb"
)

# Prints the path of the Debian package of the last release, or nothing if the checkout lacks its commit.
# The release's own scripts package it, so that the hosts have its units too.
released_package() (
    set -e
    # shellcheck source=.ci/releases
    . .ci/releases
    release=${release_commits[$last_release]}
    released=$(.ci/old-binary "$release")
    [ -n "$released" ] || exit 0
    kept=$(dirname "$released")/package
    if [ ! -d "$kept" ]; then
        install_packages dpkg-dev binutils jq
        tree=$(mktemp -d)
        trap 'rm -rf "$tree"' EXIT
        git archive "$release" | tar -x -C "$tree"
        mkdir "$tree/package"
        (cd "$tree" && debian_package "$released" "$tree/package")
        mv "$tree/package" "$kept"
    fi >&2
    echo "$kept"/*.deb
)
